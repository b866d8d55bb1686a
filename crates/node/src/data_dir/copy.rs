//! Reads the history and the members of a stopped member's files, without changing them.
use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message as _;
use quorate_backend::Backend;
use quorate_core::{Cluster, History, HistorySummary, Origin, backend_path};
use quorate_disk::{CopyOnWriteDisk, Disk, OpenMode};
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use quorate_wal::{Entry, Identity, Recovered, SnapshotMark, Wal};

use super::{Content, DataDir, Facts, notes, store_history};
use crate::data_dir::bootstrap::{CONF_CHANGE, Error, INITIAL_TERM, Opened, disk_error};

/// A stopped member's copy of the cluster's data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataCopy {
    /// Its ids, and the history that it knows as committed. The ids are 0 if no file can be read.
    pub summary: HistorySummary,
    /// The history with all entries of the log. It is missing if a file cannot be read, or if the files do not belong together.
    pub whole: Option<History>,
    /// The members of its cluster, by id.
    pub members: BTreeMap<u64, Peer>,
}

/// A member, as a [`DataCopy`] lists it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Its peer URLs.
    pub urls: Vec<String>,
    /// True if it does not vote.
    pub is_learner: bool,
}

impl DataCopy {
    /// Returns the longest history that the files show. A person who gives the copy up gives up all of it.
    pub(crate) fn longest(&self) -> &History {
        self.whole.as_ref().unwrap_or(&self.summary.history)
    }

    /// Returns the id by which a person gives this copy up for an `other` history: that of the first part which the other lacks, or
    /// else that of the newest branch.
    pub(crate) fn id_against(&self, other: &History) -> u64 {
        let own = self.longest();
        let part = own.parting_from(other).or(own.branches.last().copied());
        part.map_or(0, |part| part.id)
    }

    /// Returns the ids of the cluster and of the member.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity {
            cluster_id: self.summary.cluster_id,
            member_id: self.summary.member_id,
        }
    }
}

impl DataDir {
    /// Adds the copy, its loss and its room to the facts, and returns its kind.
    pub(super) fn read_copy(
        &self,
        facts: &mut Facts,
        has_log: bool,
        may_skip_wal: bool,
    ) -> Content {
        let view: Arc<dyn Disk> = Arc::new(CopyOnWriteDisk::new(self.disk.clone()));
        let path = backend_path(self.path());
        let has_database = self.disk.exists(&path).unwrap_or(true);
        let backend = has_database.then(|| Backend::open(view.clone(), &path, Default::default()));
        let backend = backend.and_then(Result::ok);
        let applied = backend.as_ref().map(Backend::durable).unwrap_or_default();
        let mut members = backend.as_ref().map(members_of).unwrap_or_default();
        if !has_log && backend.is_some() && applied.index == 0 {
            return Content::Empty;
        }
        if has_log && may_skip_wal && members.len() == 1 && facts.sources.is_empty() {
            return Content::Data;
        }
        facts.has_room = self.has_room(backend.as_ref());
        let owner = backend.as_ref().and_then(owner_of);
        let hasty = owner
            .zip(backend.as_ref())
            .filter(|_| has_log && may_skip_wal);
        if let Some(summary) =
            hasty.and_then(|(owner, backend)| self.stored_summary(owner, backend))
        {
            facts.copy = Some(DataCopy {
                summary,
                whole: None,
                members,
            });
            facts.has_skipped_wal = true;
            return Content::Data;
        }
        let log = Wal::open(view, &self.options.wal_dir(), self.options.wal.clone());
        let log = log.ok().map(|(_, log)| log).filter(|log| {
            let last = log.entries.last().map(|entry| entry.index);
            let last = last.or(log.snapshot.map(|mark| mark.index));
            owner.is_none_or(|owner| owner == log.identity)
                && applied.index <= last.unwrap_or(0)
                && is_one_history(self.stored_history(log.identity), backend.as_ref(), log)
        });
        let identity = log.as_ref().map(|log| log.identity).or(owner);
        let identity = identity.unwrap_or(Identity {
            cluster_id: 0,
            member_id: 0,
        });
        let (history, whole) = self.histories(identity, backend.as_ref(), log.as_ref());
        let entries = log.as_ref().map_or(&[][..], |log| &log.entries);
        for entry in entries.iter().filter(|entry| entry.index > applied.index) {
            change(&mut members, entry, entry.index <= history.index);
        }
        let whole = whole.filter(|_| backend.is_some() || !has_database);
        let later_writes = HistorySummary::count_writes(entries, applied.index);
        let has_led = log.is_some_and(|log| log.hard_state.term > INITIAL_TERM);
        let is_unused = |whole: &History| whole.is_blank && (!has_led || whole.index == 0);
        let content = match &whole {
            _ if !has_log => Content::Database,
            Some(whole) if is_unused(whole) => Content::Unused,
            _ => Content::Data,
        };
        facts.loss = notes::read_loss(&*self.disk, self.path(), identity);
        let summary = HistorySummary {
            later_writes,
            may_vote: facts.loss.is_none() && whole.is_some(),
            ..summary_of(identity, history, backend.as_ref())
        };
        facts.copy = Some(DataCopy {
            summary,
            whole,
            members,
        });
        content
    }

