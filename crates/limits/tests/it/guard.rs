//! The guard of the quota.
use quorate_limits::GuardMode::{self, Enforce, Warn};
use quorate_limits::Limiter;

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
fn slow_leak_is_held_for_good_and_heavy_churn_never_loses_its_new_keys() {
    let mut member = filled(Enforce);
    for cycle in 0.. {
        // Between two compactions the churn writes 14 % of the quota, and the leak 2 %.
        (0..700).for_each(|at| drop(member.put(&format!("/registry/pods/ns/{}", at % 10), 2_000)));
        member
            .put(&format!("/registry/pods/ns/new{cycle}"), 2_000)
            .unwrap();
        let leaks = (0..40).all(|at| {
            member
                .put(&format!("/registry/reports/{cycle}-{at}"), 5_000)
                .is_ok()
        });
        assert!(member.handles.quota.check_room(1));
        member.compact();
        if !leaks {
            break;
        }
        assert!(
            held(&member)
                .iter()
                .all(|prefix| prefix == "/registry/reports/")
        );
    }
    assert_eq!(held(&member), ["/registry/reports/"]);
}

#[test]
fn restart_holds_the_same_prefix_although_others_were_written_later() {
    let mut member = filled(Enforce);
    run_away(&mut member, 5_000, |number| {
        format!("/registry/jobs/{number}")
    });
    for number in 0..200 {
        member
            .put(
                &format!("/registry/secrets/ns{}/{number}", number % 7),
                10_000,
            )
            .unwrap();
        if number % 20 == 19 {
            member.compact();
        }
    }
    member.limiter = Limiter::new(Enforce, || {});
    member.maintain();
    assert_eq!(held(&member), ["/registry/jobs/"]);
}

#[test]
fn each_further_writer_is_held_alone_and_a_parent_only_as_the_last_resort() {
    let mut member = filled(Enforce);
    run_away(&mut member, 5_000, |number| {
        format!("/registry/jobs/a/{number}")
    });
    run_away(&mut member, 5_000, |number| {
        format!("/registry/jobs/b/{number}")
    });
    assert_eq!(held(&member), ["/registry/jobs/a/", "/registry/jobs/b/"]);
    run_away(&mut member, 5_000, |number| {
        format!("/registry/jobs/c/{number}")
    });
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
fn even_growth_is_held_only_just_before_the_alarm() {
    let mut member = Member::new(Enforce, &[]);
    run_away(&mut member, 5_000, |number| {
        format!("/{}/{number}", number % 100)
    });
    assert!(member.handles.backend.sizes().in_use_bytes > 9_400_000);
    assert_eq!(held(&member), ["/"]);
    member.put("/0/0", 5_000).unwrap();
}
