use bytes::Bytes;
use prost::Message as _;
use quorate_proto::etcdserverpb as pb;

use super::*;
use crate::model::{Entry, EntryKind, tagged};

const ELECTION_MS: u64 = 1_000;

struct Case {
    model: Model,
    times: LeaseTimes,
    term: u64,
}

impl Case {
    fn new() -> Self {
        Self {
            model: Model::new(1, 1),
            times: LeaseTimes::new(ELECTION_MS),
            term: 1,
        }
    }

    /// Commits a request that `machine` proposed, at these clock readings.
    fn commit(
        &mut self,
        clocks: &[(u64, u64)],
        machine: u64,
        set: impl FnOnce(&mut InternalRaftRequest),
    ) -> Result<(), Violation> {
        let mut request = InternalRaftRequest {
            header: Some(pb::RequestHeader {
                id: machine << 48 | 1,
                ..Default::default()
            }),
            ..Default::default()
        };
        set(&mut request);
        self.entry(clocks, machine, request.encode_to_vec().into())
    }

    fn entry(&mut self, clocks: &[(u64, u64)], machine: u64, data: Bytes) -> Result<(), Violation> {
        let entry = Entry {
            index: self.model.index() + 1,
            term: self.term,
            kind: EntryKind::Normal,
            data,
        };
        self.entry_at(entry.index - 1, clocks, machine, &entry)
    }

    fn entry_at(
        &mut self,
        known: u64,
        clocks: &[(u64, u64)],
        machine: u64,
        entry: &Entry,
    ) -> Result<(), Violation> {
        let step = self.model.apply(entry).unwrap().clone();
        let clocks: ClockReadings = clocks.iter().copied().collect();
        let own_ms = clocks.get(&machine).copied().unwrap_or(0);
        let origin = Origin {
            machine,
            applied: known,
            at_ms: own_ms,
            own_ms,
        };
        self.times
            .check_committed(&step, &clocks, Some(machine), &origin)
    }

    fn grant(&mut self, clocks: &[(u64, u64)], ttl: i64) {
        let grant = pb::LeaseGrantRequest { id: 7, ttl };
        self.commit(clocks, 1, |r| r.lease_grant = Some(grant))
            .unwrap();
    }

    fn expire(&mut self, clocks: &[(u64, u64)], machine: u64) -> Result<(), Violation> {
        let revoke = pb::LeaseRevokeRequest { id: 7 };
        self.commit(clocks, machine, |r| r.lease_revoke = Some(revoke))
    }

    fn renew(&mut self, since: &[(u64, u64)], ttl_s: i64) -> Result<(), Violation> {
        let since: ClockReadings = since.iter().copied().collect();
        let applied_index = self.model.index();
        let now_ms = since[&1];
        self.times
            .check_renewal(&self.model, 7, ttl_s, &since, applied_index, now_ms)
    }
}

#[test]
fn lease_expiry_is_checked_by_clock_of_revoking_member() {
    let mut case = Case::new();
    case.grant(&[(1, 100), (2, 9_000)], 5);
    assert_eq!(case.expire(&[(1, 5_100), (2, 9_001)], 1), Ok(()));
    case.grant(&[(1, 100), (2, 9_000)], 5);
    let early = case.expire(&[(1, 5_100), (2, 12_000)], 2).unwrap_err();
    assert_eq!(early.check, "leases last as long as granted");
}

#[test]
fn revocation_is_checked_against_lease_that_proposer_had_applied() {
    // Seeds 1000176 and 1000313: a client revokes a lease and grants its id again while the leader's revocation waits for a
    // majority.
    let mut case = Case::new();
    case.grant(&[(1, 0)], 5);
    let raw = tagged(&pb::LeaseRevokeRequest { id: 7 }, 3);
    let len = u8::try_from(raw.len()).unwrap();
    let data = [&[9 << 3 | 2, len], &raw[..]].concat();
    case.entry(&[(1, 5_000)], 1, data.into()).unwrap();
    case.grant(&[(1, 5_001)], 5);
    let revoke = InternalRaftRequest {
        header: Some(pb::RequestHeader {
            id: 1 << 48 | 1,
            ..Default::default()
        }),
        lease_revoke: Some(pb::LeaseRevokeRequest { id: 7 }),
        ..Default::default()
    };
    let entry = Entry {
        index: case.model.index() + 1,
        term: 1,
        kind: EntryKind::Normal,
        data: revoke.encode_to_vec().into(),
    };
    let ends = |known, ms| {
        let mut case = case.clone_times();
        case.entry_at(known, &[(1, ms)], 1, &entry)
    };
    assert_eq!(ends(1, 5_002), Ok(()));
    assert!(ends(1, 2_000).is_err());
    assert!(ends(3, 5_002).is_err());
    assert!(ends(0, 5_002).is_err());
}

