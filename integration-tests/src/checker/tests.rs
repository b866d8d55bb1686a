//! Valid and invalid histories for the checker.

use bytes::Bytes;

use super::*;

/// Builder for the recording of a member. Client 100 watches all keys.
struct HistoryBuilder {
    recording: Recording,
    clock_us: u64,
}

fn kv(key: &str, value: &str, created: i64, modified: i64, version: i64) -> Kv {
    Kv {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        created,
        modified,
        version,
        lease: 0,
    }
}

fn put(kv: Kv) -> Event {
    Event {
        is_put: true,
        kv,
        previous: None,
    }
}

fn delete(key: &str, revision: i64) -> Event {
    Event {
        is_put: false,
        kv: kv(key, "", 0, revision, 0),
        previous: None,
    }
}

fn done(revision: i64, results: Vec<OpResult>) -> Reply {
    Reply::Done(Answer {
        revision,
        succeeded: true,
        results,
        ttl: 0,
    })
}

fn range(key: &str, reading: ReadMode, at: i64) -> Request {
    Request::one(Op::Range(KeyRange::single(key.as_bytes())), reading, at)
}

fn delete_key(key: &str) -> Request {
    let op = Op::Delete {
        range: KeyRange::single(key.as_bytes()),
        previous: false,
    };
    Request::one(op, ReadMode::Linearizable, 0)
}

fn replace(key: &str, modified: i64, value: &str) -> Request {
    let Request::Keys(mut txn) = Request::put(key.as_bytes(), value.as_bytes(), 0) else {
        unreachable!("a put is a request of keys")
    };
    let condition = Comparison::Modified(
        Bytes::copy_from_slice(key.as_bytes()),
        Relation::Equal,
        modified,
    );
    txn.conditions.push(condition);
    Request::Keys(txn)
}

const US_PER_S: u64 = 1_000_000;

impl HistoryBuilder {
    fn new() -> HistoryBuilder {
        HistoryBuilder {
            recording: Recording::default(),
            clock_us: 0,
        }
    }

    /// Adds a call that begins after all others.
    fn call(&mut self, request: Request, reply: Reply) -> &mut Call {
        let begun_us = self.clock_us + 10;
        self.clock_us = begun_us + 10;
        self.recording.calls.push(Call {
            client: 1,
            member: 0,
            life: Some(1),
            begun_us,
            ended_us: self.clock_us,
            request,
            reply,
        });
        self.recording.calls.last_mut().unwrap()
    }

    fn put(&mut self, key: &str, value: &str, revision: i64) -> &mut Call {
        let request = Request::put(key.as_bytes(), value.as_bytes(), 0);
        self.call(request, done(revision, vec![OpResult::Put(None)]))
    }

    fn read(&mut self, key: &str, reading: ReadMode, revision: i64, kvs: Vec<Kv>) -> &mut Call {
        self.call(
            range(key, reading, 0),
            done(revision, vec![OpResult::Range(kvs)]),
        )
    }

    /// Adds a watch of all keys from the first revision on, at the end of the recording. It has one message per revision.
    fn watch(&mut self, events: Vec<Event>) -> &mut Watch {
        let at_us = self.clock_us + 1_000;
        let mut messages: Vec<Message> = vec![Message {
            at_us,
            revision: 1,
            is_created: true,
            ..Message::default()
        }];
        for event in events {
            let last = messages.last_mut().unwrap();
            let is_same = |m: &Message| {
                m.events
                    .last()
                    .is_some_and(|e| e.kv.modified == event.kv.modified)
            };
            if is_same(last) {
                last.events.push(event);
                continue;
            }
            messages.push(Message {
                at_us,
                revision: event.kv.modified,
                events: vec![event],
                ..Message::default()
            });
        }
        self.recording.watches.push(Watch {
            client: 100,
            member: self.recording.watches.len(),
            range: KeyRange::all(),
            from: 1,
            previous: false,
            may_lack_previous: false,
            messages,
        });
        self.recording.watches.last_mut().unwrap()
    }

    #[track_caller]
    fn assert_passes(&self) -> Verdict {
        let verdict = check(&self.recording);
        assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
        verdict
    }

    #[track_caller]
    fn assert_violates(&self, rule: Rule) {
        let violations = check(&self.recording).violations;
        assert!(violations.iter().any(|v| v.rule == rule), "{violations:#?}");
    }
}

