use std::sync::Arc;

use quorate_backend::Backend;
use quorate_disk::SimDisk;
use quorate_mvcc::{CompactionProgress, Options, Store, WatchHub, WatchOptions};
use quorate_proto::etcdserverpb as pb;

use super::*;
use crate::model::{Entry, EntryKind};

/// A real store and the model with the same entries, so that tests can falsify real responses.
struct Case {
    model: Model,
    store: Store,
    backend: Backend,
}

impl Case {
    fn new() -> Self {
        let disk = Arc::new(SimDisk::new(1));
        let backend = Backend::open(disk, "db".as_ref(), Default::default()).unwrap();
        let (store, _) = Store::restore(&backend, Options::default()).unwrap();
        let model = Model::new(1, 1);
        Self {
            model,
            store,
            backend,
        }
    }

    fn request(&mut self, request: &pb::InternalRaftRequest) {
        let index = self.model.index() + 1;
        let entry = Entry {
            index,
            term: 1,
            kind: EntryKind::Normal,
            data: request.encode_to_vec().into(),
        };
        self.model.apply(&entry).unwrap();
        let mut txn = self.backend.begin_apply(index, 1);
        let mut job = None;
        if let Some(put) = &request.put {
            self.store.put(&mut txn, put, |_| false).unwrap();
        }
        if let Some(delete) = &request.delete_range {
            self.store.delete_range(&mut txn, delete).unwrap();
        }
        if let Some(request) = &request.txn {
            self.store.txn(&mut txn, request, |_| false).unwrap();
        }
        if let Some(compact) = &request.compaction {
            job = Some(self.store.compact(&mut txn, compact.revision).unwrap());
        }
        txn.commit(0);
        self.store.publish();
        if let Some(mut job) = job {
            self.backend.freeze().unwrap().run().unwrap();
            assert!(matches!(job.run().unwrap(), CompactionProgress::Done(_)));
        }
    }

    fn put(&mut self, key: &'static str, value: &'static str) {
        let put = pb::PutRequest {
            key: key.into(),
            value: value.into(),
            ..Default::default()
        };
        self.request(&pb::InternalRaftRequest {
            put: Some(put),
            ..Default::default()
        });
    }

    fn compact(&mut self, revision: i64) {
        self.request(&pb::InternalRaftRequest {
            compaction: Some(pb::CompactionRequest {
                revision,
                physical: false,
            }),
            ..Default::default()
        });
    }

    fn delete_all(&mut self) {
        let delete = pb::DeleteRangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..Default::default()
        };
        self.request(&pb::InternalRaftRequest {
            delete_range: Some(delete),
            ..Default::default()
        });
    }

    /// Returns the responses to a watcher of all keys.
    fn responses(&self, request: &WatchCreate) -> Vec<WatchResponse> {
        let options = WatchOptions {
            fragment_bytes: 60,
            batch_revisions_max: 1,
            ..WatchOptions::default()
        };
        let mut hub = WatchHub::new(self.store.reader(), options);
        let stream = hub.open_stream(0);
        hub.create(stream, request.clone());
        while hub.advance().unwrap() {}
        hub.request_progress(stream);
        hub.take(stream, usize::MAX)
    }

    fn check_responses(
        &self,
        request: &WatchCreate,
        responses: &[WatchResponse],
    ) -> Result<ClientWatcher, Violation> {
        let mut watcher = ClientWatcher::new(request.clone());
        for response in responses {
            if response.watch_id == WatchResponse::NO_WATCH_ID && !response.created {
                let told = watcher.handle_progress(&self.model, response.revision);
                told.map_err(|why| Violation::new("watch promises", why))?;
            } else {
                watcher.handle_response(&self.model, response)?;
            }
        }
        Ok(watcher)
    }
}

fn watch_all(start_revision: i64) -> WatchCreate {
    WatchCreate {
        range_end: "\0".into(),
        start_revision,
        prev_kv: true,
        ..Default::default()
    }
}

/// Creates a store with puts of a and b. Revision 4 then deletes both, puts a and deletes it again.
fn deleted_twice() -> Case {
    let mut case = Case::new();
    case.put("a", "1");
    case.put("b", "1");
    let delete = |range_end: &'static str| {
        pb::request_op::Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: "a".into(),
            range_end: range_end.into(),
            ..Default::default()
        })
    };
    let put = pb::request_op::Request::RequestPut(pb::PutRequest {
        key: "a".into(),
        value: "2".into(),
        ..Default::default()
    });
    let ops = [delete("\0"), put, delete("")].map(|op| pb::RequestOp { request: Some(op) });
    case.request(&pb::InternalRaftRequest {
        txn: Some(pb::TxnRequest {
            success: ops.to_vec(),
            ..Default::default()
        }),
        ..Default::default()
    });
    case
}

