//! Configuration changes in raft: their way into a leader's log, and their effect once they are applied.
use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType};

use super::RaftNode;
use crate::applier::AppliedChange;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::raft_conversion::conf_change_to_raft;

impl RaftNode {
    /// Returns true if this member does not lead and the change adds a voter that raft already has. The caller then
    /// does not pass the change to raft. This saves time in a new cluster: raft starts with all initial voters, and
    /// would visit all of them again for each entry that adds one.
    fn adds_known_voter(&self, change: &ConfChange) -> bool {
        !self.is_leader()
            && change.get_change_type() == ConfChangeType::AddNode
            && self
                .raw
                .store()
                .conf_state()
                .voters
                .contains(&change.node_id)
    }

    /// Logs raft's configuration.
    pub(crate) fn log_conf_state(&self, cx: &mut Context) {
        let conf = self.raw.store().conf_state().clone();
        cx.log(LogEvent::ConfigurationChanged {
            voters: conf.voters,
            learners: conf.learners,
        });
    }

    /// Appends entries with configuration changes to this leader's log, and sends them. A change becomes an empty entry
    /// while another one is pending. Returns false if none of them is in the log.
    ///
    /// They bypass raft's own proposal code, because it decodes configuration changes with numbers that differ from
    /// etcd's. Its checks are made here instead. Source: raft 0.7.0 raft.rs step_leader.
    pub(crate) fn append_conf_changes(&mut self, cx: &Context, mut entries: Vec<Entry>) -> bool {
        let own = cx.settings.member_id.0;
        let raft = &mut self.raw.raft;
        // As in raft, a leader takes no proposals once it is removed, or during a leader transfer.
        if raft.prs().get(own).is_none() || raft.lead_transferee.is_some() {
            return false;
        }
        let mut pending = raft.pending_conf_index;
        for (index, entry) in (raft.raft_log.last_index() + 1..).zip(&mut entries) {
            if entry.get_entry_type() == EntryType::EntryNormal {
                continue;
            }
            if pending > raft.raft_log.applied {
                // Only one change may be pending. This one becomes an empty entry, as in etcd.
                *entry = Entry::default();
            } else {
                pending = index;
            }
        }
        if !raft.append_entry(&mut entries) {
            return false;
        }
        raft.pending_conf_index = pending;
        raft.bcast_append();
        true
    }

    /// Passes a configuration change to raft, after the stores have applied or rejected it.
    ///
    /// The log keeps etcd's bytes. Only this function translates them for raft.
    pub(crate) fn reconfigure(&mut self, applied: &AppliedChange) -> raft::Result<()> {
        let Some(translated) = conf_change_to_raft(&applied.change, applied.result.is_err()) else {
            return Ok(());
        };
        if self.adds_known_voter(&translated) {
            return Ok(());
        }
        let conf = self.raw.apply_conf_change(&translated)?;
        let is_voter = conf.voters.contains(&self.raw.raft.id);
        self.raw.mut_store().set_conf_state(conf);
        if self.is_leader() && !is_voter {
            // This leader is no voter any more and must step down. Without its own `Progress`, raft panics when the
            // next entry commits.
            self.forget_leader();
        }
        Ok(())
    }
}