/// Returns a history with two puts, a read between them, a conditional write that succeeds, one that fails, and a delete.
fn simple_history() -> (HistoryBuilder, Vec<Event>) {
    let mut history = HistoryBuilder::new();
    history.put("a", "1", 2);
    history.read("a", ReadMode::Linearizable, 2, vec![kv("a", "1", 2, 2, 1)]);
    history.put("b", "2", 3);
    history.call(replace("a", 2, "3"), done(4, vec![OpResult::Put(None)]));
    let failed = history.call(replace("a", 2, "4"), done(4, vec![]));
    if let Reply::Done(answer) = &mut failed.reply {
        answer.succeeded = false;
    }
    history.call(delete_key("b"), done(5, vec![OpResult::Delete(1, vec![])]));
    history.call(delete_key("b"), done(5, vec![OpResult::Delete(0, vec![])]));
    history.read("b", ReadMode::Serializable, 5, vec![]);
    let events = vec![
        put(kv("a", "1", 2, 2, 1)),
        put(kv("b", "2", 3, 3, 1)),
        put(kv("a", "3", 2, 4, 2)),
        delete("b", 5),
    ];
    (history, events)
}

#[test]
fn valid_history_passes() {
    let (mut history, events) = simple_history();
    history.watch(events.clone());
    history.watch(events);
    let verdict = history.assert_passes();
    assert_eq!((verdict.revisions, verdict.acknowledged), (5, 4));
    assert_eq!(
        (verdict.linearizable_reads, verdict.serializable_reads),
        (3, 1)
    );
    assert_eq!((verdict.watches, verdict.events), (2, 8));
}

#[test]
fn lost_write_is_detected() {
    let (mut history, events) = simple_history();
    history.put("c", "5", 6);
    history.watch(events);
    history.assert_violates(Rule::Lost);
}

#[test]
fn write_with_wrong_value_is_detected() {
    let (mut history, mut events) = simple_history();
    events[1] = put(kv("b", "another", 3, 3, 1));
    history.watch(events);
    history.assert_violates(Rule::Lost);
}

#[test]
fn partially_applied_transaction_is_detected() {
    let two = |values: [&str; 2]| {
        let op = |(key, value): (&str, &str)| Op::Put {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            lease: 0,
            previous: false,
        };
        Request::Keys(Txn {
            conditions: vec![],
            then: ["x", "y"].into_iter().zip(values).map(op).collect(),
            otherwise: vec![],
            reading: ReadMode::Linearizable,
            at: 0,
        })
    };
    for reply in [
        done(2, vec![OpResult::Put(None), OpResult::Put(None)]),
        Reply::Unknown("no answer".to_owned()),
    ] {
        let mut story = HistoryBuilder::new();
        story.call(two(["1", "2"]), reply.clone());
        story.watch(vec![put(kv("x", "1", 2, 2, 1))]);
        story.assert_violates(Rule::Lost);
        let mut story = HistoryBuilder::new();
        story.call(two(["1", "2"]), reply);
        story.watch(vec![put(kv("x", "1", 2, 2, 1)), put(kv("y", "2", 2, 2, 1))]);
        story.assert_passes();
    }
}

#[test]
fn wrong_linearizable_read_response_is_detected() {
    let (mut history, events) = simple_history();
    history.read("a", ReadMode::Linearizable, 5, vec![kv("a", "1", 2, 2, 1)]);
    history.watch(events);
    history.assert_violates(Rule::Answer);
}

#[test]
fn serializable_read_of_state_that_never_existed_is_detected() {
    for (revision, kvs) in [
        (5, vec![kv("a", "never", 2, 4, 2)]),
        (5, vec![]),
        (9, vec![kv("a", "3", 2, 4, 2)]),
    ] {
        let (mut history, events) = simple_history();
        history.read("a", ReadMode::Serializable, revision, kvs);
        history.watch(events);
        history.assert_violates(Rule::Answer);
    }
}

