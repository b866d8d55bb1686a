//! Validation of messages from other members before raft gets them.
//!
//! Raft trusts its peers: some messages that no member should send would crash the process or break its guarantees.
//! They are rejected here, before they are translated. Source: the panics of raft 0.7.0.
use std::collections::BTreeMap;
use std::fmt;

use prost::Message as _;
use quorate_proto::MemberId;
use quorate_proto::raftpb::{ConfState, Entry, EntryType, Message, MessageType};

use crate::cluster;

/// Reason why a message was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RejectReason {
    /// The message is addressed to another member.
    NotForUs,
    /// The message has no sender, or this member as its sender.
    NoSender,
    /// The sender was removed from the cluster.
    RemovedSender,
    /// The type of the message, or of an entry, is not one that members send each other.
    UnknownType,
    /// Required entries are missing, or the entries are not consecutive.
    BadEntries,
    /// The message proposes a configuration change that etcd could not apply.
    BadChange,
    /// The term is not valid for this type of message.
    BadTerm,
    /// The snapshot has no position, or an invalid configuration.
    BadSnapshot,
    /// The message refers to entries that this member never had.
    Ahead,
    /// The message contradicts entries that are committed here, or that have its term.
    Conflict,
    /// The member waits for its disk before it applies further entries, and cannot handle this message meanwhile.
    Busy,
    /// The sender is unknown to this member, which is the only voter.
    UnknownSender,
    /// The sender holds the history that the cluster had before this member was restored.
    OtherHistory,
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotForUs => "addressed to another member",
            Self::NoSender => "without a sender",
            Self::RemovedSender => "sent by a removed member",
            Self::UnknownType => "of an unknown type",
            Self::BadEntries => "with invalid entries",
            Self::BadChange => "with a configuration change that cannot be applied",
            Self::BadTerm => "with an invalid term",
            Self::BadSnapshot => "with an invalid snapshot",
            Self::Ahead => "about entries that this member never had",
            Self::Conflict => "in conflict with this member's entries",
            Self::Busy => "while committed entries wait for the disk",
            Self::UnknownSender => "sent by an unknown member",
            Self::OtherHistory => "sent by a member that holds another history",
        })
    }
}