#[test]
fn renewal_restarts_lease_ttl() {
    let mut case = Case::new();
    case.grant(&[(1, 0)], 5);
    case.renew(&[(1, 4_000)], 5).unwrap();
    assert!(case.clone_times().expire(&[(1, 6_000)], 1).is_err());
    assert_eq!(case.expire(&[(1, 9_000)], 1), Ok(()));
    assert!(case.renew(&[(1, 9_500)], 5).is_err());
}

#[test]
fn renewal_with_wrong_ttl_is_detected() {
    let mut case = Case::new();
    case.grant(&[(1, 0)], 5);
    assert!(case.renew(&[(1, 1)], 6).is_err());
}

#[test]
fn client_may_revoke_lease_at_any_time() {
    let mut case = Case::new();
    case.grant(&[(1, 0)], 5);
    let raw = tagged(&pb::LeaseRevokeRequest { id: 7 }, 3);
    let len = u8::try_from(raw.len()).unwrap();
    let data = [&[9 << 3 | 2, len], &raw[..]].concat();
    assert_eq!(case.entry(&[(1, 1)], 1, data.into()), Ok(()));
}

fn checkpoint(remaining_ttl: i64) -> impl FnOnce(&mut InternalRaftRequest) {
    move |r| {
        r.lease_checkpoint = Some(pb::LeaseCheckpointRequest {
            checkpoints: vec![pb::LeaseCheckpoint {
                id: 7,
                remaining_ttl,
            }],
        });
    }
}

#[test]
fn only_leader_of_later_term_may_expire_lease_by_checkpoint() {
    let mut case = Case::new();
    case.grant(&[(1, 0), (2, 0)], 9);
    // The clock of machine 2 is six seconds slow.
    case.commit(&[(1, 7_000), (2, 1_000)], 1, checkpoint(2))
        .unwrap();
    let ends = |term, machine, ms| {
        let mut case = case.clone_times();
        case.term = term;
        case.expire(&[(1, ms + 6_000), (2, ms)], machine)
    };
    assert!(ends(1, 1, 2_000).is_err());
    assert!(ends(1, 2, 3_000).is_err());
    assert!(ends(2, 2, 2_000).is_err());
    assert_eq!(ends(2, 2, 3_000), Ok(()));
    assert_eq!(ends(2, 1, 3_000), Ok(()));
}

#[test]
fn leader_uses_checkpoint_from_before_its_term_not_its_own() {
    // Seeds 1021244 and 1022122: the leader's own checkpoints must not replace the one from before its promotion.
    let mut case = Case::new();
    case.grant(&[(1, 0), (2, 0)], 9);
    case.commit(&[(1, 1_000), (2, 7_000)], 2, checkpoint(2))
        .unwrap();
    case.term = 2;
    case.commit(&[(1, 2_900)], 1, checkpoint(1)).unwrap();
    let mut next = case.clone_times();
    assert_eq!(case.clone_times().expire(&[(1, 3_000)], 1), Ok(()));
    case.commit(&[(1, 2_950)], 1, checkpoint(0)).unwrap();
    assert_eq!(case.clone_times().expire(&[(1, 3_000)], 1), Ok(()));
    // The next leader uses the last checkpoint, or none if that one was withdrawn.
    next.term = 3;
    assert!(next.clone_times().expire(&[(1, 3_000)], 1).is_err());
    assert_eq!(next.expire(&[(1, 3_900)], 1), Ok(()));
    case.term = 3;
    assert!(case.clone_times().expire(&[(1, 3_900)], 1).is_err());
    // A renewal ends the effect of earlier checkpoints.
    case.term = 2;
    case.renew(&[(1, 2_950)], 9).unwrap();
    assert!(case.expire(&[(1, 3_900)], 1).is_err());
}

#[test]
fn checkpoint_with_wrong_remaining_ttl_is_detected() {
    let mut case = Case::new();
    case.grant(&[(1, 0)], 9);
    let says = |case: &Case, ms, left_s| {
        let mut case = case.clone_times();
        case.commit(&[(1, ms)], 1, checkpoint(left_s))
    };
    assert_eq!(says(&case, 1_000, 8), Ok(()));
    let short = says(&case, 1_000, 7).unwrap_err();
    assert_eq!(short.check, "checkpoints leave what is left");
    // An election timeout may be added, and the value is in whole seconds.
    assert_eq!(says(&case, 1_000, 11), Ok(()));
    let long = says(&case, 1_000, 14).unwrap_err();
    assert_eq!(long.check, "checkpoints leave what is left");
    // A checkpoint of 0 withdraws an earlier one.
    assert_eq!(says(&case, 1_000, 0), Ok(()));
    // A checkpoint that may overlap with a renewal may still use the time from before it.
    case.renew(&[(1, 5_000)], 9).unwrap();
    assert_eq!(says(&case, 5_000, 4), Ok(()));
    assert!(says(&case, 5_001, 4).is_err());
    assert_eq!(says(&case, 5_001, 9), Ok(()));
}