#[test]
fn read_at_revision_must_match_state_of_that_revision() {
    let at = |at: i64, kvs: Vec<Kv>| {
        let (mut history, events) = simple_history();
        let reply = done(5, vec![OpResult::Range(kvs)]);
        history.call(range("a", ReadMode::Serializable, at), reply);
        history.watch(events);
        history
    };
    at(3, vec![kv("a", "1", 2, 2, 1)]).assert_passes();
    at(4, vec![kv("a", "1", 2, 2, 1)]).assert_violates(Rule::Answer);
    at(6, vec![kv("a", "3", 2, 4, 2)]).assert_violates(Rule::Answer);
}

#[test]
fn stale_linearizable_read_is_detected() {
    let (mut history, events) = simple_history();
    history.read("a", ReadMode::Linearizable, 3, vec![kv("a", "1", 2, 2, 1)]);
    history.watch(events);
    history.assert_violates(Rule::Order);
}

#[test]
fn linearizable_read_may_miss_concurrent_write_unless_already_seen() {
    let mut history = HistoryBuilder::new();
    history.put("a", "1", 2);
    let write = history.put("a", "2", 3);
    write.ended_us += 1_000;
    history.read("a", ReadMode::Linearizable, 2, vec![kv("a", "1", 2, 2, 1)]);
    history.watch(vec![put(kv("a", "1", 2, 2, 1)), put(kv("a", "2", 2, 3, 2))]);
    history.assert_passes();
    // Another client has seen the new value before.
    let seen = history.read("a", ReadMode::Linearizable, 3, vec![kv("a", "2", 2, 3, 2)]);
    seen.begun_us = 1;
    seen.ended_us = 45;
    history.assert_violates(Rule::Order);
}

#[test]
fn linearizable_read_older_than_received_watch_event_is_detected() {
    let mut history = HistoryBuilder::new();
    history.put("a", "1", 2);
    history.put("a", "2", 3).ended_us += 1_000_000;
    history.watch(vec![put(kv("a", "1", 2, 2, 1)), put(kv("a", "2", 2, 3, 2))]);
    history.clock_us += 5_000;
    history.read("a", ReadMode::Linearizable, 2, vec![kv("a", "1", 2, 2, 1)]);
    history.assert_violates(Rule::Order);
}

#[test]
fn later_write_with_lower_revision_is_detected() {
    let mut history = HistoryBuilder::new();
    history.put("a", "1", 3);
    history.put("b", "2", 2);
    history.watch(vec![put(kv("b", "2", 2, 2, 1)), put(kv("a", "1", 3, 3, 1))]);
    history.assert_violates(Rule::Order);
}

#[test]
fn write_applied_before_its_request_is_detected() {
    let mut history = HistoryBuilder::new();
    history.put("a", "1", 3);
    let request = Request::put(b"b", b"2", 0);
    history.call(request, Reply::Unknown("no answer".to_owned()));
    history.watch(vec![put(kv("b", "2", 2, 2, 1)), put(kv("a", "1", 3, 3, 1))]);
    history.assert_violates(Rule::Order);
}

#[test]
fn two_writes_with_same_revision_are_detected() {
    let (mut history, events) = simple_history();
    history.put("a", "another", 4);
    history.watch(events);
    history.assert_violates(Rule::Duplicate);
}

#[test]
fn txn_that_succeeds_with_false_condition_is_detected() {
    let (mut history, mut events) = simple_history();
    history.call(replace("a", 2, "5"), done(6, vec![OpResult::Put(None)]));
    events.push(put(kv("a", "5", 2, 6, 3)));
    history.watch(events);
    history.assert_violates(Rule::Lost);
}

#[test]
fn txn_that_fails_with_true_condition_is_detected() {
    let (mut history, events) = simple_history();
    let failed = history.call(replace("a", 4, "5"), done(5, vec![]));
    if let Reply::Done(answer) = &mut failed.reply {
        answer.succeeded = false;
    }
    history.watch(events);
    history.assert_violates(Rule::Answer);
}

