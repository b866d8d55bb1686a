//! Compares the responses with the history, revision by revision.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

use super::evaluate::{TxnOutcome, evaluate, has_changes};
use super::leases::{check_lease_attachments, check_leases};
use super::real_time_order::{RealTimeOrder, check_real_time_order, check_serializable_reads};
use super::record::{Call, Hash, Op, ReadMode, Recording, Reply, Request, Txn, UNRECORDED_PREFIX};
use super::revision_history::RevisionHistory;
use super::state::{Change, State};
use super::watches::{check_watches, compactions};

/// Maximum number of violations that are kept. The others are only counted.
const KEPT_MAX: usize = 12;
/// Maximum length of a violation's text, in characters.
const TEXT_MAX: usize = 900;
/// Error message for a compacted revision.
const COMPACTED: &str = "required revision has been compacted";

/// Rule of the checker. The table in the documentation of the module explains each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// No revision is missing.
    Dense,
    /// All members show the same changes.
    Members,
    /// Acknowledged writes exist completely.
    Lost,
    /// Responses match the state at their revision.
    Answer,
    /// Nothing took effect twice or without a request.
    Duplicate,
    /// The order of the revisions agrees with real time.
    Order,
    /// Serializable reads of a member do not go back.
    Backwards,
    /// Watches are complete and in order.
    Watch,
    /// A watcher that resumes after the revision in a header misses no event.
    Header,
    /// A watcher that keeps up gets a response for each revision.
    Merged,
    /// Leases do not expire early.
    Lease,
    /// Only compacted revisions are rejected as compacted.
    Compacted,
    /// Hashes are equal.
    Hash,
}

/// Violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Violated rule.
    pub rule: Rule,
    /// Description of the violation.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.text)
    }
}

/// Result of a check.
#[derive(Debug, Clone, Default)]
pub struct Verdict {
    /// First violations. Empty if the history is valid.
    pub violations: Vec<Violation>,
    /// Total number of violations.
    pub violation_count: usize,
    /// Last revision of the history.
    pub revisions: i64,
    /// Number of checked requests of all kinds.
    pub calls: usize,
    /// Number of acknowledged writes.
    pub acknowledged: usize,
    /// Number of requests without a response that took effect.
    pub unanswered_done: usize,
    /// Number of requests without a response that had no effect or only read.
    pub unanswered_not_done: usize,
    /// Number of linearizable reads, and of writes that changed nothing.
    pub linearizable_reads: usize,
    /// Number of serializable reads.
    pub serializable_reads: usize,
    /// Number of watches, each from its creation to the end of a stream.
    pub watches: usize,
    /// Number of events in these watches.
    pub events: usize,
    /// Number of leases that ended and deleted keys.
    pub leases_ended: usize,
}

/// Position of a request in the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HistoryPosition {
    /// Unknown, or not in the history.
    Unknown,
    /// Write of this revision.
    Write(i64),
    /// Read after this revision and before the next.
    Read(i64),
    /// Serializable read of this revision.
    SerializableRead(i64),
}

/// List of violations.
#[derive(Debug, Default)]
pub(super) struct Violations {
    pub(super) kept: Vec<Violation>,
    count: usize,
}

impl Violations {
    pub(super) fn add(&mut self, rule: Rule, text: String) {
        self.count += 1;
        // At least one violation of each rule is kept.
        let is_new = self.kept.iter().all(|violation| violation.rule != rule);
        if self.kept.len() < KEPT_MAX || is_new {
            let text = text.chars().take(TEXT_MAX).collect();
            self.kept.push(Violation { rule, text });
        }
    }
}

/// Checks a recording.
#[must_use]
pub fn check(recording: &Recording) -> Verdict {
    let mut complaints = Violations::default();
    let history = RevisionHistory::new(&recording.watches, &mut complaints);
    let order = RealTimeOrder::of_recording(recording);
    let mut walk = HistoryWalk::new(recording, &history, &order, complaints);
    walk.place_answers();
    walk.walk();
    walk.check_compacted_errors();
    let HistoryWalk {
        positions,
        ended,
        violations: mut complaints,
        unanswered_done,
        ..
    } = walk;
    check_real_time_order(recording, &order, &positions, &mut complaints);
    check_serializable_reads(recording, &positions, &mut complaints);
    check_watches(
        &recording.calls,
        &recording.watches,
        &history,
        &mut complaints,
    );
    check_leases(recording, &order, &ended, &mut complaints);
    check_lease_attachments(
        recording,
        &ended,
        lease_attachments(&history),
        &mut complaints,
    );
    check_hashes(&recording.hashes, &mut complaints);
    let mut verdict = statistics(recording, &positions);
    verdict.revisions = history.last();
    verdict.leases_ended = ended.len();
    verdict.unanswered_done = unanswered_done;
    verdict.unanswered_not_done -= unanswered_done;
    verdict.acknowledged -= unanswered_done;
    verdict.violation_count = complaints.count;
    verdict.violations = complaints.kept;
    verdict
}

