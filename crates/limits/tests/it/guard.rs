//! The guard of the quota.
use quorate_limits::GuardMode::{self, Enforce, Warn};

use crate::Member;

/// Returns a member that has old data of 60 % of its quota, and a few other keys.
fn filled(mode: GuardMode) -> Member {
    let mut member = Member::new(mode, &[]);
    (0..600).for_each(|number| {
        member
            .put(
                &format!("/registry/secrets/ns{}/{number}", number % 7),
                10_000,
            )
            .unwrap()
    });
    (0..20).for_each(|number| {
        member
            .put(&format!("/registry/pods/ns/{number}"), 2_000)
            .unwrap()
    });
    member
}

/// Puts keys until one is refused, and returns the text. The quota must not be reached.
fn run_away(member: &mut Member, bytes: usize, key: impl Fn(usize) -> String) -> String {
    let refusal = (0..).find_map(|number| {
        assert!(member.handles.quota.check_room(1), "{:?}", member.report());
        member.put(&key(number), bytes).err()
    });
    refusal.unwrap()
}

fn held(member: &Member) -> Vec<String> {
    let mut all = Vec::from_iter(member.report().into_iter().map(|row| row.prefix));
    all.sort();
    all
}

#[test]
fn prefix_that_has_grown_is_held_and_not_the_largest() {
    for (bytes, namespaces, keys, prefix) in [
        (5_000, 1, usize::MAX, "/registry/example.com/jobs/ns0/"),
        (5_000, 40, usize::MAX, "/registry/example.com/jobs/"),
        (500_000, 1, 1, "/registry/example.com/jobs/ns0/"),
    ] {
        let mut member = filled(Enforce);
        let key = |number| {
            format!(
                "/registry/example.com/jobs/ns{}/{}",
                number % namespaces,
                number % keys
            )
        };
        let refusal = run_away(&mut member, bytes, key);
        assert!(refusal.contains(prefix), "{refusal}");
        assert_eq!(held(&member), [prefix]);
        member.put("/registry/pods/ns/new", 50_000).unwrap();

        member.delete(prefix);
        member.compact();
        assert_eq!(member.report(), []);
        member.put(&key(0), 500_000).unwrap();
    }
}

#[test]
fn steady_churn_is_not_taken_for_growth() {
    let mut member = filled(Enforce);
    for number in 0.. {
        // The churn writes ten times as much as the slow leak.
        (0..10).for_each(|at| {
            member
                .put(&format!("/registry/pods/ns/{at}"), 5_000)
                .unwrap()
        });
        if member
            .put(&format!("/registry/reports/{number}"), 5_000)
            .is_err()
        {
            break;
        }
        member.maintain();
        if number % 5 == 0 {
            member.compact();
        }
    }
    assert_eq!(held(&member), ["/registry/reports/"]);
}

#[test]
fn writer_that_moves_on_gets_the_wider_prefix_held_and_a_second_one_its_own() {
    let mut member = filled(Enforce);
    run_away(&mut member, 5_000, |number| {
        format!("/registry/jobs/a/{number}")
    });
    run_away(&mut member, 5_000, |number| {
        format!("/registry/jobs/b/{number}")
    });
    assert_eq!(held(&member), ["/registry/jobs/"]);
    run_away(&mut member, 5_000, |number| {
        format!("/registry/events/{number}")
    });
    assert_eq!(held(&member), ["/registry/events/", "/registry/jobs/"]);
}

#[test]
fn by_default_the_prefix_is_only_named_also_after_a_restart() {
    let mut member = filled(Warn);
    (0..480).for_each(|number| {
        member
            .put(&format!("/registry/jobs/{number}"), 5_000)
            .unwrap()
    });
    member.maintain();
    assert_eq!(held(&member), ["/registry/jobs/"]);
    member.put("/registry/jobs/more", 5_000).unwrap();
    assert!(!member.limiter.is_active());
}

#[test]
fn even_growth_holds_nobody() {
    let mut member = Member::new(Enforce, &[]);
    (0..1_700).for_each(|number| {
        member
            .put(&format!("/{}/{number}", number % 100), 5_000)
            .unwrap()
    });
    assert!(member.handles.backend.sizes().in_use_bytes > 8_000_000);
    assert_eq!(member.report(), []);
}