#[test]
fn unanswered_write_may_be_applied_at_most_once() {
    let unknown = || Reply::Unknown("no answer".to_owned());
    let mut history = HistoryBuilder::new();
    history.put("a", "1", 2);
    history.call(Request::put(b"a", b"2", 0), unknown());
    history.call(delete_key("a"), unknown());
    history.call(Request::put(b"a", b"3", 0), unknown());
    history.watch(vec![
        put(kv("a", "1", 2, 2, 1)),
        put(kv("a", "2", 2, 3, 2)),
        delete("a", 4),
    ]);
    let verdict = history.assert_passes();
    assert_eq!(
        (verdict.unanswered_done, verdict.unanswered_not_done),
        (2, 1)
    );
    assert_eq!(verdict.acknowledged, 1);
    history.recording.watches.clear();
    let twice = vec![
        put(kv("a", "1", 2, 2, 1)),
        put(kv("a", "2", 2, 3, 2)),
        put(kv("a", "2", 2, 4, 3)),
    ];
    history.watch(twice);
    history.assert_violates(Rule::Duplicate);
}

#[test]
fn change_without_request_is_detected() {
    let (mut story, mut events) = simple_history();
    events.push(put(kv("z", "9", 6, 6, 1)));
    story.watch(events);
    story.assert_violates(Rule::Duplicate);
    let (mut story, mut events) = simple_history();
    events.push(delete("a", 6));
    story.watch(events);
    story.assert_violates(Rule::Duplicate);
}

#[test]
fn rejected_write_that_was_applied_is_detected() {
    let (mut history, mut events) = simple_history();
    let request = Request::put(b"z", b"9", 0);
    history.call(request, Reply::Refused("no".to_owned()));
    events.push(put(kv("z", "9", 6, 6, 1)));
    history.watch(events);
    history.assert_violates(Rule::Duplicate);
}

#[test]
fn missing_revision_is_detected() {
    let mut history = HistoryBuilder::new();
    history.put("a", "1", 2);
    history.put("b", "2", 4);
    history.watch(vec![put(kv("a", "1", 2, 2, 1)), put(kv("b", "2", 4, 4, 1))]);
    history.assert_violates(Rule::Dense);
}

#[test]
fn different_histories_on_two_members_are_detected() {
    let (mut history, mut events) = simple_history();
    history.watch(events.clone());
    events[2] = put(kv("a", "3", 2, 4, 3));
    history.watch(events);
    history.assert_violates(Rule::Members);
}

#[test]
fn serializable_reads_go_back_only_across_members_or_restarts() {
    let old = vec![kv("a", "1", 2, 2, 1)];
    let (mut history, events) = simple_history();
    history.read("a", ReadMode::Serializable, 3, old.clone());
    history.watch(events);
    history.assert_violates(Rule::Backwards);
    // Reads of another member, or after a restart of this one, may go back.
    let read = history.recording.calls.last_mut().unwrap();
    read.member = 1;
    history.assert_passes();
    history.recording.calls.last_mut().unwrap().member = 0;
    history.recording.calls.last_mut().unwrap().life = Some(2);
    history.assert_passes();
}

#[test]
fn missing_repeated_or_reordered_watch_events_are_detected() {
    let twisted: [fn(&mut Vec<Message>); 6] = [
        |messages| drop(messages.remove(2)),
        |messages| messages.push(messages[4].clone()),
        |messages| messages.insert(2, messages[1].clone()),
        |messages| messages.swap(1, 2),
        // The progress notification comes before an event.
        |messages| {
            let mut early = messages[4].clone();
            early.events.clear();
            messages.insert(2, early);
        },
        |messages| messages[3].events[0].kv.version += 1,
    ];
    for twist in twisted {
        let (mut history, events) = simple_history();
        history.watch(events.clone());
        history.watch(events);
        history.assert_passes();
        twist(&mut history.recording.watches[1].messages);
        history.assert_violates(Rule::Watch);
    }
}

#[test]
fn watch_events_must_match_watch_request() {
    let watch = |from: i64, key: &str, events: Vec<Event>| {
        let (mut story, history) = simple_history();
        story.watch(history);
        let watch = story.watch(events);
        watch.range = KeyRange::single(key.as_bytes());
        watch.from = from;
        watch.previous = true;
        story
    };
    let mut replaced = put(kv("a", "3", 2, 4, 2));
    watch(3, "a", vec![replaced.clone()]).assert_violates(Rule::Watch);
    replaced.previous = Some(kv("a", "1", 2, 2, 1));
    watch(3, "a", vec![replaced.clone()]).assert_passes();
    // A watch does not show a previous pair that has been compacted.
    let mut unknown = replaced.clone();
    unknown.previous = None;
    let mut story = watch(3, "a", vec![unknown]);
    story.call(Request::Compact(4), done(5, vec![])).begun_us = 0;
    story.assert_passes();
    watch(3, "b", vec![replaced.clone()]).assert_violates(Rule::Watch);
    watch(2, "a", vec![replaced]).assert_violates(Rule::Watch);
}