#[test]
fn expiry_spread_depends_on_peak_lease_count_and_rate() {
    let mut case = Case::new();
    case.grant(&[(1, 0)], 9);
    assert_eq!(case.times.expiry_spread_s(), 0);
    for (leases, rate, spread_s) in [(1, 3, 2), (7, 3, 4), (7, 7, 2), (1_000, 3, 60)] {
        let mut times = case.clone_times().times.with_expiry_rate(Some(rate));
        times.leases_peak = leases;
        assert_eq!(times.expiry_spread_s(), spread_s);
    }
    assert_eq!(case.times.leases_peak, 1);
}

#[test]
fn checkpoint_does_not_shorten_renewal_confirmed_after_it() {
    let mut case = Case::new();
    case.grant(&[(1, 0), (2, 0)], 9);
    case.renew(&[(1, 3_000), (2, 3_000)], 9).unwrap();
    let mut overtaken = case.clone_times();
    overtaken.renew(&[(1, 8_000), (2, 5_000)], 9).unwrap();
    for (case, is_overtaken) in [(&mut case, false), (&mut overtaken, true)] {
        // The clock of machine 2 is three seconds slow.
        case.commit(&[(1, 7_000), (2, 4_000)], 1, checkpoint(5))
            .unwrap();
        case.term = 2;
        let ends = case.clone_times().expire(&[(2, 9_500)], 2);
        assert_eq!(ends.is_err(), is_overtaken);
        assert_eq!(case.expire(&[(2, 14_000)], 2), Ok(()));
    }
}

#[test]
fn request_from_before_grant_is_not_for_current_lease() {
    // Seed 1020374: a checkpoint for one lease was applied to the next one with the same id.
    let mut case = Case::new();
    case.grant(&[(1, 0)], 5);
    assert!(!case.times.is_for_current_lease(7, 0));
    assert!(case.times.is_for_current_lease(7, 1));
    assert!(!case.times.is_for_current_lease(8, 1));
}

#[test]
fn wrong_lease_not_found_and_time_to_live_responses_are_detected() {
    let mut case = Case::new();
    case.grant(&[(1, 0)], 5);
    let applied_index = case.model.index();
    assert!(
        case.times
            .check_not_found(&case.model, 7, applied_index)
            .is_err()
    );
    assert_eq!(case.times.check_not_found(&case.model, 7, 0), Ok(()));
    let check = |left, granted, keys: &[Bytes]| {
        case.times
            .check_time_to_live(&case.model, 7, applied_index, left, granted, Some(keys))
    };
    assert_eq!(check(6, 5, &[]), Ok(()));
    assert!(check(7, 5, &[]).is_err());
    assert!(check(4, 6, &[]).is_err());
    assert!(check(4, 5, &["a".into()]).is_err());
}

/// A leader reports this before it has applied the first entry of its term.
#[test]
fn time_to_live_may_be_unlimited() {
    let mut case = Case::new();
    case.grant(&[(1, 0)], 5);
    let check = |left_s| {
        case.times
            .check_time_to_live(&case.model, 7, 1, left_s, 5, None)
    };
    assert_eq!(check(FOREVER_S), Ok(()));
    assert!(check(FOREVER_S - 1).is_err());
}

#[test]
fn checkpoint_for_earlier_lease_may_give_more_time_than_was_granted() {
    let mut case = Case::new();
    case.grant(&[(1, 0)], 60);
    case.expire(&[(1, 60_000)], 1).unwrap();
    case.grant(&[(1, 60_000)], 5);
    let check = |case: &Case, left_s| {
        case.times
            .check_time_to_live(&case.model, 7, 3, left_s, 5, None)
    };
    assert!(check(&case, 50).is_err());
    let mut request = InternalRaftRequest::default();
    checkpoint(50)(&mut request);
    let entry = Entry {
        index: 4,
        term: 1,
        kind: EntryKind::Normal,
        data: request.encode_to_vec().into(),
    };
    // Its leader has applied only the first grant.
    assert_eq!(case.entry_at(1, &[(1, 60_001)], 1, &entry), Ok(()));
    assert_eq!(check(&case, 50), Ok(()));
    assert!(check(&case, 52).is_err());
}

impl Case {
    fn clone_times(&self) -> Self {
        Self {
            model: self.model.clone(),
            times: LeaseTimes {
                extension_ms: self.times.extension_ms,
                expiries_per_s: self.times.expiries_per_s,
                leases_peak: self.times.leases_peak,
                slack_ms: self.times.slack_ms,
                election_ms: self.times.election_ms,
                active: self.times.active.clone(),
                ended: self.times.ended.clone(),
            },
            term: self.term,
        }
    }
}
