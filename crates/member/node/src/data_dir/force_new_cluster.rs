//! Restarts a member as the only one of its cluster (`--force-new-cluster`), after the other members are lost for good.
//!
//! All entries of the log count as committed, and entries that remove the other members are appended. The result is the
//! same as if the cluster had agreed on it. Differs from etcd, which drops the entries that this member does not know
//! to be committed. A leader that is lost now may have acknowledged them. If nobody acknowledged an entry, it may still
//! take effect, as after any lost response.
use std::collections::BTreeMap;

use prost::Message as _;
use quorate_core::{Cluster, ClusterMember, RecoveredLog};
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use quorate_wal::{Batch, Entry, Wal};

use crate::data_dir::bootstrap::{Error, Opened};

/// Entry type of a configuration change.
const CONF_CHANGE: u8 = 1;
/// Peer URL for a member that is not in its own configuration. Source: etcd v3.7.1 server/storage/util.go.
pub(crate) const PLACEHOLDER_PEER_URL: &str = "http://localhost:2380";

/// Appends the removal of every other member to the log, and marks the whole log as committed. Adds or promotes `own`
/// first if it is not a voter.
///
/// `applied` is the last index that the database holds.
///
/// # Errors
/// Returns an error if the log cannot be written. Returns [`Error::Removed`] if the log removes this member from the
/// cluster, since a removed member may never return. Nothing is written in that case.
///
/// # Durability
/// The new entries are on stable storage when it returns.
/// Source: etcd v3.7.1 server/etcdserver/bootstrap.go, server/storage/util.go CreateConfigChangeEnts.
pub(crate) fn force_new_cluster(
    wal: &mut Wal,
    log: &mut RecoveredLog,
    own: u64,
    applied: u64,
) -> Result<(), Error> {
    let (members, is_removed) = members_at(log, applied, own);
    if is_removed {
        return Err(Error::Removed);
    }
    append_committed(
        wal,
        log,
        applied,
        conf_changes_to_sole_member(&members, own),
    )?;
    tracing::info!(
        commit_index = log.hard_state.commit,
        removed_members = members.keys().filter(|id| **id != own).count(),
        "forcing restart member"
    );
    Ok(())
}

/// Appends a committed change of the member's peer URLs to the WAL after a forced start, unless it already has them.
pub(crate) fn update_peer_urls(opened: &mut Opened, peer_urls: &[String]) -> Result<(), Error> {
    let id = opened.member_id.0;
    let stored_member = opened.stores.cluster.member(id);
    if stored_member.is_some_and(|member| member.peer_urls == peer_urls) {
        return Ok(());
    }
    let member = ClusterMember {
        id,
        peer_urls: peer_urls.to_vec(),
        ..ClusterMember::default()
    };
    let change = ConfChange {
        id: None,
        r#type: Some(ConfChangeType::ConfChangeUpdateNode.into()),
        node_id: Some(id),
        context: Some(Cluster::member_context(&member)),
    };
    let applied = opened.stores.backend.durable().index;
    append_committed(
        &mut opened.wal,
        &mut opened.log,
        applied,
        vec![change.encode_to_vec()],
    )
}

/// Appends encoded configuration changes durably to the WAL and to `log`, and marks the whole log as committed. They
/// follow the last entry, or the database's `applied` index if the log has no entries.
fn append_committed(
    wal: &mut Wal,
    log: &mut RecoveredLog,
    applied: u64,
    conf_changes: Vec<Vec<u8>>,
) -> Result<(), Error> {
    let last_index = log.entries.last().map_or(applied, |entry| entry.index);
    let term = log.hard_state.term;
    let entries: Vec<Entry> = (last_index + 1..)
        .zip(conf_changes)
        .map(|(index, data)| Entry {
            term,
            index,
            kind: CONF_CHANGE,
            data: data.into(),
        })
        .collect();
    log.hard_state.commit = entries.last().map_or(last_index, |entry| entry.index);
    let batch = Batch {
        ticket: 0,
        entries: entries.clone(),
        hard_state: Some(log.hard_state),
        snapshot: None,
        must_sync: true,
    };
    let _synced = wal.append(&[batch]).map_err(Error::Wal)?;
    log.entries.extend(entries);
    Ok(())
}