#[test]
fn damaged_member_may_leave_out_a_previous_pair_but_not_change_it() {
    let story = |previous: Option<Kv>| {
        let (mut story, history) = simple_history();
        story.watch(history);
        let event = put(kv("a", "3", 2, 4, 2));
        let watch = story.watch(vec![Event { previous, ..event }]);
        watch.range = KeyRange::single(b"a");
        watch.from = 3;
        watch.previous = true;
        watch.may_lack_previous = true;
        story
    };
    story(None).assert_passes();
    story(Some(kv("a", "0", 2, 2, 1))).assert_violates(Rule::Watch);
}

#[test]
fn watch_that_is_cancelled_without_a_compaction_is_detected() {
    let (mut story, history) = simple_history();
    story.watch(history).messages.push(Message {
        refusal: Some("no reason".to_owned()),
        ..Message::default()
    });
    story.assert_violates(Rule::Watch);
}

#[test]
fn revision_split_across_watch_responses_is_detected() {
    let mut history = HistoryBuilder::new();
    let op = |key: &'static str, value: &'static str| Op::Put {
        key: key.into(),
        value: value.into(),
        lease: 0,
        previous: false,
    };
    let txn = Txn {
        conditions: vec![],
        then: vec![op("x", "1"), op("y", "2")],
        otherwise: vec![],
        reading: ReadMode::Linearizable,
        at: 0,
    };
    let results = vec![OpResult::Put(None), OpResult::Put(None)];
    history.call(Request::Keys(txn), done(2, results));
    let events = vec![put(kv("x", "1", 2, 2, 1)), put(kv("y", "2", 2, 2, 1))];
    history.watch(events.clone());
    history.watch(events);
    history.assert_passes();
    let messages = &mut history.recording.watches[1].messages;
    let mut second = messages[1].clone();
    second.events.remove(0);
    messages[1].events.pop();
    messages.push(second);
    history.assert_violates(Rule::Watch);
}

#[test]
fn compacted_error_without_compaction_is_detected() {
    let refused =
        || Reply::Refused("etcdserver: mvcc: required revision has been compacted".to_owned());
    let (mut story, events) = simple_history();
    story.call(range("a", ReadMode::Linearizable, 3), refused());
    story.watch(events.clone());
    story.assert_violates(Rule::Compacted);
    let (mut story, _) = simple_history();
    story.call(Request::Compact(4), done(5, vec![]));
    story.call(range("a", ReadMode::Linearizable, 3), refused());
    story.watch(events.clone());
    story.assert_passes();
    // A compaction may cancel a watch that still needs older revisions, but no other one.
    let cancel = Message {
        at_us: story.clock_us + 2_000,
        compacted: 4,
        ..Message::default()
    };
    let watch = story.watch(Vec::new());
    watch.messages.push(cancel.clone());
    story.assert_passes();
    // An empty store is at revision 1. A watch from there on is behind a compaction at 2.
    story.call(Request::Compact(2), done(5, vec![]));
    let mut first = cancel.clone();
    first.at_us = story.clock_us + 2_000;
    first.compacted = 2;
    let watch = story.watch(Vec::new());
    watch.from = 1;
    watch.messages.push(first);
    story.assert_passes();
    story.watch(events).messages.push(cancel);
    story.assert_violates(Rule::Watch);
}

/// Returns a history with a two-second lease and its key. The lease is renewed after one second and ends at `ended_us`.
fn lease_history(ended_us: u64) -> HistoryBuilder {
    let mut history = HistoryBuilder::new();
    let granted = |ttl: i64| {
        Reply::Done(Answer {
            revision: 1,
            ttl,
            ..Answer::default()
        })
    };
    history.call(Request::Grant { lease: 7, ttl: 2 }, granted(2));
    history.call(
        Request::put(b"l", b"1", 7),
        done(2, vec![OpResult::Put(None)]),
    );
    history.clock_us = US_PER_S;
    history.call(Request::Renew(7), granted(2));
    history.clock_us = ended_us;
    let mut tied = put(kv("l", "1", 2, 2, 1));
    tied.kv.lease = 7;
    history.watch(vec![tied, delete("l", 3)]);
    history
}

