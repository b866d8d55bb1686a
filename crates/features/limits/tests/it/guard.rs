//! The quota guard.
use quorate_core::Request;
use quorate_limits::GuardMode::{self, Enforce, Warn};
use quorate_proto::etcdserverpb::LeaseGrantRequest;

use crate::{Member, QUOTA_BYTES, put};

const JOBS: &str = "/registry/jobs/";
const LEASE: &str = "/registry/leases/kube-system/a";

/// Returns a member in which two prefixes each have a fifth of the quota.
fn filled(mode: GuardMode) -> Member {
    let mut member = Member::new(mode, &[]);
    fill(&mut member, "/registry/secrets/", 20);
    fill(&mut member, "/registry/pods/", 40);
    member
}

/// Puts keys until one is refused, and returns the text. Returns `None` if the quota is reached first.
fn run_away(member: &mut Member, bytes: usize, key: impl Fn(usize) -> String) -> Option<String> {
    let quota = member.handles.quota.clone();
    (0..)
        .take_while(|_| quota.check_room(1))
        .find_map(|number| member.put(&key(number), bytes).err())
}

fn percent(member: &Member) -> u64 {
    member.handles.backend.sizes().in_use_bytes * 100 / QUOTA_BYTES.unsigned_abs()
}

/// Creates keys in a prefix until a percentage of the quota is in use.
fn fill(member: &mut Member, prefix: &str, until: u64) {
    while percent(member) < until {
        let revision = member.handles.reader.current_revision();
        member.put(&format!("{prefix}{revision}"), 10_000).unwrap();
    }
}

fn job(number: usize) -> String {
    format!("{JOBS}{number:04}")
}

fn named(member: &Member) -> Vec<String> {
    member.maintain();
    member.report().into_iter().map(|row| row.prefix).collect()
}

#[test]
fn narrowest_dominant_prefix_is_blocked_also_after_a_restart_until_it_is_freed() {
    for (bytes, namespaces, keys, prefix, stop) in test_size::sample(
        4,
        [
            (5_000, 1, usize::MAX, "/registry/jobs/ns0/", 90),
            (5_000, 2, usize::MAX, JOBS, 90),
            (5_000, 40, usize::MAX, JOBS, 90),
            (50_000, 1, 1, "/registry/jobs/ns0/0", 94),
        ],
    ) {
        let mut member = filled(Enforce);
        let key = |number| format!("{JOBS}ns{}/{}", number % namespaces, number % keys);
        let refusal = run_away(&mut member, bytes, key).unwrap();
        assert!(refusal.contains(prefix), "{refusal}");
        assert_eq!(
            (named(&member), percent(&member)),
            (vec![prefix.to_owned()], stop)
        );
        member.restart(Enforce);
        member.put(&key(99_999), bytes).unwrap_err();
        member.put("/registry/pods/new", 50_000).unwrap();

        member.delete(prefix);
        member.compact();
        assert_eq!(member.report(), []);
        member.put(&key(0), 500_000).unwrap();
    }
}

#[test]
fn small_prefix_is_not_blocked_although_it_has_grown_last() {
    let mut member = Member::new(Enforce, &[]);
    fill(&mut member, JOBS, 77);
    fill(&mut member, "/registry/pods/", 99);
    assert_eq!(named(&member), [JOBS]);
    member.put(&job(0), 1).unwrap_err();
}

#[test]
fn updates_of_a_database_that_does_not_grow_pass() {
    for (updated, peak) in [("/registry/minions/a", 98), ("/registry/secrets/a", 94)] {
        let mut member = Member::new(Enforce, &[]);
        fill(&mut member, "/registry/secrets/", 76);
        for _ in 0..3 {
            while percent(&member) < peak {
                member.put(updated, 20_000).unwrap();
            }
            member.compact();
        }
    }
}