/// Returns revision and lease of all puts with a lease.
fn lease_attachments(history: &RevisionHistory) -> impl Iterator<Item = (i64, i64)> {
    history.revisions().flat_map(|revision| {
        let lease_of = move |change: &Change| match change {
            Change::Put(kv) if kv.lease != 0 => Some((revision, kv.lease)),
            _ => None,
        };
        history.changes(revision).filter_map(lease_of)
    })
}

struct HistoryWalk<'a> {
    recording: &'a Recording,
    revisions: &'a RevisionHistory,
    order: &'a RealTimeOrder,
    violations: Violations,
    positions: Vec<HistoryPosition>,
    /// Calls by the revision of their response.
    acknowledged: BTreeMap<i64, usize>,
    /// Calls that are compared with the state at each revision.
    reads: BTreeMap<i64, Vec<usize>>,
    /// Calls by the values that they put.
    writers_by_value: BTreeMap<Bytes, usize>,
    /// Calls without a response that contain a deletion and no put.
    unanswered_deletes: Vec<usize>,
    /// Leases that ended, with the revisions that deleted their keys.
    ended: Vec<(i64, i64)>,
    unanswered_done: usize,
}

impl<'a> HistoryWalk<'a> {
    fn new(
        recording: &'a Recording,
        history: &'a RevisionHistory,
        order: &'a RealTimeOrder,
        violations: Violations,
    ) -> HistoryWalk<'a> {
        HistoryWalk {
            recording,
            revisions: history,
            order,
            violations,
            positions: vec![HistoryPosition::Unknown; recording.calls.len()],
            acknowledged: BTreeMap::new(),
            reads: BTreeMap::new(),
            writers_by_value: BTreeMap::new(),
            unanswered_deletes: Vec::new(),
            ended: Vec::new(),
            unanswered_done: 0,
        }
    }

    /// Assigns each call to the revision in its response.
    fn place_answers(&mut self) {
        for (number, call) in self.recording.calls.iter().enumerate() {
            let Request::Keys(txn) = &call.request else {
                continue;
            };
            for value in put_values(txn) {
                if self
                    .writers_by_value
                    .insert(value.clone(), number)
                    .is_some()
                {
                    let text = format!("two requests put the value {value:?}: {call:?}");
                    self.violations.add(Rule::Duplicate, text);
                }
            }
            match &call.reply {
                Reply::Done(answer) if has_changes(&answer.results) => {
                    self.positions[number] = HistoryPosition::Write(answer.revision);
                    if let Some(other) = self.acknowledged.insert(answer.revision, number) {
                        let other = &self.recording.calls[other];
                        let text = format!("one revision for two writes: {call:?} and {other:?}");
                        self.violations.add(Rule::Duplicate, text);
                    }
                }
                Reply::Done(answer) => {
                    let is_local = only_reads(txn) && txn.reading == ReadMode::Serializable;
                    self.positions[number] = match is_local {
                        true => HistoryPosition::SerializableRead(answer.revision),
                        false => HistoryPosition::Read(answer.revision),
                    };
                    let at = if txn.at > 0 { txn.at } else { answer.revision };
                    self.reads.entry(at).or_default().push(number);
                }
                Reply::Unknown(_) if put_values(txn).next().is_none() && !only_reads(txn) => {
                    self.unanswered_deletes.push(number);
                }
                Reply::Unknown(_) | Reply::Refused(_) => {}
            }
        }
    }

    /// Compares the calls with the state at each revision, in order.
    fn walk(&mut self) {
        let mut state = State::default();
        self.check_reads(&state, 1);
        for revision in self.revisions.revisions() {
            self.check_writer(&state, revision);
            for change in self.revisions.changes(revision) {
                state.apply(change);
            }
            self.check_reads(&state, revision);
        }
        let last = self.revisions.last();
        for (revision, number) in std::mem::take(&mut self.acknowledged) {
            if revision > last || revision < 2 {
                let call = &self.recording.calls[number];
                let text =
                    format!("acknowledged at {revision}, and the history ends at {last}: {call:?}");
                self.violations.add(Rule::Lost, text);
            }
        }
        for (revision, numbers) in std::mem::take(&mut self.reads) {
            let call = &self.recording.calls[numbers[0]];
            let text = format!(
                "answered from revision {revision}, and the history ends at {last}: {call:?}"
            );
            self.violations.add(Rule::Answer, text);
        }
    }

    fn check_reads(&mut self, state: &State, revision: i64) {
        for number in self.reads.remove(&revision).unwrap_or_default() {
            let call = &self.recording.calls[number];
            let (Request::Keys(txn), Some(answer)) = (&call.request, call.reply.answer()) else {
                continue;
            };
            let given = evaluate(state, revision, txn);
            let is_right = given.changes.is_empty()
                && given.succeeded == answer.succeeded
                && given.results == answer.results
                && revision <= answer.revision;
            if !is_right {
                let text = format!("at revision {revision} it is {given:?}, not as in {call:?}");
                self.violations.add(Rule::Answer, text);
            }
        }
    }

    fn check_writer(&mut self, state: &State, revision: i64) {
        let owner = self.acknowledged.get(&revision).copied();
        let Some(number) = owner else {
            return self.find_writer(state, revision);
        };
        let call = &self.recording.calls[number];
        let (Request::Keys(txn), Some(answer)) = (&call.request, call.reply.answer()) else {
            return;
        };
        let given = evaluate(state, revision, txn);
        if !self.has_changes(revision, &given) {
            let found: Vec<_> = self.revisions.changes(revision).collect();
            let text =
                format!("revision {revision} is {found:?}, and was acknowledged for {call:?}");
            self.violations.add(Rule::Lost, text);
        } else if given.succeeded != answer.succeeded || given.results != answer.results {
            let text = format!("before revision {revision} it is {given:?}, not as in {call:?}");
            self.violations.add(Rule::Answer, text);
        }
    }

    fn has_changes(&self, revision: i64, given: &TxnOutcome) -> bool {
        self.revisions.changes(revision).eq(given.changes.iter())
    }

    /// Finds the writer of a revision that no response contains.
    fn find_writer(&mut self, state: &State, revision: i64) {
        let is_unrecorded =
            |change: &Change| change.key().starts_with(UNRECORDED_PREFIX.as_bytes());
        if self.recording.has_unrecorded_writes
            && self.revisions.changes(revision).all(is_unrecorded)
        {
            return;
        }
        if let Some(lease) = self.ended_lease(state, revision) {
            self.ended.push((lease, revision));
            return;
        }
        let put = self
            .revisions
            .changes(revision)
            .find_map(|change| match change {
                Change::Put(kv) => Some(&kv.value),
                Change::Delete(_) => None,
            });
        let found = match put {
            Some(value) => self.writer_of(value, revision),
            None => self.take_unanswered_delete(state, revision),
        };
        let Some(number) = found else {
            return;
        };
        let call = &self.recording.calls[number];
        let Request::Keys(txn) = &call.request else {
            return;
        };
        let given = evaluate(state, revision, txn);
        if !self.has_changes(revision, &given) {
            let text = format!(
                "revision {revision} is not the whole of what was asked, {given:?}: {call:?}"
            );
            self.violations.add(Rule::Lost, text);
        }
        self.positions[number] = HistoryPosition::Write(revision);
        self.unanswered_done += 1;
    }

    /// Returns the lease whose keys a revision deletes, if it deletes all of these keys and no others.
    fn ended_lease(&self, state: &State, revision: i64) -> Option<i64> {
        let mut changes = self.revisions.changes(revision).peekable();
        let lease = state.get(changes.peek()?.key())?.lease;
        let is_delete = |change: &&Change| matches!(change, Change::Delete(_));
        let mut deleted: Vec<&Bytes> = Vec::new();
        for change in changes {
            if !is_delete(&change) {
                return None;
            }
            deleted.push(change.key());
        }
        deleted.sort();
        (lease != 0 && state.of_lease(lease).eq(deleted)).then_some(lease)
    }

    /// Returns the call without a response that put a value. Reports a violation if no call can have done it.
    fn writer_of(&mut self, value: &Bytes, revision: i64) -> Option<usize> {
        let Some(number) = self.writers_by_value.get(value).copied() else {
            let text = format!("nobody asked for revision {revision}, which puts {value:?}");
            self.violations.add(Rule::Duplicate, text);
            return None;
        };
        let call = &self.recording.calls[number];
        let what = match (&call.reply, self.positions[number]) {
            (Reply::Unknown(_), HistoryPosition::Unknown) => return Some(number),
            (Reply::Unknown(_), _) => "was done twice",
            (Reply::Done(_), _) => "was acknowledged with another answer",
            (Reply::Refused(_), _) => "was refused",
        };
        let text = format!("revision {revision} is the doing of a call that {what}: {call:?}");
        self.violations.add(Rule::Duplicate, text);
        None
    }

    /// Takes a call without a response that deletes exactly these keys. It skips calls that began too late for the revision. If
    /// several calls match, any of them can be used: one that matches here also matches later.
    fn take_unanswered_delete(&mut self, state: &State, revision: i64) -> Option<usize> {
        let fits = |number: &usize| {
            let call = &self.recording.calls[*number];
            let Request::Keys(txn) = &call.request else {
                return false;
            };
            self.order.highest_before(call.begun_us) < revision
                && self.has_changes(revision, &evaluate(state, revision, txn))
        };
        let Some(place) = self.unanswered_deletes.iter().position(fits) else {
            let found: Vec<_> = self.revisions.changes(revision).collect();
            let text = format!("nobody asked for revision {revision}, which is {found:?}");
            self.violations.add(Rule::Duplicate, text);
            return None;
        };
        Some(self.unanswered_deletes.swap_remove(place))
    }

    /// Checks that reads are rejected as compacted only after a matching compaction was requested.
    fn check_compacted_errors(&mut self) {
        let compactions = compactions(&self.recording.calls);
        for call in &self.recording.calls {
            let (Request::Keys(txn), Reply::Refused(text)) = (&call.request, &call.reply) else {
                continue;
            };
            let asked =
                |(begun, revision): &(u64, i64)| *begun < call.ended_us && *revision > txn.at;
            if text.contains(COMPACTED) && !compactions.iter().any(asked) {
                self.violations
                    .add(Rule::Compacted, format!("nobody asked for that: {call:?}"));
            }
        }
    }
}

