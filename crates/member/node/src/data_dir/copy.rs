//! Reads the history and the members of a stopped member's files, without changing them.
use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message as _;
use quorate_backend::Backend;
use quorate_core::{
    Applier, ApplySettings, Cluster, ClusterMember, CommittedEntry, Lineage, LineageSummary,
    Origin, OwnData, Thresholds, backend_path,
};
use quorate_disk::{CopyOnWriteDisk, Disk, OpenMode};
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use quorate_wal::{Entry, Identity, Recovered, SnapshotMark, Wal};

use super::{Content, DataDir, Facts, notes, store_history};
use crate::data_dir::bootstrap::{CONF_CHANGE, Error, INITIAL_TERM, Opened, disk_error};

/// A stopped member's copy of the cluster's data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataCopy {
    /// Its ids, and the history that it knows as committed. The ids are 0 if no file can be read.
    pub summary: LineageSummary,
    /// The history with all entries of the log. It is missing if a file cannot be read, or if the files do not belong together.
    pub whole: Option<Lineage>,
    /// The members of its cluster, by id.
    pub members: BTreeMap<u64, Peer>,
}

/// A member, as a [`DataCopy`] lists it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Its name; empty if it was added later, and the database does not have its name yet.
    pub name: String,
    /// Its peer URLs.
    pub urls: Vec<String>,
    /// True if it does not vote.
    pub is_learner: bool,
}

impl Peer {
    pub(crate) fn of(member: &ClusterMember) -> Self {
        Self {
            name: member.name.clone(),
            urls: member.peer_urls.clone(),
            is_learner: member.is_learner,
        }
    }
}

impl DataCopy {
    /// Returns its data, for the question whether the cluster has it.
    pub(crate) fn data(&self) -> OwnData<'_> {
        OwnData {
            committed: &self.summary.history,
            logged: self.whole.as_ref(),
        }
    }

    /// Returns the longest lineage that the files show. An operator who discards the copy discards all of it.
    pub(crate) fn longest(&self) -> &Lineage {
        self.whole.as_ref().unwrap_or(&self.summary.history)
    }

    /// Returns the ID with which an operator discards this copy in favor of the `other` lineage. That is the ID of the
    /// first branch that `other` lacks, or else of the newest branch.
    pub(crate) fn id_against(&self, other: &Lineage) -> u64 {
        let lineage = self.longest();
        let branch = lineage
            .parting_from(other)
            .or(lineage.branches.last().copied());
        branch.map_or(0, |branch| branch.id)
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

/// Role of the WAL in a read of the directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WalUse {
    Missing,
    /// It is read only if the other files do not describe the member.
    Optional,
    Required,
}

impl DataDir {
    /// Reads the database and the WAL, and returns `facts` completed with their kind of content, their lineage and
    /// members, any evidence of lost data, and whether the disk has room for a second database. Changes no file.
    ///
    /// There are two shortcuts: an empty database without a WAL counts as no content, and an optional WAL is left
    /// unread if the other files describe the member. A WAL is `Content::Unused` if no client has written to it, and it
    /// has no entries or has never had a leader.
    pub(super) fn read_copy(&self, facts: Facts, wal: WalUse) -> Facts {
        // Opening may repair a file, which must not reach the disk.
        let view: Arc<dyn Disk> = Arc::new(CopyOnWriteDisk::new(self.disk.clone()));
        let path = backend_path(self.path());
        let opened = self
            .disk
            .exists(&path)
            .unwrap_or(true)
            .then(|| Backend::open(view.clone(), &path, Default::default()));
        let backend = opened.as_ref().and_then(|opened| opened.as_ref().ok());
        match (wal, backend) {
            (WalUse::Missing, Some(backend)) if backend.durable().index == 0 => {
                return Facts {
                    content: Content::Empty,
                    ..facts
                };
            }
            (WalUse::Optional, Some(backend))
                if let Some(facts) = self.read_without_wal(&facts, backend) =>
            {
                return facts;
            }
            _ => {}
        }
        let has_room = self.has_room(backend);
        let log = self.matching_wal(view, backend);
        let mut copy = self.describe(backend, log.as_ref());
        let loss = notes::read_loss(&*self.disk, self.path(), copy.identity());
        // A database that does not open may have more than the WAL shows.
        copy.whole.take_if(|_| matches!(opened, Some(Err(_))));
        copy.summary.may_vote = loss.is_none() && copy.whole.is_some();
        let has_led = log.is_some_and(|log| log.hard_state.term > INITIAL_TERM);
        let content = match &copy.whole {
            _ if wal == WalUse::Missing => Content::Database,
            Some(whole) if whole.is_blank && (!has_led || whole.index == 0) => Content::Unused,
            _ => Content::Data,
        };
        Facts {
            content,
            copy: Some(copy),
            loss,
            has_room,
            ..facts
        }
    }