/// Checks the receiver, sender, type, term and contents of a message, as far as that needs no state of raft. Returns
/// its type.
pub(crate) fn validate(
    message: &Message,
    own: MemberId,
    is_removed: impl Fn(u64) -> bool,
) -> Result<MessageType, RejectReason> {
    let kind = MessageType::try_from(message.r#type.unwrap_or(0))
        .map_err(|_| RejectReason::UnknownType)?;
    if message.to != Some(own.0) {
        return Err(RejectReason::NotForUs);
    }
    let from = message.from.unwrap_or(0);
    if from == 0 || from == own.0 {
        return Err(RejectReason::NoSender);
    }
    if is_removed(from) {
        return Err(RejectReason::RemovedSender);
    }
    let term = message.term.unwrap_or(0);
    use MessageType as T;
    match kind {
        // A proposal has a term if it is bound to one.
        T::MsgProp => check_proposed(&message.entries)?,
        T::MsgReadIndex => {
            check_term(term == 0)?;
            // Raft reads the first entry without a check.
            if message.entries.len() != 1 {
                return Err(RejectReason::BadEntries);
            }
        }
        T::MsgApp => {
            check_term(term > 0)?;
            check_appended(message, term)?;
        }
        T::MsgSnap => {
            check_term(term > 0)?;
            check_snapshot(message)?;
        }
        T::MsgAppResp
        | T::MsgVote
        | T::MsgVoteResp
        | T::MsgHeartbeat
        | T::MsgHeartbeatResp
        | T::MsgTransferLeader
        | T::MsgTimeoutNow
        | T::MsgReadIndexResp
        | T::MsgPreVote
        | T::MsgPreVoteResp => check_term(term > 0)?,
        _ => return Err(RejectReason::UnknownType),
    }
    Ok(kind)
}

/// Returns `BadTerm` unless `is_valid`.
fn check_term(is_valid: bool) -> Result<(), RejectReason> {
    if is_valid {
        Ok(())
    } else {
        Err(RejectReason::BadTerm)
    }
}

/// Checks that a proposal has entries, and that every member could apply its configuration changes.
fn check_proposed(entries: &[Entry]) -> Result<(), RejectReason> {
    if entries.is_empty() {
        return Err(RejectReason::BadEntries);
    }
    for entry in entries {
        match entry_type(entry)? {
            EntryType::EntryNormal => {}
            EntryType::EntryConfChange => {
                cluster::check_conf_change_data(entry.data.as_deref().unwrap_or_default())
                    .map_err(|_| RejectReason::BadChange)?;
            }
            // A committed entry of this type would crash every etcd member.
            EntryType::EntryConfChangeV2 => return Err(RejectReason::BadChange),
        }
    }
    Ok(())
}

/// Checks that the entries directly follow the message's index, without gaps, and that their terms neither decrease nor
/// exceed `term`, which is that of the message.
fn check_appended(message: &Message, term: u64) -> Result<(), RejectReason> {
    let mut index = message.index.unwrap_or(0);
    let mut previous_term = message.log_term.unwrap_or(0);
    for entry in &message.entries {
        // Only checks that the type is known.
        entry_type(entry)?;
        let entry_term = entry.term.unwrap_or(0);
        index = index.checked_add(1).ok_or(RejectReason::BadEntries)?;
        let is_term_valid = (previous_term.max(1)..=term).contains(&entry_term);
        if entry.index != Some(index) || !is_term_valid {
            return Err(RejectReason::BadEntries);
        }
        previous_term = entry_term;
    }
    Ok(())
}

fn entry_type(entry: &Entry) -> Result<EntryType, RejectReason> {
    EntryType::try_from(entry.r#type.unwrap_or(0)).map_err(|_| RejectReason::UnknownType)
}

/// Checks that a snapshot message has an index, a term no higher than the message's, and a valid configuration.
fn check_snapshot(message: &Message) -> Result<(), RejectReason> {
    let metadata = message
        .snapshot_metadata()
        .ok_or(RejectReason::BadSnapshot)?;
    let conf = metadata
        .conf_state
        .as_ref()
        .ok_or(RejectReason::BadSnapshot)?;
    let has_position = metadata.index.unwrap_or(0) > 0 && metadata.term.unwrap_or(0) > 0;
    if has_position && metadata.term <= message.term && is_valid_conf_state(conf) {
        Ok(())
    } else {
        Err(RejectReason::BadSnapshot)
    }
}

/// Returns true if no id occurs twice or is 0, there is a voter, and the configuration is not joint. Quorate never
/// creates joint ones.
fn is_valid_conf_state(conf: &ConfState) -> bool {
    let mut ids: Vec<u64> = conf.voters.iter().chain(&conf.learners).copied().collect();
    let count = ids.len();
    ids.sort_unstable();
    ids.dedup();
    ids.len() == count
        && !ids.contains(&0)
        && !conf.voters.is_empty()
        && conf.voters_outgoing.is_empty()
        && conf.learners_next.is_empty()
}

/// Sorts the append messages of one sender and term by index. All other messages keep their places.
///
/// etcd 3.7.1 sends the messages of one step in reverse order, and raft rejects an append that arrives before its predecessor.
pub(crate) fn sort_appends(messages: &mut [Message]) {
    // Positions of the appends by sender and term, ascending.
    let mut groups: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (at, message) in messages.iter().enumerate() {
        if message.r#type == Some(MessageType::MsgApp.into()) {
            let group = groups.entry((message.from, message.term));
            group.or_default().push(at);
        }
    }
    for positions in groups.values() {
        if positions.is_sorted_by_key(|at| messages[*at].index) {
            continue;
        }
        let take = |at: &usize| std::mem::take(&mut messages[*at]);
        let mut appends: Vec<Message> = positions.iter().map(take).collect();
        appends.sort_by_key(|message| message.index);
        for (at, message) in positions.iter().zip(appends) {
            messages[*at] = message;
        }
    }
}

/// Returns the request id of an encoded configuration change, or 0 if there is none.
pub(crate) fn conf_change_id(data: &[u8]) -> u64 {
    quorate_proto::raftpb::ConfChange::decode(data).map_or(0, |change| change.id.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_proto::raftpb::{ConfChange, Snapshot, SnapshotMetadata};

    use super::*;

    const OWN: MemberId = MemberId(1);

    fn message(kind: MessageType, term: u64) -> Message {
        Message {
            r#type: Some(kind.into()),
            to: Some(1),
            from: Some(2),
            term: Some(term),
            ..Message::default()
        }
    }

    fn checked(message: &Message) -> Result<MessageType, RejectReason> {
        validate(message, OWN, |id| id == 9)
    }

    fn entry(index: u64, term: u64) -> Entry {
        Entry {
            index: Some(index),
            term: Some(term),
            r#type: Some(0),
            data: None,
        }
    }

    #[test]
    fn message_types_not_sent_between_members_are_rejected() {
        assert!(checked(&message(MessageType::MsgHeartbeat, 1)).is_ok());
        for kind in [0, 1, 10, 11, 12, 19, 20, 21, 22, 23, 24, i32::MAX, -1] {
            let strange = Message {
                r#type: Some(kind),
                ..message(MessageType::MsgHeartbeat, 1)
            };
            assert_eq!(
                checked(&strange),
                Err(RejectReason::UnknownType),
                "type {kind}"
            );
        }
    }

    #[test]
    fn faults_n9_wrong_receivers_and_removed_senders_are_rejected() {
        let good = message(MessageType::MsgVote, 5);
        let to = |to| Message { to, ..good.clone() };
        let from = |from| Message {
            from,
            ..good.clone()
        };
        assert_eq!(checked(&to(Some(2))), Err(RejectReason::NotForUs));
        assert_eq!(checked(&to(None)), Err(RejectReason::NotForUs));
        assert_eq!(checked(&from(Some(0))), Err(RejectReason::NoSender));
        assert_eq!(checked(&from(Some(1))), Err(RejectReason::NoSender));
        assert_eq!(checked(&from(Some(9))), Err(RejectReason::RemovedSender));
        assert_eq!(
            checked(&message(MessageType::MsgVote, 0)),
            Err(RejectReason::BadTerm)
        );
    }

    #[test]
    fn empty_proposals_and_read_index_requests_are_rejected() {
        assert_eq!(
            checked(&message(MessageType::MsgProp, 0)),
            Err(RejectReason::BadEntries)
        );
        assert_eq!(
            checked(&message(MessageType::MsgReadIndex, 0)),
            Err(RejectReason::BadEntries)
        );
        let mut proposal = message(MessageType::MsgProp, 0);
        proposal.entries.push(entry(0, 0));
        assert!(checked(&proposal).is_ok());
        proposal.term = Some(3);
        assert!(checked(&proposal).is_ok());
        proposal.r#type = Some(MessageType::MsgReadIndex.into());
        assert_eq!(checked(&proposal), Err(RejectReason::BadTerm));
    }

    #[test]
    fn conf_changes_that_would_crash_etcd_members_are_rejected() {
        let proposal = |kind, data: Vec<u8>| {
            let mut proposal = message(MessageType::MsgProp, 0);
            proposal.entries.push(Entry {
                r#type: Some(kind),
                data: Some(data.into()),
                ..entry(0, 0)
            });
            checked(&proposal)
        };
        let change = |kind, id, context: &str| {
            ConfChange {
                id: Some(1),
                r#type: Some(kind),
                node_id: Some(id),
                context: Some(Bytes::copy_from_slice(context.as_bytes())),
            }
            .encode_to_vec()
        };
        assert!(
            proposal(
                1,
                change(3, 5, r#"{"id":5,"peerURLs":["u"],"isLearner":true}"#)
            )
            .is_ok()
        );
        assert!(proposal(1, change(1, 5, "")).is_ok());
        assert_eq!(proposal(2, vec![]), Err(RejectReason::BadChange));
        assert_eq!(
            proposal(1, change(0, 5, "no json")),
            Err(RejectReason::BadChange)
        );
        assert_eq!(
            proposal(1, change(0, 5, r#"{"id":6}"#)),
            Err(RejectReason::BadChange)
        );
        assert_eq!(proposal(1, change(2, 5, "")), Err(RejectReason::BadChange));
        assert_eq!(
            proposal(1, change(4, 5, r#"{"id":5}"#)),
            Err(RejectReason::BadChange)
        );
        assert_eq!(proposal(1, vec![0xff]), Err(RejectReason::BadChange));
    }

    #[test]
    fn append_messages_with_gaps_or_wrong_terms_are_rejected() {
        let append = |index, log_term, entries: &[(u64, u64)]| {
            let mut append = message(MessageType::MsgApp, 3);
            append.index = Some(index);
            append.log_term = Some(log_term);
            append.entries = entries.iter().map(|(i, t)| entry(*i, *t)).collect();
            checked(&append)
        };
        assert!(append(4, 2, &[(5, 2), (6, 3)]).is_ok());
        assert!(append(0, 0, &[(1, 1)]).is_ok());
        for bad in [
            &[(6, 2)][..],
            &[(5, 2), (7, 2)],
            &[(5, 1)],
            &[(5, 4)],
            &[(5, 0)],
        ] {
            assert_eq!(append(4, 2, bad), Err(RejectReason::BadEntries), "{bad:?}");
        }
        assert_eq!(
            append(u64::MAX, 2, &[(0, 2)]),
            Err(RejectReason::BadEntries)
        );
    }

    #[test]
    fn snapshots_without_index_or_valid_conf_state_are_rejected() {
        let snapshot = |index, voters: &[u64], learners: &[u64], outgoing: &[u64]| {
            let conf_state = ConfState {
                voters: voters.to_vec(),
                learners: learners.to_vec(),
                voters_outgoing: outgoing.to_vec(),
                ..ConfState::default()
            };
            let metadata = SnapshotMetadata {
                conf_state: Some(conf_state),
                index: Some(index),
                term: Some(2),
            };
            checked(&Message {
                snapshot: Some(Snapshot {
                    data: None,
                    metadata: Some(metadata),
                }),
                ..message(MessageType::MsgSnap, 3)
            })
        };
        assert!(snapshot(7, &[1, 2], &[3], &[]).is_ok());
        assert_eq!(snapshot(0, &[1], &[], &[]), Err(RejectReason::BadSnapshot));
        assert_eq!(snapshot(7, &[], &[1], &[]), Err(RejectReason::BadSnapshot));
        assert_eq!(
            snapshot(7, &[1, 1], &[], &[]),
            Err(RejectReason::BadSnapshot)
        );
        assert_eq!(snapshot(7, &[1], &[1], &[]), Err(RejectReason::BadSnapshot));
        assert_eq!(snapshot(7, &[1], &[], &[2]), Err(RejectReason::BadSnapshot));
        assert_eq!(
            checked(&message(MessageType::MsgSnap, 3)),
            Err(RejectReason::BadSnapshot)
        );
    }

    #[test]
    fn append_messages_of_same_sender_and_term_are_sorted() {
        let append = |from, term, index| Message {
            from: Some(from),
            index: Some(index),
            ..message(MessageType::MsgApp, term)
        };
        let beat = message(MessageType::MsgHeartbeat, 1);
        let mut messages = vec![
            append(2, 1, 9),
            beat.clone(),
            append(3, 1, 1),
            append(2, 1, 5),
            append(2, 2, 4),
            append(2, 1, 7),
        ];
        sort_appends(&mut messages);
        let expected = vec![
            append(2, 1, 5),
            beat,
            append(3, 1, 1),
            append(2, 1, 7),
            append(2, 2, 4),
            append(2, 1, 9),
        ];
        assert_eq!(messages, expected);
    }
}
