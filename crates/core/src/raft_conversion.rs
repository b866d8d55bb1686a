//! Conversion between Quorate's types and raft's: messages, entries, configurations and their changes.
use bytes::Bytes;
use quorate_proto::raftpb;
use raft::eraftpb::{
    ConfState, Entry, EntryType, Message, MessageType, Snapshot, SnapshotMetadata,
};

use crate::{Cluster, ClusterMember};

/// Key in the `meta` table for the configuration at the applied index. Source: etcd v3.7.1 server/storage/schema/schema.go.
pub const CONF_STATE_KEY: &[u8] = b"confState";

pub(crate) fn normal_entry(data: Bytes) -> Entry {
    Entry {
        data,
        ..Entry::default()
    }
}

/// Creates the entry for a configuration change.
pub(crate) fn conf_change_entry(data: Bytes) -> Entry {
    let mut entry = normal_entry(data);
    entry.set_entry_type(EntryType::EntryConfChange);
    entry
}

pub(crate) fn wal_entry_to_raft(entry: quorate_wal::Entry) -> Entry {
    let mut converted = Entry {
        term: entry.term,
        index: entry.index,
        data: entry.data,
        ..Entry::default()
    };
    converted.set_entry_type(match entry.kind {
        1 => EntryType::EntryConfChange,
        2 => EntryType::EntryConfChangeV2,
        _ => EntryType::EntryNormal,
    });
    converted
}

pub(crate) fn wal_entry_from_raft(entry: Entry) -> quorate_wal::Entry {
    let kind = match entry.get_entry_type() {
        EntryType::EntryNormal => 0,
        EntryType::EntryConfChange => 1,
        EntryType::EntryConfChangeV2 => 2,
    };
    quorate_wal::Entry {
        term: entry.term,
        index: entry.index,
        kind,
        data: entry.data,
    }
}

pub(crate) fn conf_state_to_raft(conf: &raftpb::ConfState) -> ConfState {
    ConfState {
        voters: conf.voters.clone(),
        learners: conf.learners.clone(),
        voters_outgoing: conf.voters_outgoing.clone(),
        learners_next: conf.learners_next.clone(),
        auto_leave: conf.auto_leave.unwrap_or(false),
        ..ConfState::default()
    }
}

pub(crate) fn conf_state_from_raft(conf: &ConfState) -> raftpb::ConfState {
    raftpb::ConfState {
        voters: conf.voters.clone(),
        learners: conf.learners.clone(),
        voters_outgoing: conf.voters_outgoing.clone(),
        learners_next: conf.learners_next.clone(),
        auto_leave: Some(conf.auto_leave),
    }
}

impl Cluster {
    /// Returns raft's configuration for these members. Learners do not vote; all others do. Ids ascend.
    ///
    /// In stored data, this configuration is the valid one. The row [`CONF_STATE_KEY`] is only as new as the last
    /// member change. After etcdutl restored a backup, it even belonged to another cluster.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/bootstrap.go `buildConfStateFromV3store`.
    pub fn conf_state(&self) -> raftpb::ConfState {
        Self::conf_state_of(self.members())
    }

    /// Returns the same as [`Self::conf_state`], for members that were read from elsewhere.
    pub fn conf_state_of<'a>(
        members: impl IntoIterator<Item = &'a ClusterMember>,
    ) -> raftpb::ConfState {
        let mut conf_state = raftpb::ConfState {
            auto_leave: Some(false),
            ..raftpb::ConfState::default()
        };
        for member in members {
            let ids = if member.is_learner {
                &mut conf_state.learners
            } else {
                &mut conf_state.voters
            };
            ids.push(member.id);
        }
        conf_state.voters.sort_unstable();
        conf_state.learners.sort_unstable();
        conf_state
    }

    /// Returns the value of the row [`CONF_STATE_KEY`] for a configuration.
    pub fn conf_state_row(conf_state: &raftpb::ConfState) -> String {
        conf_state_json(&conf_state_to_raft(conf_state))
    }
}