    /// Advances the revision in `facts.copy` by the writes that only the WAL has, so that messages show the member's
    /// real revision. This takes as long as a restart, and changes no file. Returns true if the revision was updated.
    pub(crate) fn complete_revision(&self, facts: &mut Facts) -> bool {
        let Some(copy) = &mut facts.copy else {
            return false;
        };
        if copy.summary.later_writes == 0 {
            return false;
        }
        let Some(revision) = self.revision_after_wal() else {
            return false;
        };
        copy.summary.revision = revision;
        copy.summary.later_writes = 0;
        true
    }

    /// Returns the revision that the database would have after applying the whole WAL; `None` if that fails.
    fn revision_after_wal(&self) -> Option<i64> {
        let view: Arc<dyn Disk> = Arc::new(CopyOnWriteDisk::new(self.disk.clone()));
        let path = backend_path(self.path());
        let backend = Backend::open(view.clone(), &path, Default::default()).ok()?;
        let log = self.matching_wal(view, Some(&backend))?;
        let applied = backend.durable();
        let later = log.entries.into_iter().filter(|e| e.index > applied.index);
        let entries = Vec::from_iter(later.map(|entry| CommittedEntry {
            entry,
            digest: None,
        }));
        let settings = ApplySettings {
            min_ttl_s: self.options.recovery.lease.min_ttl_s,
            lease_checkpoint: false,
            max_learners: self.options.recovery.max_learners,
        };
        let applier = Applier::open(backend, settings).ok()?;
        applier.revision_after(&entries).ok()
    }

    /// Completes `facts` from the database alone, for a member that has no peers, or whose stored lineage has client
    /// data and ends where its database does. Returns `None` for any other member, whose WAL must be read.
    fn read_without_wal(&self, facts: &Facts, backend: &Backend) -> Option<Facts> {
        let members = members_of(backend);
        let facts = Facts {
            content: Content::Data,
            ..facts.clone()
        };
        if members.len() == 1 && facts.sources.is_empty() {
            return Some(facts);
        }
        let summary = self.stored_summary(owner_of(backend)?, backend)?;
        Some(Facts {
            copy: Some(DataCopy {
                summary,
                whole: None,
                members,
            }),
            has_room: self.has_room(Some(backend)),
            has_skipped_wal: true,
            ..facts
        })
    }

    /// Returns the WAL if it opens, has the ids and the history of the database, and does not end before it.
    fn matching_wal(&self, view: Arc<dyn Disk>, backend: Option<&Backend>) -> Option<Recovered> {
        let (_, log) = Wal::open(view, &self.options.wal_dir(), self.options.wal.clone()).ok()?;
        let last_entry_index = log.entries.last().map(|entry| entry.index);
        let last_index = last_entry_index
            .or(log.snapshot.map(|mark| mark.index))
            .unwrap_or(0);
        if let Some(backend) = backend {
            let has_other_owner = owner_of(backend).is_some_and(|owner| owner != log.identity);
            if has_other_owner || backend.durable().index > last_index {
                return None;
            }
        }
        let stored_lineage = self.stored_lineage(log.identity);
        is_one_lineage(stored_lineage, backend, &log).then_some(log)
    }

    /// Returns the ids, lineages and members that a database and its WAL hold together. `backend` or `log` is `None`
    /// if that file is missing or unusable. The members include the changes in the WAL that are not applied yet.
    fn describe(&self, backend: Option<&Backend>, log: Option<&Recovered>) -> DataCopy {
        let identity = log.map(|log| log.identity).or(backend.and_then(owner_of));
        let identity = identity.unwrap_or(Identity {
            cluster_id: 0,
            member_id: 0,
        });
        let applied = backend.map_or(0, |backend| backend.durable().index);
        let (committed_lineage, whole) = self.lineages(identity, backend, log);
        let entries = log.map_or(&[][..], |log| &log.entries);
        let mut members = backend.map(members_of).unwrap_or_default();
        for entry in entries.iter().filter(|entry| entry.index > applied) {
            let is_committed = entry.index <= committed_lineage.index;
            apply_member_change(&mut members, entry, is_committed);
        }
        let summary = LineageSummary {
            later_writes: LineageSummary::count_writes(entries, applied),
            ..summary_of(identity, committed_lineage, backend)
        };
        DataCopy {
            summary,
            whole,
            members,
        }
    }