/// Creates a store with puts of a, b and a, and then a deletion of both: revisions 2 to 5.
fn simple_history() -> Case {
    let mut case = Case::new();
    case.put("a", "1");
    case.put("b", "1");
    case.put("a", "2");
    case.delete_all();
    case
}

#[test]
fn correct_watch_responses_pass_and_are_complete() {
    let case = simple_history();
    for start in [0, 1, 2, 4, 5, 6] {
        let request = watch_all(start);
        let watched = case
            .check_responses(&request, &case.responses(&request))
            .unwrap();
        assert!(watched.is_complete(&case.model), "from {start}");
        assert_eq!(watched.next_revision(), 6);
    }
    let fragments = WatchCreate {
        fragment: true,
        ..watch_all(2)
    };
    let responses = case.responses(&fragments);
    assert!(responses.iter().any(|r| r.fragment));
    assert!(
        case.check_responses(&fragments, &responses)
            .unwrap()
            .is_complete(&case.model)
    );
}

#[test]
fn lost_repeated_and_swapped_watch_responses_are_detected() {
    let case = simple_history();
    let request = watch_all(2);
    let right = case.responses(&request);
    let events = |r: &WatchResponse| !r.events.is_empty();
    for (at, _) in right.iter().enumerate().filter(|(_, r)| events(r)) {
        let mut lost = right.clone();
        lost.remove(at);
        assert!(case.check_responses(&request, &lost).is_err(), "lost {at}");
        let mut twice = right.clone();
        twice.insert(at, right[at].clone());
        assert!(
            case.check_responses(&request, &twice).is_err(),
            "twice {at}"
        );
    }
    let mut swapped = right.clone();
    swapped.swap(1, 2);
    assert!(case.check_responses(&request, &swapped).is_err());
    let mut early = right.clone();
    early.swap(0, 1);
    assert!(case.check_responses(&request, &early).is_err());
}

#[test]
fn header_ahead_of_the_events_is_detected() {
    let case = simple_history();
    let request = watch_all(2);
    let mut responses = case.responses(&request);
    responses[1].revision += 1;
    assert!(case.check_responses(&request, &responses).is_err());
}

#[test]
fn split_revision_is_detected_unless_fragments_were_requested() {
    let case = simple_history();
    let request = WatchCreate {
        fragment: true,
        ..watch_all(2)
    };
    let mut responses = case.responses(&request);
    assert!(case.check_responses(&watch_all(2), &responses).is_err());
    for response in &mut responses {
        response.fragment = false;
    }
    assert!(case.check_responses(&request, &responses).is_err());
}

#[test]
fn wrong_progress_revision_is_detected() {
    let mut case = simple_history();
    let request = watch_all(0);
    let progress = |revision| WatchResponse {
        revision,
        ..Default::default()
    };
    let mut watcher = ClientWatcher::new(request.clone());
    watcher
        .handle_response(&case.model, &case.responses(&request)[0])
        .unwrap();
    watcher.handle_response(&case.model, &progress(5)).unwrap();
    case.put("c", "1");
    assert!(
        watcher
            .clone()
            .handle_response(&case.model, &progress(6))
            .is_err()
    );
    assert!(
        watcher
            .clone()
            .handle_response(&case.model, &progress(7))
            .is_err()
    );
    assert_eq!(
        watcher.handle_response(&case.model, &progress(5)),
        Ok(WatchResponseKind::Progress)
    );
    assert!(!watcher.is_complete(&case.model));
}

#[test]
fn events_that_differ_from_model_or_request_are_detected() {
    let case = simple_history();
    let request = watch_all(2);
    let other = {
        let mut other = Case::new();
        other.put("a", "1");
        other.put("b", "other");
        other.put("a", "2");
        other.delete_all();
        other.responses(&request)
    };
    assert!(case.check_responses(&request, &other).is_err());
    let without_prev = WatchCreate {
        prev_kv: false,
        ..request.clone()
    };
    assert!(
        case.check_responses(&request, &case.responses(&without_prev))
            .is_err()
    );
    assert!(
        case.check_responses(&without_prev, &case.responses(&request))
            .is_err()
    );
    let no_put = WatchCreate {
        no_put: true,
        ..request.clone()
    };
    assert!(
        case.check_responses(&no_put, &case.responses(&request))
            .is_err()
    );
    assert!(
        case.check_responses(&no_put, &case.responses(&no_put))
            .unwrap()
            .is_complete(&case.model)
    );
}

