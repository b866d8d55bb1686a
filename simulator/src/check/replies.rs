//! Compares the responses of members with the results that the model computes for their entries.
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use quorate_core::{ApplyResult, AuthResponse, ChangeError, Error, Request, SubmitResult as Told};
use quorate_mvcc::{OpResult, RangeResult};
use quorate_proto::mvccpb::KeyValue;

use super::Violation;
use crate::model::{
    Answer, AppliedEntry, AuthReply, Model, OpAnswer, Outcome, RangeAnswer, Refusal, TxnAnswer,
};

/// Meaning of a response for the request.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplyMeaning {
    /// The request was applied, with this outcome.
    Applied(Outcome),
    /// The request was not applied and never will be.
    Never(String),
    /// Unknown: the request may have been applied, may be applied later, or never.
    Nothing(String),
}

/// Classifies a member's response to a proposal: applied, never to be applied, or unknown.
///
/// # Errors
/// The response is wrong, whatever the log contains.
pub fn interpret_reply(result: &Told) -> Result<ReplyMeaning, Violation> {
    let broken = |text: String| Violation::new("answers make sense", text);
    match result {
        Told::Applied(applied) => {
            let answer = answer(applied).map_err(|e| broken(format!("{applied:?}: {e}")))?;
            Ok(ReplyMeaning::Applied(Ok(answer)))
        }
        Told::Failed(error) => {
            interpret_error(error).ok_or_else(|| broken(format!("failed with {error:?}")))
        }
        other => Err(broken(format!("a proposal is answered by {other:?}"))),
    }
}

/// Interprets an error. Returns `None` if the member must not return it.
fn interpret_error(error: &Error) -> Option<ReplyMeaning> {
    if let Some(refusal) = refusal(error) {
        return Some(ReplyMeaning::Applied(Err(refusal)));
    }
    let text = error.to_string();
    match error {
        Error::TooManyRequests | Error::RequestTooLarge | Error::ProposalDropped => {
            Some(ReplyMeaning::Never(text))
        }
        Error::Mvcc(_) | Error::Lease(_) | Error::Auth(_) => None,
        _ => Some(ReplyMeaning::Nothing(text)),
    }
}

/// Converts an error that applying an entry can produce to the model's `Refusal`. Returns `None` for other errors, such
/// as timeouts and disk errors.
pub fn refusal(error: &Error) -> Option<Refusal> {
    use quorate_auth::Error as A;
    use quorate_lease::Error as L;
    use quorate_mvcc::Error as M;
    Some(match error {
        Error::Mvcc(M::KeyNotFound) => Refusal::KeyNotFound,
        Error::Mvcc(M::LeaseNotFound) | Error::Lease(L::NotFound) => Refusal::LeaseNotFound,
        Error::Mvcc(M::Compacted) => Refusal::Compacted,
        Error::Mvcc(M::FutureRevision) => Refusal::FutureRevision,
        Error::Lease(L::Exists) => Refusal::LeaseExists,
        Error::Lease(L::TtlTooLarge) => Refusal::TtlTooLarge,
        Error::NoSpace => Refusal::NoSpace,
        Error::Corrupt => Refusal::Corrupt,
        Error::Membership(ChangeError::IdRemoved | ChangeError::IdNotFound) => {
            Refusal::MemberNotFound
        }
        Error::Membership(ChangeError::IdExists) => Refusal::MemberExists,
        Error::Membership(ChangeError::PeerUrlExists) => Refusal::PeerUrlExists,
        Error::Membership(ChangeError::NotLearner) => Refusal::NotLearner,
        Error::Membership(ChangeError::TooManyLearners) => Refusal::TooManyLearners,
        Error::Auth(A::UserEmpty) => Refusal::UserEmpty,
        Error::Auth(A::RoleEmpty) => Refusal::RoleEmpty,
        Error::Auth(A::PermissionNotGiven) => Refusal::PermissionNotGiven,
        Error::Auth(A::InvalidAuthMgmt) => Refusal::InvalidAuthMgmt,
        Error::Auth(A::NoPasswordUser) => Refusal::NoPasswordUser,
        Error::Auth(A::AuthFailed) => Refusal::AuthFailed,
        Error::Auth(A::AuthNotEnabled) => Refusal::AuthNotEnabled,
        Error::Auth(A::InvalidAuthToken) => Refusal::InvalidAuthToken,
        Error::Auth(A::AuthOldRevision) => Refusal::AuthOldRevision,
        Error::Auth(A::PermissionDenied) => Refusal::PermissionDenied,
        Error::Auth(A::RootUserNotExist) => Refusal::RootUserNotExist,
        Error::Auth(A::RootRoleNotExist) => Refusal::RootRoleNotExist,
        Error::Auth(A::UserAlreadyExist) => Refusal::UserAlreadyExist,
        Error::Auth(A::UserNotFound) => Refusal::UserNotFound,
        Error::Auth(A::RoleAlreadyExist) => Refusal::RoleAlreadyExist,
        Error::Auth(A::RoleNotFound) => Refusal::RoleNotFound,
        Error::Auth(A::RoleNotGranted) => Refusal::RoleNotGranted,
        Error::Auth(A::PermissionNotGranted) => Refusal::PermissionNotGranted,
        _ => return None,
    })
}

