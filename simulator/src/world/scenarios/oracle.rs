//! Checks of a scenario, in addition to those of the world.
use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorate_core::{ApplyResult, SubmitResult, Token};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::mvccpb::KeyValue;

use crate::check::check_agreement;
use crate::{Machine, World};

/// Condition that must hold if a request succeeds.
pub(super) enum Expected {
    /// All members store this put.
    Stored(pb::PutRequest),
    /// The member has at least this revision, the highest acknowledged one when the read began.
    Revision(i64),
}

/// Pending requests and acknowledged writes.
#[derive(Default)]
pub(super) struct Oracle {
    pending: BTreeMap<Token, Expected>,
    /// Acknowledged writes, by revision.
    acknowledged: BTreeMap<i64, pb::PutRequest>,
    pub(super) reads: u64,
}

impl Oracle {
    pub(super) fn expect(&mut self, token: Token, expected: Option<Expected>) {
        self.pending
            .extend(expected.map(|expected| (token, expected)));
    }

    /// Checks an answer of the member on machine `number`.
    pub(super) fn check_answer(
        &mut self,
        world: &World,
        number: u64,
        token: Token,
        outcome: &SubmitResult,
    ) {
        match (self.pending.remove(&token), outcome) {
            (Some(Expected::Stored(put)), SubmitResult::Applied(ApplyResult::Put(result))) => {
                let revision = result.revision;
                let before = self.acknowledged.insert(revision, put);
                assert_eq!(before, None, "revision {revision} was given to two writes");
            }
            (Some(Expected::Revision(revision)), SubmitResult::ReadReady) => {
                let current = world.reader(number).unwrap().current_revision();
                assert!(
                    current >= revision,
                    "stale read on m{number}: {current} < {revision}"
                );
                self.reads += 1;
            }
            _ => {}
        }
    }

    pub(super) fn write_count(&self) -> usize {
        self.acknowledged.len()
    }

    /// Returns the highest acknowledged revision.
    pub(super) fn newest_revision(&self) -> i64 {
        self.acknowledged.last_key_value().map_or(1, |(r, _)| *r)
    }

    /// Checks members that have all applied the same entries.
    pub(super) fn check_end(&self, world: &World) {
        let states = check_agreement(world).unwrap();
        assert!(
            states.values().all(|state| state.hash.is_some()),
            "{states:?}"
        );
        for member in world.machines().filter_map(Machine::member) {
            let stores = member.stores();
            let reader = stores.kv.reader();
            let first = reader.compact_revision().max(1) + 1;
            for (revision, put) in self.acknowledged.range(first..) {
                let request = pb::RangeRequest {
                    key: put.key.clone(),
                    revision: *revision,
                    ..Default::default()
                };
                let range = reader.range(&request).unwrap();
                let record = range.kvs.first().expect("an acknowledged key is there");
                let record = KeyValue::decode(record.clone()).unwrap();
                assert_eq!(
                    (record.mod_revision, &record.value),
                    (*revision, &put.value)
                );
            }
            assert_eq!(
                stores.backend.applied().index,
                member.status().applied(),
                "what is shown is what is there"
            );
        }
    }
}

/// Checks that the member on a machine, if it runs, has links to all other members and to nobody else.
pub(super) fn check_links(world: &World, number: u64) {
    let Some(running) = world.machine(number).and_then(|m| m.running.as_ref()) else {
        return;
    };
    let status = running.member.status();
    let mut others: BTreeSet<u64> = status.members().iter().map(|m| m.id).collect();
    others.remove(&status.member_id().0);
    let linked: BTreeSet<u64> = running.peers.keys().map(|id| id.0).collect();
    assert_eq!(linked, others, "links of m{number} at {}", world.now_ms());
}