#[test]
fn only_member_with_damage_may_leave_out_previous_values() {
    let case = simple_history();
    let request = watch_all(2);
    let responses = case.responses(&WatchCreate {
        prev_kv: false,
        ..request.clone()
    });
    for may_meet_damage in [false, true] {
        let mut watcher = ClientWatcher::new(request.clone());
        watcher.set_may_meet_damage(may_meet_damage);
        let mut own = responses
            .iter()
            .filter(|r| r.watch_id != WatchResponse::NO_WATCH_ID);
        let is_accepted = own.all(|r| watcher.handle_response(&case.model, r).is_ok());
        assert_eq!(is_accepted, may_meet_damage);
        assert_eq!(watcher.is_complete(&case.model), may_meet_damage);
    }
}

#[test]
fn watcher_may_be_cancelled_only_by_real_compaction() {
    let mut case = simple_history();
    case.compact(4);
    let request = watch_all(3);
    let responses = case.responses(&request);
    assert!(responses.iter().any(|r| r.compact_revision == 4));
    let mut watcher = ClientWatcher::new(request);
    watcher.handle_response(&case.model, &responses[0]).unwrap();
    let told = watcher.handle_response(&case.model, &responses[1]);
    assert_eq!(told, Ok(WatchResponseKind::Compacted));

    let ended = |compact_revision| WatchResponse {
        canceled: true,
        compact_revision,
        ..Default::default()
    };
    let mut at_four = ClientWatcher::new(watch_all(4));
    at_four
        .handle_response(&case.model, &case.responses(&watch_all(4))[0])
        .unwrap();
    assert!(
        at_four
            .clone()
            .handle_response(&case.model, &ended(4))
            .is_err()
    );
    assert!(at_four.handle_response(&case.model, &ended(5)).is_err());
}

#[test]
fn resumed_watcher_continues_after_last_received_revision() {
    let case = simple_history();
    let request = watch_all(2);
    let mut watcher = ClientWatcher::new(request.clone());
    for response in &case.responses(&request)[..3] {
        watcher.handle_response(&case.model, response).unwrap();
    }
    let resumed = watcher.resume();
    assert_eq!(resumed.start_revision, 4);
    for response in case.responses(&resumed) {
        if !response.created && response.watch_id == WatchResponse::NO_WATCH_ID {
            continue;
        }
        watcher.handle_response(&case.model, &response).unwrap();
    }
    assert!(watcher.is_complete(&case.model));
    assert_eq!(watcher.resume().start_revision, 6);
    assert!(
        watcher
            .handle_response(&case.model, &case.responses(&request)[1])
            .is_err()
    );
}

#[test]
fn only_events_dropped_by_compaction_may_be_missing() {
    // Seed 1020072: the deletion of a that stays must not be confused with the earlier one that is removed.
    let mut case = deleted_twice();
    let events = |responses: &[WatchResponse]| -> usize {
        let revisions = responses.iter().filter(|r| r.revision == 4);
        revisions.map(|r| r.events.len()).sum()
    };
    for fragment in [false, true] {
        let request = WatchCreate {
            fragment,
            ..watch_all(4)
        };
        let mut case = deleted_twice();
        let whole = case.responses(&request);
        assert_eq!(events(&whole), 4);
        let watched = case.check_responses(&request, &whole).unwrap();
        assert!(watched.is_complete(&case.model));
        case.compact(4);
        // After a restart, the events come from the rows that the compaction has left.
        (case.store, _) = Store::restore(&case.backend, Options::default()).unwrap();
        let dropped = case.responses(&request);
        assert_eq!(events(&dropped), 2);
        for responses in [&whole, &dropped] {
            let watched = case.check_responses(&request, responses).unwrap();
            assert!(watched.is_complete(&case.model));
            assert_eq!(watched.next_revision(), 5);
        }
        // Without a compaction, no event may be missing.
        let fresh = deleted_twice();
        assert!(fresh.check_responses(&request, &dropped).is_err());
        // Events that the compaction keeps must not be missing either.
        for at in 0..dropped.len() {
            let mut lost = dropped.clone();
            let has_events = !lost.remove(at).events.is_empty();
            let heard = case.check_responses(&request, &lost);
            assert!(!has_events || heard.is_err(), "{at}");
        }
    }
    case.compact(4);
    for no_put in [false, true] {
        let request = WatchCreate {
            no_put,
            no_delete: !no_put,
            ..watch_all(4)
        };
        let watched = case
            .check_responses(&request, &case.responses(&request))
            .unwrap();
        assert!(watched.is_complete(&case.model));
    }
}