/// Converts a member's result of applying an entry to the model's type. Fails if a key-value pair cannot be decoded.
fn answer(applied: &ApplyResult) -> Result<Answer, String> {
    Ok(match applied {
        ApplyResult::Put(result) => Answer::Put {
            revision: result.revision,
            prev: result.prev.as_ref().map(decode_kv).transpose()?,
        },
        ApplyResult::DeleteRange(result) => Answer::Delete {
            revision: result.revision,
            deleted: result.deleted,
            prevs: decode_kvs(&result.prevs)?,
        },
        ApplyResult::Txn(result) => Answer::Txn(txn_answer(result)?),
        ApplyResult::Compaction { revision } => Answer::Compaction(*revision),
        ApplyResult::LeaseGrant { id, ttl_s } => Answer::Grant {
            id: id.0,
            ttl_s: *ttl_s,
        },
        ApplyResult::LeaseRevoke { revision } => Answer::Revoke(*revision),
        ApplyResult::Alarm(alarms) => {
            let mut alarms: Vec<_> = alarms.iter().map(|a| (a.member_id, a.alarm)).collect();
            alarms.sort_unstable();
            Answer::Alarms(alarms)
        }
        ApplyResult::Auth { revision, answer } => Answer::Auth {
            revision: *revision,
            reply: match answer {
                AuthResponse::Done => AuthReply::Done,
                AuthResponse::Status { enabled, revision } => {
                    AuthReply::Status(*enabled, *revision)
                }
                AuthResponse::Token(token) => AuthReply::Token(token.clone()),
                AuthResponse::Names(names) => AuthReply::Names(names.clone()),
                AuthResponse::Permissions(all) => AuthReply::Permissions(all.clone()),
            },
        },
        ApplyResult::Done => Answer::Done,
    })
}

/// Converts the response to a transaction.
///
/// # Errors
/// A returned key-value pair cannot be decoded.
pub fn txn_answer(result: &quorate_mvcc::TxnResult) -> Result<TxnAnswer, String> {
    Ok(TxnAnswer {
        revision: result.revision,
        succeeded: result.succeeded,
        ops: op_answers(&result.responses)?,
    })
}

fn op_answers(results: &[OpResult]) -> Result<Vec<OpAnswer>, String> {
    let one = |result: &OpResult| {
        Ok(match result {
            OpResult::Range(result) => OpAnswer::Range(range_answer(result)?),
            OpResult::Put { revision, prev } => {
                OpAnswer::Put(*revision, prev.as_ref().map(decode_kv).transpose()?)
            }
            OpResult::Delete {
                revision,
                deleted,
                prevs,
            } => OpAnswer::Delete(*revision, *deleted, decode_kvs(prevs)?),
            OpResult::Txn {
                succeeded,
                responses,
            } => OpAnswer::Txn(*succeeded, op_answers(responses)?),
            OpResult::Empty => OpAnswer::Empty,
        })
    };
    results.iter().map(one).collect()
}

/// Converts the response to a range request.
///
/// # Errors
/// A returned key-value pair cannot be decoded.
pub fn range_answer(result: &RangeResult) -> Result<RangeAnswer, String> {
    Ok(RangeAnswer {
        revision: result.revision,
        kvs: decode_kvs(&result.kvs)?,
        more: result.more,
        count: result.count,
    })
}

fn decode_kvs(records: &[Bytes]) -> Result<Vec<KeyValue>, String> {
    records.iter().map(decode_kv).collect()
}

fn decode_kv(record: &Bytes) -> Result<KeyValue, String> {
    KeyValue::decode(record.clone()).map_err(|e| e.to_string())
}

/// Request that was proposed with a tag.
#[derive(Clone, Debug)]
struct ProposedRequest {
    request: Request,
    /// Number of entries that were committed before.
    committed_before: u64,
}

/// Requests that clients proposed, by tag, and their results.
#[derive(Debug, Default)]
pub struct ProposalTracker {
    next_tag: u64,
    requests: BTreeMap<u64, ProposedRequest>,
    rejected: BTreeSet<u64>,
    /// True if the network may deliver a proposal twice.
    may_duplicate: bool,
}