    /// Returns the history summary of a member with data, if its stored history ends where its database does.
    fn stored_summary(&self, owner: Identity, backend: &Backend) -> Option<HistorySummary> {
        let history = self.stored_history(owner)?;
        (history.index == backend.durable().index && !history.is_blank).then(|| HistorySummary {
            may_vote: true,
            ..summary_of(owner, history, Some(backend))
        })
    }

    /// Returns true if the disk has room for a second database.
    fn has_room(&self, backend: Option<&Backend>) -> bool {
        let file = self.disk.open(&backend_path(self.path()), OpenMode::Read);
        let in_use_bytes = backend.map(|backend| backend.sizes().in_use_bytes);
        let bytes = in_use_bytes
            .or(file.and_then(|file| file.len()).ok())
            .unwrap_or(0);
        let free = self.disk.free_space(&self.member_dir()).ok().flatten();
        free.is_none_or(|free| free.bytes >= bytes + bytes / 4)
    }

    /// Removes the empty database of a first start that has ended before it had a log. It may have another id than the next one.
    pub(super) fn remove_unused_database(&mut self) -> Result<(), Error> {
        let (view, path) = (
            CopyOnWriteDisk::new(self.disk.clone()),
            backend_path(self.path()),
        );
        let is_unused = |b: Backend| b.durable().index == 0 && b.flushed_revision().is_none();
        if !Wal::exists(&view, &self.options.wal_dir()).unwrap_or(true)
            && view.exists(&path).unwrap_or(false)
            && Backend::open(Arc::new(view), &path, Default::default()).is_ok_and(is_unused)
        {
            self.lock_for_change()?;
            self.disk
                .resolve(&path)
                .and_then(|file| self.disk.remove_file(&file))
                .map_err(disk_error("remove", &path))?;
        }
        Ok(())
    }

    /// Returns the history that is known to be committed, and that of the whole log if there is one.
    fn histories(
        &self,
        identity: Identity,
        backend: Option<&Backend>,
        log: Option<&Recovered>,
    ) -> (History, Option<History>) {
        let stored = self.stored_history(identity);
        let applied = backend.map(Backend::durable).unwrap_or_default();
        let Some(log) = log else {
            let mut history = stored.unwrap_or_default();
            history.skip_to(applied.index, applied.term);
            return (history, None);
        };
        let mark = log.snapshot.unwrap_or_default();
        let committed = log.hard_state.commit.max(applied.index);
        let origin = origin_of(backend, mark);
        let mut history = History::recover(stored, origin, (mark, &log.entries), committed);
        history.owner = identity.member_id;
        let mut whole = history.clone();
        whole.extend(&log.entries, u64::MAX);
        (history, Some(whole))
    }

    fn stored_history(&self, owner: Identity) -> Option<History> {
        notes::read_history(&*self.disk, self.path(), owner)
    }