#[test]
fn without_a_dominant_prefix_the_quota_is_reached() {
    for (prefix, kinds, other) in [
        ("/", 100, "a"),
        ("/registry/", 5, "a"),
        ("/registry/", 4, "a"),
        ("/cluster/", 5, "compact_rev_key"),
    ] {
        let mut member = Member::new(Enforce, &[]);
        member.put(other, 9).unwrap();
        member.put("health", 9).unwrap();
        let key = |number| format!("{prefix}{}/{number}", number % kinds);
        assert_eq!(run_away(&mut member, 20_000, key), None);
        assert_eq!(member.report(), []);
    }
}

#[test]
fn writer_to_several_namespaces_is_stopped_before_the_alarm() {
    for turns in [&[0, 1][..], &[0, 0, 0, 1, 1], &[0, 0, 1, 2]] {
        let mut member = Member::new(Enforce, &[]);
        member.put(LEASE, 500).unwrap();
        for (number, namespace) in (0..2_000).zip(turns.iter().cycle()) {
            drop(member.put(&format!("{JOBS}{namespace}/{number}"), 10_000));
        }
        assert_eq!(percent(&member), 90, "{turns:?}");
    }
}

#[test]
fn runaway_next_to_a_large_prefix_is_stopped_and_small_ones_go_on() {
    for wanted in [40, 60] {
        let mut member = Member::new(Enforce, &[]);
        fill(&mut member, "/registry/maps/app/", wanted);
        run_away(&mut member, 10_000, |number| {
            format!("/registry/maps/ci/{number}")
        })
        .unwrap();
        member.put("/registry/maps/kube-system/a", 10_000).unwrap();
    }
}

#[test]
fn tiny_values_count_with_their_overhead() {
    let mut member = Member::new(Enforce, &[]);
    member.handles.quota =
        quorate_core::Quota::new(member.handles.backend.clone(), QUOTA_BYTES / 20);
    fill(&mut member, JOBS, 1);
    run_away(&mut member, 0, |number| format!("/t/{number:x}")).unwrap();
    assert_eq!(named(&member), ["/t/"]);
}

#[test]
fn blocked_objects_with_finalizers_are_gone_after_few_compactions() {
    let mut member = filled(Enforce);
    run_away(&mut member, 20_000, job).unwrap();
    let mut left = 0..usize::try_from(member.report()[0].used.keys).unwrap();
    for _ in 0..4 {
        while !left.is_empty() && member.put(&job(left.start), 20_080).is_ok() {
            member.delete(&job(left.next().unwrap()));
        }
        assert!(percent(&member) <= 95);
        member.compact();
    }
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn kubernetes_leases_pass_in_a_blocked_prefix() {
    let mut member = Member::new(Warn, &[]);
    member.put(LEASE, 500).unwrap();
    fill(&mut member, "/registry/leases/kube-system/", 97);
    member.restart(Enforce);
    member
        .put("/registry/leases/kube-system/9", 10_000)
        .unwrap_err();
    member.put(LEASE, 500).unwrap();
}

#[test]
fn writes_under_way_count() {
    let mut member = filled(Enforce);
    fill(&mut member, JOBS, 85);
    let under_way = member.admit(&Request::Put(put(&job(0), 600_000))).unwrap();
    member.put(&job(1), 1).unwrap_err();
    drop(under_way);
    member.put(&job(1), 1).unwrap();
}

#[test]
fn growth_of_leases_is_blamed_on_no_prefix() {
    let mut member = Member::new(Enforce, &[]);
    member.handles.quota =
        quorate_core::Quota::new(member.handles.backend.clone(), QUOTA_BYTES / 20);
    fill(&mut member, JOBS, 1);
    for id in 1.. {
        member
            .write(&Request::LeaseGrant(LeaseGrantRequest { id, ttl: 60 }))
            .unwrap();
        if member.handles.quota.is_nearly_full() {
            break;
        }
    }
    member.put(&job(0), 500).unwrap();
}

#[test]
fn by_default_the_prefix_is_only_named() {
    let mut member = filled(Warn);
    fill(&mut member, JOBS, 99);
    assert_eq!(named(&member), [JOBS]);
}