impl ProposalTracker {
    /// Creates the tracker. `may_repeat` is true if the network may deliver a proposal twice.
    pub fn new(may_repeat: bool) -> Self {
        Self {
            may_duplicate: may_repeat,
            ..Self::default()
        }
    }

    /// Registers a proposal and returns its tag: a unique number by which its entry is found in the log.
    pub fn begin_proposal(&mut self, model: &Model, request: Request) -> u64 {
        self.next_tag += 1;
        let after = model.index();
        self.requests.insert(
            self.next_tag,
            ProposedRequest {
                request,
                committed_before: after,
            },
        );
        self.next_tag
    }

    /// Describes the request with a tag.
    pub fn describe(&self, tag: u64) -> String {
        let asked = self.requests.get(&tag);
        asked.map_or_else(
            || "nothing".to_owned(),
            |asked| format!("{:?}", asked.request),
        )
    }

    /// Returns true if the response waits until the compacted revisions are deleted from the disk. This can take any time.
    pub fn waits_for_compaction(&self, tag: u64) -> bool {
        let asked = self.requests.get(&tag);
        asked.is_some_and(|asked| matches!(&asked.request, Request::Compaction(r) if r.physical))
    }

    /// Checks that a committed entry with a client's tag was proposed, was not rejected, and is no unexpected
    /// duplicate.
    ///
    /// # Errors
    /// Nobody proposed the entry, or it was rejected, or it is a duplicate.
    pub fn check_committed(&self, model: &Model, step: &AppliedEntry) -> Result<(), Violation> {
        let tag = step.proposer.tag;
        if tag == 0 {
            return Ok(());
        }
        let entry = step.index;
        if !self.requests.contains_key(&tag) {
            let text = format!("entry {entry} carries mark {tag}, which nobody was given");
            return Err(Violation::new("only what was asked is applied", text));
        }
        if self.rejected.contains(&tag) {
            let text = format!(
                "entry {entry} is {}, which was refused for good",
                self.describe(tag)
            );
            return Err(Violation::new("what is refused is not applied", text));
        }
        if model.indexes_of_tag(tag).len() > 1 && !self.may_duplicate {
            let text = format!(
                "{} is entry {:?}",
                self.describe(tag),
                model.indexes_of_tag(tag)
            );
            return Err(Violation::new("applied once at most", text));
        }
        Ok(())
    }