/// Serializes a configuration as etcd stores it in the `meta` table. Empty lists are omitted. The order of the fields
/// must be etcd's, because the `Hash` RPC covers this row.
pub(crate) fn conf_state_json(conf: &ConfState) -> String {
    let mut json = String::from("{");
    for (name, ids) in [
        ("voters", &conf.voters),
        ("learners", &conf.learners),
        ("voters_outgoing", &conf.voters_outgoing),
        ("learners_next", &conf.learners_next),
    ] {
        if !ids.is_empty() {
            let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
            json += &format!("\"{name}\":[{}],", ids.join(","));
        }
    }
    json + &format!("\"auto_leave\":{}}}", conf.auto_leave)
}

/// Returns the type of a configuration change, or `None` if this version does not know it. A missing type means
/// `ConfChangeAddNode`.
pub(crate) fn conf_change_type(change: &raftpb::ConfChange) -> Option<raftpb::ConfChangeType> {
    raftpb::ConfChangeType::try_from(change.r#type.unwrap_or(0)).ok()
}

/// Converts etcd's configuration change for raft. Returns `None` for an update of URLs, which raft does not need, and
/// for an unknown type. A rejected change gets member id 0, so that it has no effect.
pub(crate) fn conf_change_to_raft(
    change: &raftpb::ConfChange,
    is_rejected: bool,
) -> Option<raft::eraftpb::ConfChange> {
    use raft::eraftpb::ConfChangeType as To;
    use raftpb::ConfChangeType as From;
    let kind = match conf_change_type(change)? {
        From::ConfChangeAddNode => To::AddNode,
        From::ConfChangeRemoveNode => To::RemoveNode,
        From::ConfChangeAddLearnerNode => To::AddLearnerNode,
        From::ConfChangeUpdateNode => return None,
    };
    // For member id 0, raft changes nothing, but still learns that the change is over.
    let node_id = if is_rejected {
        0
    } else {
        change.node_id.unwrap_or(0)
    };
    let mut converted = raft::eraftpb::ConfChange {
        node_id,
        ..raft::eraftpb::ConfChange::default()
    };
    converted.set_change_type(kind);
    Some(converted)
}

/// Converts a received message that passed [`crate::message_validation`] for raft. Returns `None` for a type of message
/// or entry that raft does not know.
///
/// Fields 13 and 14 have different meanings in the two schemas and are never copied.
pub(crate) fn message_to_raft(message: raftpb::Message) -> Option<Message> {
    let wire_kind = raftpb::MessageType::try_from(message.r#type.unwrap_or(0)).ok()?;
    let kind = kind_to_raft(wire_kind)?;
    let entries = message
        .entries
        .into_iter()
        .map(entry_to_raft)
        .collect::<Option<Vec<Entry>>>()?;
    let mut converted = Message {
        to: message.to.unwrap_or(0),
        from: message.from.unwrap_or(0),
        term: message.term.unwrap_or(0),
        log_term: message.log_term.unwrap_or(0),
        index: message.index.unwrap_or(0),
        commit: message.commit.unwrap_or(0),
        reject: message.reject.unwrap_or(false),
        reject_hint: message.reject_hint.unwrap_or(0),
        context: message.context.unwrap_or_default(),
        ..Message::default()
    };
    converted.set_msg_type(kind);
    converted.set_entries(entries.into());
    if kind == MessageType::MsgSnapshot {
        converted.set_snapshot(snapshot_to_raft(message.snapshot.unwrap_or_default()));
    }
    Some(converted)
}

/// Converts raft's message for sending.
pub(crate) fn message_from_raft(mut message: Message) -> raftpb::Message {
    let kind = message.get_msg_type();
    let snapshot =
        (kind == MessageType::MsgSnapshot).then(|| snapshot_from_raft(message.take_snapshot()));
    let entries: Vec<Entry> = message.take_entries().into();
    raftpb::Message {
        r#type: Some(kind_from_raft(kind).into()),
        to: Some(message.to),
        from: Some(message.from),
        term: Some(message.term),
        log_term: Some(message.log_term),
        index: Some(message.index),
        entries: entries.into_iter().map(entry_from_raft).collect(),
        commit: Some(message.commit),
        vote: None,
        snapshot,
        reject: Some(message.reject),
        reject_hint: Some(message.reject_hint),
        context: (!message.context.is_empty()).then_some(message.context),
        responses: Vec::new(),
    }
}

/// Converts a received entry for raft. Returns `None` if its type is unknown.
fn entry_to_raft(entry: raftpb::Entry) -> Option<Entry> {
    let kind = match raftpb::EntryType::try_from(entry.r#type.unwrap_or(0)).ok()? {
        raftpb::EntryType::EntryNormal => EntryType::EntryNormal,
        raftpb::EntryType::EntryConfChange => EntryType::EntryConfChange,
        raftpb::EntryType::EntryConfChangeV2 => EntryType::EntryConfChangeV2,
    };
    let mut converted = Entry {
        term: entry.term.unwrap_or(0),
        index: entry.index.unwrap_or(0),
        data: entry.data.unwrap_or_default(),
        ..Entry::default()
    };
    converted.set_entry_type(kind);
    Some(converted)
}

fn entry_from_raft(entry: Entry) -> raftpb::Entry {
    let kind = match entry.get_entry_type() {
        EntryType::EntryNormal => raftpb::EntryType::EntryNormal,
        EntryType::EntryConfChange => raftpb::EntryType::EntryConfChange,
        EntryType::EntryConfChangeV2 => raftpb::EntryType::EntryConfChangeV2,
    };
    raftpb::Entry {
        term: Some(entry.term),
        index: Some(entry.index),
        r#type: Some(kind.into()),
        data: (!entry.data.is_empty()).then_some(entry.data),
    }
}

/// Converts the position and configuration of a received snapshot for raft, and drops its data.
fn snapshot_to_raft(snapshot: raftpb::Snapshot) -> Snapshot {
    let metadata = snapshot.metadata.unwrap_or_default();
    let mut raft_metadata = SnapshotMetadata {
        index: metadata.index.unwrap_or(0),
        term: metadata.term.unwrap_or(0),
        ..SnapshotMetadata::default()
    };
    raft_metadata.set_conf_state(conf_state_to_raft(&metadata.conf_state.unwrap_or_default()));
    // Only members of etcd before 3.7 need the snapshot's data. Quorate installs the received database instead.
    let mut raft_snapshot = Snapshot::default();
    raft_snapshot.set_metadata(raft_metadata);
    raft_snapshot
}

fn snapshot_from_raft(mut snapshot: Snapshot) -> raftpb::Snapshot {
    let metadata = snapshot.take_metadata();
    let data = std::mem::take(&mut snapshot.data);
    raftpb::Snapshot {
        data: (!data.is_empty()).then_some(data),
        metadata: Some(raftpb::SnapshotMetadata {
            conf_state: Some(conf_state_from_raft(metadata.get_conf_state())),
            index: Some(metadata.index),
            term: Some(metadata.term),
        }),
    }
}

macro_rules! kinds {
    ($($wire:ident $raft:ident;)*) => {
        fn kind_to_raft(kind: raftpb::MessageType) -> Option<MessageType> {
            match kind {
                $(raftpb::MessageType::$wire => Some(MessageType::$raft),)*
                _ => None,
            }
        }

        fn kind_from_raft(kind: MessageType) -> raftpb::MessageType {
            match kind {
                $(MessageType::$raft => raftpb::MessageType::$wire,)*
            }
        }
    };
}

kinds! {
    MsgHup MsgHup;
    MsgBeat MsgBeat;
    MsgProp MsgPropose;
    MsgApp MsgAppend;
    MsgAppResp MsgAppendResponse;
    MsgVote MsgRequestVote;
    MsgVoteResp MsgRequestVoteResponse;
    MsgSnap MsgSnapshot;
    MsgHeartbeat MsgHeartbeat;
    MsgHeartbeatResp MsgHeartbeatResponse;
    MsgUnreachable MsgUnreachable;
    MsgSnapStatus MsgSnapStatus;
    MsgCheckQuorum MsgCheckQuorum;
    MsgTransferLeader MsgTransferLeader;
    MsgTimeoutNow MsgTimeoutNow;
    MsgReadIndex MsgReadIndex;
    MsgReadIndexResp MsgReadIndexResp;
    MsgPreVote MsgRequestPreVote;
    MsgPreVoteResp MsgRequestPreVoteResponse;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conf_state_has_etcd_json_format() {
        let mut conf = ConfState {
            voters: vec![3_993_966_038_013_325_754, 2],
            ..ConfState::default()
        };
        assert_eq!(
            conf_state_json(&conf),
            r#"{"voters":[3993966038013325754,2],"auto_leave":false}"#
        );
        conf.learners = vec![7];
        assert_eq!(
            conf_state_json(&conf),
            r#"{"voters":[3993966038013325754,2],"learners":[7],"auto_leave":false}"#
        );
    }

    #[test]
    fn message_round_trip_keeps_fields_that_raft_knows() {
        let message = raftpb::Message {
            r#type: Some(raftpb::MessageType::MsgApp.into()),
            to: Some(1),
            from: Some(2),
            term: Some(u64::MAX),
            log_term: Some(4),
            index: Some(5),
            entries: vec![raftpb::Entry {
                term: Some(4),
                index: Some(6),
                r#type: Some(1),
                data: Some(Bytes::from_static(b"\x10\x03")),
            }],
            commit: Some(7),
            vote: Some(9),
            snapshot: None,
            reject: Some(true),
            reject_hint: Some(8),
            context: Some(Bytes::from_static(b"12345678")),
            responses: vec![raftpb::Message::default()],
        };
        let raft = message_to_raft(message.clone()).unwrap();
        assert_eq!((raft.request_snapshot, raft.deprecated_priority), (0, 0));
        assert_eq!((raft.commit_term, raft.priority), (0, 0));
        let back = message_from_raft(raft);
        let expected = raftpb::Message {
            vote: None,
            responses: Vec::new(),
            ..message
        };
        assert_eq!(back, expected);
    }

    #[test]
    fn messages_with_unknown_types_are_not_converted() {
        for kind in 0..=18 {
            let message = raftpb::Message {
                r#type: Some(kind),
                ..raftpb::Message::default()
            };
            let raft = message_to_raft(message).unwrap();
            assert_eq!(message_from_raft(raft).r#type, Some(kind), "same numbers");
        }
        for kind in [19, 23, 24, -1] {
            let message = raftpb::Message {
                r#type: Some(kind),
                ..raftpb::Message::default()
            };
            assert!(message_to_raft(message).is_none());
        }
        let mut message = raftpb::Message {
            r#type: Some(3),
            ..raftpb::Message::default()
        };
        message.entries.push(raftpb::Entry {
            r#type: Some(3),
            ..raftpb::Entry::default()
        });
        assert!(message_to_raft(message).is_none());
    }

    #[test]
    fn etcd_conf_change_types_are_converted_to_raft() {
        use raft::eraftpb::ConfChangeType as To;
        let translated = |kind| {
            let change = raftpb::ConfChange {
                r#type: Some(kind),
                node_id: Some(5),
                ..raftpb::ConfChange::default()
            };
            conf_change_to_raft(&change, false).map(|c| (c.get_change_type(), c.node_id))
        };
        assert_eq!(translated(0), Some((To::AddNode, 5)));
        assert_eq!(translated(1), Some((To::RemoveNode, 5)));
        assert_eq!(translated(2), None, "an update is nothing to raft");
        assert_eq!(translated(3), Some((To::AddLearnerNode, 5)));
        assert_eq!(translated(4), None);
    }
}