    /// Returns the lineage summary of a member with data, if its stored lineage ends where its database does.
    fn stored_summary(&self, owner: Identity, backend: &Backend) -> Option<LineageSummary> {
        let lineage = self.stored_lineage(owner)?;
        (lineage.index == backend.durable().index && !lineage.is_blank).then(|| LineageSummary {
            may_vote: true,
            ..summary_of(owner, lineage, Some(backend))
        })
    }

    /// Returns true if the disk has room for a second database plus a quarter, or if its free space is unknown.
    fn has_room(&self, backend: Option<&Backend>) -> bool {
        let file = self.disk.open(&backend_path(self.path()), OpenMode::Read);
        let in_use_bytes = backend.map(|backend| backend.sizes().in_use_bytes);
        let file_bytes = file.and_then(|file| file.len()).ok();
        let database_bytes = in_use_bytes.or(file_bytes).unwrap_or(0);
        match self.disk.free_space(&self.snap_dir()) {
            Ok(Some(free)) => free.bytes >= database_bytes + database_bytes / 4,
            Ok(None) | Err(_) => true,
        }
    }

    /// Removes the empty database of a first start that was interrupted before it created a WAL. That database may
    /// record another member id than this start will use.
    pub(super) fn remove_unused_database(&mut self) -> Result<(), Error> {
        let view = CopyOnWriteDisk::new(self.disk.clone());
        let path = backend_path(self.path());
        let has_wal = Wal::exists(&view, &self.options.wal_dir()).unwrap_or(true);
        if has_wal || !view.exists(&path).unwrap_or(false) {
            return Ok(());
        }
        let is_unused =
            |backend: Backend| backend.durable().index == 0 && backend.flushed_revision().is_none();
        if Backend::open(Arc::new(view), &path, Default::default()).is_ok_and(is_unused) {
            self.lock_for_change()?;
            self.disk
                .resolve(&path)
                .and_then(|file| self.disk.remove_file(&file))
                .map_err(disk_error("remove", &path))?;
        }
        Ok(())
    }

    /// Returns the lineage up to the last entry that is known to be committed, and the lineage up to the end of the
    /// WAL. Without a WAL, the first ends at the database's applied index, and the second is `None`.
    fn lineages(
        &self,
        identity: Identity,
        backend: Option<&Backend>,
        log: Option<&Recovered>,
    ) -> (Lineage, Option<Lineage>) {
        let stored = self.stored_lineage(identity);
        let applied = backend.map(Backend::durable).unwrap_or_default();
        let Some(log) = log else {
            let mut lineage = stored.unwrap_or_default();
            lineage.skip_to(applied.index, applied.term);
            return (lineage, None);
        };
        let mark = log.snapshot.unwrap_or_default();
        let committed = log.hard_state.commit.max(applied.index);
        let origin = origin_of(backend, mark);
        let mut lineage = Lineage::recover(stored, origin, mark, &log.entries, committed);
        lineage.owner = identity.member_id;
        let mut whole = lineage.clone();
        whole.extend(&log.entries, u64::MAX);
        (lineage, Some(whole))
    }

    fn stored_lineage(&self, owner: Identity) -> Option<Lineage> {
        notes::read_lineage(&*self.disk, self.path(), owner)
    }

    /// Returns the lineage of an opened directory, and stores it if it has a new origin, branch or term.
    pub(super) fn recover_lineage(&self, opened: &Opened) -> Lineage {
        let owner = opened.wal.identity();
        let log = &opened.log;
        let backend = &opened.stores.backend;
        let stored = self.stored_lineage(owner);
        let committed = log.hard_state.commit.max(backend.durable().index);
        let origin = origin_of(Some(backend), log.snapshot);
        let lineage = Lineage::recover(
            stored.clone(),
            origin,
            log.snapshot,
            &log.entries,
            committed,
        );
        let outline = |lineage: &Lineage| {
            let newest_branch_id = lineage.branches.last().map(|branch| branch.id);
            (lineage.origin, lineage.term, newest_branch_id)
        };
        let has_changed = stored.as_ref().map(outline) != Some(outline(&lineage));
        let count = Thresholds::default().excerpt_branches;
        if has_changed
            && let Err(error) = store_history(&*self.disk, self.path(), owner, &lineage, count)
        {
            tracing::warn!(%error, "cannot save this member's lineage");
        }
        lineage
    }
}