    /// Compares a response with the model. Returns the index of the entry that it belongs to, if the request was applied.
    ///
    /// # Errors
    /// The result is wrong, or there is no such entry.
    pub fn check_reply(
        &mut self,
        model: &Model,
        tag: u64,
        meaning: &ReplyMeaning,
    ) -> Result<Option<u64>, Violation> {
        let asked = self.requests.get(&tag);
        let got = match meaning {
            ReplyMeaning::Nothing(_) => return Ok(None),
            ReplyMeaning::Never(why) => {
                if let Some(place) = model.indexes_of_tag(tag).first() {
                    let what = self.describe(tag);
                    let text = format!("{what} is entry {place}, and was refused: {why}");
                    return Err(Violation::new("what is refused is not applied", text));
                }
                self.rejected.insert(tag);
                return Ok(None);
            }
            ReplyMeaning::Applied(outcome) => outcome,
        };
        let steps = model
            .indexes_of_tag(tag)
            .iter()
            .filter_map(|at| model.applied_entry(*at));
        // A member that received the first copy in a snapshot responds after the second one.
        let first = steps.clone().next();
        let mut all = steps;
        let repeated = all.find(|step| self.may_duplicate && step.outcome == *got);
        let Some(step) = repeated.or(first) else {
            let what = self.describe(tag);
            let text = format!("{what} is answered by {got:?}, and no committed entry holds it");
            return Err(Violation::new("answers rest on committed entries", text));
        };
        if asked.is_none_or(|asked| step.index <= asked.committed_before) {
            let what = self.describe(tag);
            let text = format!(
                "{what} is entry {}, committed before it was asked",
                step.index
            );
            return Err(Violation::new("only what was asked is applied", text));
        }
        if *got != step.outcome {
            let what = self.describe(tag);
            let text = format!(
                "{what} is entry {} and is answered by {got:?}; it must be {:?}",
                step.index, step.outcome
            );
            return Err(Violation::new("answers are the model's", text));
        }
        Ok(Some(step.index))
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::PutRequest;

    use super::*;
    use crate::model::{Entry, EntryKind, tagged};

    fn entry(index: u64, tag: u64) -> Entry {
        let put = PutRequest {
            key: "a".into(),
            ..Default::default()
        };
        let raw = tagged(&put, tag);
        let len = u8::try_from(raw.len()).unwrap();
        Entry {
            index,
            term: 1,
            kind: EntryKind::Normal,
            data: [&[4 << 3 | 2, len], &raw[..]].concat().into(),
        }
    }

    fn put() -> Request {
        Request::Put(PutRequest::default())
    }

    fn put_at(revision: i64) -> ReplyMeaning {
        let prev = None;
        ReplyMeaning::Applied(Ok(Answer::Put { revision, prev }))
    }

    /// Returns a model with one tagged put, the tracker and the tag.
    fn one_put() -> (Model, ProposalTracker, u64) {
        let mut model = Model::new(1, 1);
        let mut tracker = ProposalTracker::default();
        let tag = tracker.begin_proposal(&model, put());
        let step = model.apply(&entry(1, tag)).unwrap().clone();
        tracker.check_committed(&model, &step).unwrap();
        (model, tracker, tag)
    }

    #[test]
    fn correct_reply_passes_and_wrong_reply_is_detected() {
        let (model, mut tracker, tag) = one_put();
        assert_eq!(tracker.check_reply(&model, tag, &put_at(2)), Ok(Some(1)));
        let wrong = tracker.check_reply(&model, tag, &put_at(3)).unwrap_err();
        assert_eq!(wrong.check, "answers are the model's");
        let refused = ReplyMeaning::Applied(Err(Refusal::LeaseNotFound));
        assert!(tracker.check_reply(&model, tag, &refused).is_err());
        let unknown = ReplyMeaning::Nothing("request timed out".into());
        assert_eq!(tracker.check_reply(&model, tag, &unknown), Ok(None));
    }

    #[test]
    fn reply_without_committed_entry_is_detected() {
        let (model, mut tracker, _) = one_put();
        let other = tracker.begin_proposal(&model, put());
        let wrong = tracker.check_reply(&model, other, &put_at(3)).unwrap_err();
        assert_eq!(wrong.check, "answers rest on committed entries");
    }

    #[test]
    fn rejected_proposal_must_never_be_applied() {
        let (mut model, mut tracker, tag) = one_put();
        let never = ReplyMeaning::Never("too many requests".into());
        assert!(tracker.check_reply(&model, tag, &never).is_err());
        let other = tracker.begin_proposal(&model, put());
        assert_eq!(tracker.check_reply(&model, other, &never), Ok(None));
        let step = model.apply(&entry(2, other)).unwrap().clone();
        let wrong = tracker.check_committed(&model, &step).unwrap_err();
        assert_eq!(wrong.check, "what is refused is not applied");
    }

    #[test]
    fn repeated_or_unrequested_entry_is_detected() {
        let (mut model, mut tracker, tag) = one_put();
        let step = model.apply(&entry(2, tag)).unwrap().clone();
        let wrong = tracker.check_committed(&model, &step).unwrap_err();
        assert_eq!(wrong.check, "applied once at most");
        tracker.may_duplicate = true;
        assert_eq!(tracker.check_committed(&model, &step), Ok(()));
        let step = model.apply(&entry(3, 99)).unwrap().clone();
        let wrong = tracker.check_committed(&model, &step).unwrap_err();
        assert_eq!(wrong.check, "only what was asked is applied");
    }

    /// A member that gets the first copy with a snapshot responds after the second one.
    #[test]
    fn reply_may_follow_second_copy_of_duplicated_proposal() {
        let (mut model, mut tracker, tag) = one_put();
        model.apply(&entry(2, tag)).unwrap();
        assert!(tracker.check_reply(&model, tag, &put_at(3)).is_err());
        tracker.may_duplicate = true;
        assert_eq!(tracker.check_reply(&model, tag, &put_at(3)), Ok(Some(2)));
        assert!(tracker.check_reply(&model, tag, &put_at(4)).is_err());
    }

    #[test]
    fn member_errors_are_mapped_to_reply_meanings() {
        let error = Error::Auth(quorate_auth::Error::AuthOldRevision);
        let old = ReplyMeaning::Applied(Err(Refusal::AuthOldRevision));
        assert_eq!(interpret_error(&error), Some(old));
        assert!(matches!(
            interpret_error(&Error::Timeout),
            Some(ReplyMeaning::Nothing(_))
        ));
        assert!(matches!(
            interpret_error(&Error::ProposalDropped),
            Some(ReplyMeaning::Never(_))
        ));
        assert_eq!(
            interpret_error(&Error::Mvcc(quorate_mvcc::Error::Poisoned)),
            None
        );
    }
}