/// Returns the members as they will be after the whole log is applied, each with `true` if it is a learner. The second
/// value is true if an entry after `applied` removes `own_id`.
fn members_at(log: &RecoveredLog, applied: u64, own_id: u64) -> (BTreeMap<u64, bool>, bool) {
    let conf = &log.conf_state;
    let voters = conf.voters.iter().map(|id| (*id, false));
    let learners = conf.learners.iter().map(|id| (*id, true));
    let mut members: BTreeMap<u64, bool> = voters.chain(learners).collect();
    let mut is_removed = false;
    let conf_changes = log
        .entries
        .iter()
        .filter(|entry| entry.index > applied && entry.kind == CONF_CHANGE);
    for entry in conf_changes {
        // A change that does not decode has no effect when it is applied, or stops the member then.
        let Ok(change) = ConfChange::decode(entry.data.clone()) else {
            continue;
        };
        let id = change.node_id.unwrap_or(0);
        match change.r#type() {
            ConfChangeType::ConfChangeAddNode => {
                members.insert(id, false);
            }
            ConfChangeType::ConfChangeAddLearnerNode => {
                members.insert(id, true);
            }
            ConfChangeType::ConfChangeRemoveNode => {
                members.remove(&id);
                is_removed |= id == own_id;
            }
            ConfChangeType::ConfChangeUpdateNode => {}
        }
    }
    (members, is_removed)
}

/// Returns the encoded changes that leave only the member `own` in the cluster. `members` maps each ID to true for a
/// learner. `own` is added or promoted first unless it is a voter, because there must always be a voter.
fn conf_changes_to_sole_member(members: &BTreeMap<u64, bool>, own: u64) -> Vec<Vec<u8>> {
    let context = match members.get(&own) {
        Some(false) => None,
        Some(true) => Some(Cluster::promotion_context(own)),
        None => Some(Cluster::member_context(&ClusterMember {
            id: own,
            peer_urls: vec![PLACEHOLDER_PEER_URL.to_owned()],
            ..ClusterMember::default()
        })),
    };
    let mut changes: Vec<_> = context
        .map(|context| ConfChange {
            id: None,
            r#type: Some(ConfChangeType::ConfChangeAddNode.into()),
            node_id: Some(own),
            context: Some(context),
        })
        .into_iter()
        .collect();
    let others = members.keys().filter(|id| **id != own);
    changes.extend(others.map(|id| ConfChange {
        id: None,
        r#type: Some(ConfChangeType::ConfChangeRemoveNode.into()),
        node_id: Some(*id),
        context: None,
    }));
    changes.iter().map(ConfChange::encode_to_vec).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use quorate_disk::{Disk, SimDisk};
    use quorate_proto::raftpb::ConfState;
    use quorate_wal::{HardState, Identity, Options, SnapshotMark};

    use super::*;

    const NORMAL: u8 = 0;

    fn entry(index: u64, kind: u8, data: Vec<u8>) -> Entry {
        Entry {
            term: 3,
            index,
            kind,
            data: data.into(),
        }
    }

    #[test]
    fn force_new_cluster_keeps_log_and_removes_all_other_members() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let identity = Identity {
            cluster_id: 1,
            member_id: 5,
        };
        let dir = Path::new("wal");
        let mut wal = Wal::create(disk.clone(), dir, identity, Options::default()).unwrap();
        let add = ConfChange {
            id: None,
            r#type: Some(ConfChangeType::ConfChangeAddLearnerNode.into()),
            node_id: Some(9),
            context: None,
        };
        let entries = vec![
            entry(1, NORMAL, b"a".to_vec()),
            entry(2, CONF_CHANGE, add.encode_to_vec()),
            entry(3, NORMAL, b"not known to be committed".to_vec()),
        ];
        let hard_state = HardState {
            term: 4,
            vote: 5,
            commit: 1,
        };
        let batch = Batch {
            ticket: 0,
            entries: entries.clone(),
            hard_state: Some(hard_state),
            snapshot: None,
            must_sync: true,
        };
        let _ = wal.append(&[batch]).unwrap();
        let mut log = RecoveredLog {
            snapshot: SnapshotMark::default(),
            entries,
            hard_state,
            conf_state: ConfState {
                voters: vec![5, 6, 7],
                learners: vec![9],
                ..ConfState::default()
            },
        };
        force_new_cluster(&mut wal, &mut log, 5, 2).unwrap();
        drop(wal);
        let (_, recovered) = Wal::open(disk, dir, Options::default()).unwrap();
        assert_eq!(recovered.entries, log.entries);
        assert_eq!(recovered.hard_state, log.hard_state);
        assert_eq!(log.hard_state.commit, 6);
        let removed: Vec<_> = log.entries[3..]
            .iter()
            .map(|e| {
                assert_eq!((e.term, e.kind), (4, CONF_CHANGE));
                ConfChange::decode(e.data.clone()).unwrap().node_id.unwrap()
            })
            .collect();
        assert_eq!(removed, [6, 7, 9]);
    }
}