    /// Returns the history of an opened directory, and stores it if it has a new origin, branch or term.
    pub(super) fn recover_history(&self, opened: &Opened) -> History {
        let (owner, log, backend) = (opened.wal.identity(), &opened.log, &opened.stores.backend);
        let stored = self.stored_history(owner);
        let committed = log.hard_state.commit.max(backend.durable().index);
        let origin = origin_of(Some(backend), log.snapshot);
        let history = History::recover(
            stored.clone(),
            origin,
            (log.snapshot, &log.entries),
            committed,
        );
        let outline = |h: &History| (h.origin, h.term, h.branches.last().map(|newest| newest.id));
        if stored.as_ref().map(outline) != Some(outline(&history))
            && let Err(error) = store_history(&*self.disk, self.path(), owner, &history)
        {
            tracing::warn!(%error, "cannot note the history of this member");
        }
        history
    }
}

fn owner_of(backend: &Backend) -> Option<Identity> {
    backend.identity().map(|owner| Identity {
        cluster_id: owner.cluster_id,
        member_id: owner.member_id,
    })
}

fn summary_of(owner: Identity, history: History, backend: Option<&Backend>) -> HistorySummary {
    HistorySummary {
        cluster_id: owner.cluster_id,
        member_id: owner.member_id,
        history,
        revision: backend.map_or(0, |b| b.flushed_revision().map_or(1, |newest| newest.main)),
        ..HistorySummary::default()
    }
}

/// Returns false if a log is from another history than the database and the `stored` history, which share a volume. Equal ids do
/// not prove that they belong together.
pub(crate) fn is_one_history(
    stored: Option<History>,
    backend: Option<&Backend>,
    log: &Recovered,
) -> bool {
    let applied = backend.map(Backend::durable).unwrap_or_default();
    let count = (log.entries)
        .partition_point(|entry| entry.index <= log.hard_state.commit.max(applied.index));
    let contradicts_history = stored.is_some_and(|h| h.is_contradicted_by(&log.entries[..count]));
    let has_other_term = |entry: &Entry| entry.index == applied.index && entry.term != applied.term;
    let contradicts_database = applied.term > 0 && log.entries.iter().any(has_other_term);
    // A restore writes a log that begins after its database.
    let is_restored = (1..=INITIAL_TERM).contains(&applied.term)
        && backend.is_some_and(|backend| backend.flushed_revision().is_some());
    let precedes_restore = is_restored
        && log.snapshot.is_none_or(|mark| mark.index == 0)
        && log.entries.iter().any(|entry| entry.term > INITIAL_TERM);
    !(contradicts_history || contradicts_database || precedes_restore)
}

/// Returns the fingerprint of a database that is still as the first leader will find it.
fn origin_of(backend: Option<&Backend>, mark: SnapshotMark) -> Option<Origin> {
    let is_unled = |backend: &&Backend| {
        let applied = backend.durable();
        applied.term <= INITIAL_TERM && applied.index >= mark.index
    };
    match backend {
        None => (mark.index == 0).then(Origin::default),
        backend => Origin::of(backend.filter(is_unled)?).ok(),
    }
}

fn members_of(backend: &Backend) -> BTreeMap<u64, Peer> {
    let cluster = Cluster::restore(backend, usize::MAX).unwrap_or_default();
    let peer = |member: &quorate_core::ClusterMember| Peer {
        urls: member.peer_urls.clone(),
        is_learner: member.is_learner,
    };
    cluster.members().map(|m| (m.id, peer(m))).collect()
}

/// Applies an entry if it changes the members. It does not matter much if the cluster has refused it. A member whose removal is not
/// known as committed stays, because its vote may be needed.
fn change(members: &mut BTreeMap<u64, Peer>, entry: &Entry, is_committed: bool) {
    let change = (entry.kind == CONF_CHANGE).then(|| ConfChange::decode(entry.data.clone()).ok());
    let Some(change) = change.flatten() else {
        return;
    };
    if change.r#type() == ConfChangeType::ConfChangeRemoveNode {
        members.retain(|id, _| !is_committed || *id != change.node_id());
        return;
    }
    let peer = members.entry(change.node_id()).or_default();
    let context: serde_json::Value = serde_json::from_slice(change.context()).unwrap_or_default();
    if let Ok(urls) = serde_json::from_value(context["peerURLs"].clone()) {
        peer.urls = urls;
    }
    if change.r#type() != ConfChangeType::ConfChangeUpdateNode {
        peer.is_learner = change.r#type() == ConfChangeType::ConfChangeAddLearnerNode;
    }
}
