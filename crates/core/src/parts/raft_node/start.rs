//! Start of raft on a recovered log.
use quorate_proto::raftpb;
use raft::RawNode;
use raft::eraftpb::{ConfChangeV2, ConfState};

use crate::Settings;
use crate::parts::raft_node::memory_log::MemoryLog;

/// The log after recovery, or after it was created.
#[derive(Debug, Default)]
pub struct RecoveredLog {
    /// Position of the last snapshot mark; 0 if there is none.
    pub snapshot: quorate_wal::SnapshotMark,
    /// Entries after the snapshot mark.
    pub entries: Vec<quorate_wal::Entry>,
    /// Term, vote and commit index.
    pub hard_state: quorate_wal::HardState,
    /// Configuration at the backend's applied index.
    pub conf_state: raftpb::ConfState,
}

/// Returns raft's settings for a member that has applied the entries up to the index `applied`.
pub(super) fn raft_config(settings: &Settings, applied: u64) -> raft::Config {
    raft::Config {
        id: settings.member_id.0,
        election_tick: settings.election_ticks,
        heartbeat_tick: 1,
        applied,
        max_size_per_msg: settings.batch_bytes,
        max_inflight_msgs: settings.thresholds.inflight_messages,
        check_quorum: true,
        pre_vote: settings.pre_vote,
        max_committed_size_per_ready: settings.batch_bytes,
        max_uncommitted_size: settings.thresholds.uncommitted_bytes,
        ..raft::Config::default()
    }
}

/// Starts raft on a log.
///
/// At a start, raft adds its voters one by one, and visits all others for each. This takes many seconds for ten
/// thousand voters. Only a change to a joint configuration adds all of them at once. So with many voters, raft starts
/// in a joint configuration whose outgoing voter is the first one, and leaves it at once. "Many" means more than
/// `few_voters`.
///
/// # Errors
/// Returns an error if raft rejects its configuration or the log.
pub(super) fn start_raft(
    config: &raft::Config,
    few_voters: usize,
    mut log: MemoryLog,
    logger: &slog::Logger,
) -> raft::Result<RawNode<MemoryLog>> {
    let conf_state = log.conf_state().clone();
    let is_joint = !conf_state.voters_outgoing.is_empty();
    if conf_state.voters.len() <= few_voters || is_joint {
        return RawNode::new(config, log, logger);
    }
    log.set_conf_state(ConfState {
        voters_outgoing: vec![conf_state.voters[0]],
        ..conf_state.clone()
    });
    let mut node = RawNode::new(config, log, logger)?;
    // An empty change leaves the joint configuration.
    node.apply_conf_change(&ConfChangeV2::default())?;
    node.mut_store().set_conf_state(conf_state);
    Ok(node)
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::HardState;

    use super::*;
    use crate::parts::raft_node::memory_log::EntryId;

    #[test]
    fn many_voters_are_the_same_as_few() {
        for count in [3, 65, 1_000] {
            let conf_state = ConfState {
                voters: (1..=count).collect(),
                learners: vec![count + 1],
                ..ConfState::default()
            };
            let log = MemoryLog::new(
                EntryId::default(),
                Vec::new(),
                HardState::default(),
                conf_state.clone(),
            );
            let config = raft::Config {
                id: 1,
                ..raft::Config::default()
            };
            let logger = slog::Logger::root(slog::Discard, slog::o!());
            let node = start_raft(&config, 64, log, &logger).unwrap();
            let mut found = node.raft.prs().conf().to_conf_state();
            found.voters.sort_unstable();
            assert_eq!(found, conf_state);
            assert_eq!(node.store().conf_state(), &conf_state);
            assert_eq!(node.raft.prs().iter().count() as u64, count + 1);
            assert!(node.raft.promotable());
        }
    }
}