#[test]
fn lease_expiry_before_renewed_ttl_is_detected() {
    assert_eq!(
        lease_history(3 * US_PER_S + 100)
            .assert_passes()
            .leases_ended,
        1
    );
    lease_history(3 * US_PER_S - 10_000).assert_violates(Rule::Lease);
    // A client may revoke the lease at any time.
    let mut history = lease_history(2 * US_PER_S);
    history.clock_us = 2 * US_PER_S - 100;
    history.call(Request::Revoke(7), Reply::Unknown("no answer".to_owned()));
    history.assert_passes();
}

#[test]
fn lease_reported_missing_before_expiry_is_detected() {
    for (request, reply) in [
        (Request::Renew(7), done(3, vec![])),
        (
            Request::put(b"l", b"2", 7),
            Reply::Refused("etcdserver: requested lease not found".to_owned()),
        ),
    ] {
        let mut history = lease_history(3 * US_PER_S + 100);
        history.call(request.clone(), reply.clone());
        history.assert_passes();
        history.recording.calls.last_mut().unwrap().begun_us = 2 * US_PER_S;
        history.recording.calls.last_mut().unwrap().ended_us = 2 * US_PER_S + 10;
        history.assert_violates(Rule::Lease);
    }
}

#[test]
fn key_with_expired_or_unknown_lease_is_detected() {
    for lease in [7, 8] {
        let mut history = lease_history(3 * US_PER_S + 100);
        history.clock_us = 4 * US_PER_S;
        let request = Request::put(b"m", b"3", lease);
        history.call(request, done(4, vec![OpResult::Put(None)]));
        let mut tied = put(kv("m", "3", 4, 4, 1));
        tied.kv.lease = lease;
        let messages = &mut history.recording.watches[0].messages;
        messages.push(Message {
            at_us: 5 * US_PER_S,
            revision: 4,
            events: vec![tied],
            ..Message::default()
        });
        history.assert_violates(Rule::Lease);
    }
}

#[test]
fn hash_mismatch_between_members_is_detected() {
    let (mut history, events) = simple_history();
    history.watch(events);
    let hash = |member: &str, compacted: i64, hash: u32| Hash {
        member: member.to_owned(),
        revision: 5,
        compacted,
        hash,
    };
    history.recording.hashes = vec![hash("m0", -1, 1), hash("m1", -1, 1), hash("m2", 3, 2)];
    history.assert_passes();
    history.recording.hashes.push(hash("m3", 3, 1));
    history.assert_violates(Rule::Hash);
}

#[test]
fn corruptions_of_simple_history_are_detected() {
    let (mut history, events) = simple_history();
    history.read("a", ReadMode::Linearizable, 5, vec![kv("a", "3", 2, 4, 2)]);
    history.read("a", ReadMode::Serializable, 5, vec![kv("a", "3", 2, 4, 2)]);
    history.watch(events.clone());
    history.watch(events);
    let hash = Hash {
        member: "m".to_owned(),
        revision: 5,
        compacted: -1,
        hash: 1,
    };
    history.recording.hashes = vec![hash.clone(), hash];
    history.assert_passes();
    for lie in Corruption::ALL
        .into_iter()
        .filter(|lie| *lie != Corruption::EarlyEnd)
    {
        let mut recording = history.recording.clone();
        assert!(lie.apply(&mut recording), "{lie:?}");
        assert!(!check(&recording).violations.is_empty(), "{lie:?}");
    }
}

#[test]
fn history_of_100_000_writes_passes() {
    let mut history = HistoryBuilder::new();
    let mut events = Vec::new();
    for step in 0..100_000_i64 {
        let key = format!("k{}", step % 100);
        let value = format!("v{step}");
        let round = step / 100;
        history.put(&key, &value, step + 2);
        events.push(put(kv(&key, &value, step % 100 + 2, step + 2, round + 1)));
        if step % 3 == 0 {
            let shown = events.last().unwrap().kv.clone();
            history.read(&key, ReadMode::Linearizable, step + 2, vec![shown]);
        }
    }
    history.watch(events.clone());
    history.watch(events);
    assert_eq!(history.assert_passes().acknowledged, 100_000);
}