fn owner_of(backend: &Backend) -> Option<Identity> {
    backend.identity().map(|owner| Identity {
        cluster_id: owner.cluster_id,
        member_id: owner.member_id,
    })
}

/// Returns the lineage summary of a member. Its revision is 0 without a database, and 1 for a database without writes.
fn summary_of(owner: Identity, lineage: Lineage, backend: Option<&Backend>) -> LineageSummary {
    let revision = match backend {
        Some(backend) => backend.flushed_revision().map_or(1, |newest| newest.main),
        None => 0,
    };
    LineageSummary {
        cluster_id: owner.cluster_id,
        member_id: owner.member_id,
        history: lineage,
        revision,
        ..LineageSummary::default()
    }
}

/// Returns false if the WAL has another lineage than the database and the `stored` lineage, which share a volume. Equal
/// IDs do not prove that they belong together.
pub(crate) fn is_one_lineage(
    stored: Option<Lineage>,
    backend: Option<&Backend>,
    log: &Recovered,
) -> bool {
    let applied = backend.map(Backend::durable).unwrap_or_default();
    let commit_index = log.hard_state.commit.max(applied.index);
    let committed_count = log
        .entries
        .partition_point(|entry| entry.index <= commit_index);
    let committed = &log.entries[..committed_count];
    let contradicts_lineage = stored.is_some_and(|lineage| lineage.is_contradicted_by(committed));

    let has_other_term = |entry: &Entry| entry.index == applied.index && entry.term != applied.term;
    let contradicts_database = applied.term > 0 && log.entries.iter().any(has_other_term);

    // A database with keys that no leader has touched comes from a restore, which writes a WAL that begins after it. A
    // WAL that begins at index 0 and has had a leader is therefore from before the restore.
    let is_restored = (1..=INITIAL_TERM).contains(&applied.term)
        && backend.is_some_and(|backend| backend.flushed_revision().is_some());
    let precedes_restore = is_restored
        && log.snapshot.is_none_or(|mark| mark.index == 0)
        && log.entries.iter().any(|entry| entry.term > INITIAL_TERM);

    !(contradicts_lineage || contradicts_database || precedes_restore)
}

/// Returns the fingerprint of the database from which the cluster starts. Returns `None` if the database has applied
/// entries of a leader, or if it ends before the WAL's snapshot `mark`. A missing database counts as an empty one.
fn origin_of(backend: Option<&Backend>, mark: SnapshotMark) -> Option<Origin> {
    let Some(backend) = backend else {
        return (mark.index == 0).then(Origin::default);
    };
    let applied = backend.durable();
    if applied.term > INITIAL_TERM || applied.index < mark.index {
        return None;
    }
    Origin::of(backend).ok()
}

/// Returns the members that the database lists, by id; none if they cannot be read.
fn members_of(backend: &Backend) -> BTreeMap<u64, Peer> {
    let cluster = Cluster::restore(backend, usize::MAX).unwrap_or_default();
    cluster.members().map(|m| (m.id, Peer::of(m))).collect()
}

/// Applies an entry to `members` if it is a configuration change, without checking whether the cluster has rejected it.
/// A member whose removal is not known to be committed stays, because its vote may be needed.
fn apply_member_change(members: &mut BTreeMap<u64, Peer>, entry: &Entry, is_committed: bool) {
    if entry.kind != CONF_CHANGE {
        return;
    }
    let Ok(change) = ConfChange::decode(entry.data.clone()) else {
        return;
    };
    if change.r#type() == ConfChangeType::ConfChangeRemoveNode {
        if is_committed {
            members.remove(&change.node_id());
        }
        return;
    }
    let peer = members.entry(change.node_id()).or_default();
    #[derive(serde::Deserialize)]
    struct Context {
        #[serde(rename = "peerURLs")]
        peer_urls: Vec<String>,
        #[serde(default)]
        name: String,
    }
    if let Ok(Context { peer_urls, name }) = serde_json::from_slice(change.context()) {
        peer.urls = peer_urls;
        if !name.is_empty() {
            peer.name = name;
        }
    }
    if change.r#type() != ConfChangeType::ConfChangeUpdateNode {
        peer.is_learner = change.r#type() == ConfChangeType::ConfChangeAddLearnerNode;
    }
}