/// Returns all values that a transaction may put.
fn put_values(txn: &Txn) -> impl Iterator<Item = &Bytes> {
    txn.then
        .iter()
        .chain(&txn.otherwise)
        .filter_map(|op| match op {
            Op::Put { value, .. } => Some(value),
            _ => None,
        })
}

fn only_reads(txn: &Txn) -> bool {
    let mut ops = txn.then.iter().chain(&txn.otherwise);
    ops.all(|op| matches!(op, Op::Range(_)))
}

fn check_hashes(hashes: &[Hash], violations: &mut Violations) {
    let mut first: BTreeMap<(i64, i64), &Hash> = BTreeMap::new();
    for hash in hashes {
        let same = first.entry((hash.revision, hash.compacted)).or_insert(hash);
        if same.hash != hash.hash {
            violations.add(Rule::Hash, format!("{same:?} and {hash:?}"));
        }
    }
}

fn statistics(recording: &Recording, positions: &[HistoryPosition]) -> Verdict {
    let count =
        |is: fn(&HistoryPosition) -> bool| positions.iter().filter(|place| is(place)).count();
    let messages = recording.watches.iter().flat_map(|watch| &watch.messages);
    let is_unknown = |call: &&Call| matches!(call.reply, Reply::Unknown(_));
    Verdict {
        calls: recording.calls.len(),
        acknowledged: count(|place| matches!(place, HistoryPosition::Write(_))),
        unanswered_not_done: recording.calls.iter().filter(is_unknown).count(),
        linearizable_reads: count(|place| matches!(place, HistoryPosition::Read(_))),
        serializable_reads: count(|place| matches!(place, HistoryPosition::SerializableRead(_))),
        watches: recording.watches.len(),
        events: messages.map(|message| message.events.len()).sum(),
        ..Verdict::default()
    }
}
