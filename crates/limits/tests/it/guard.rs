//! The guard of the quota.
use std::collections::BTreeSet;

use quorate_core::Request;
use quorate_limits::GuardMode::{self, Enforce, Warn};
use quorate_proto::etcdserverpb::LeaseGrantRequest;

use crate::{Member, QUOTA_BYTES};

/// Returns a member that has old data of 60 % of its quota, and a few other keys.
fn filled(mode: GuardMode) -> Member {
    let mut member = Member::new(mode, &[]);
    (0..600).for_each(|number| {
        member
            .put(
                &format!("/registry/secrets/ns{}/{number}", number % 7),
                11_100,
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

fn jobs(number: usize) -> String {
    format!("/registry/jobs/{number}")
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

/// Runs a control plane that compacts as Kubernetes does, until `/registry/jobs/` is held, and three periods longer. Its pods write
/// a percentage of the quota in each period, and `leak` is called ten times. Returns all prefixes that were held.
fn leak_with_churn(
    mode: GuardMode,
    churn: usize,
    mut leak: impl FnMut(&mut Member, usize),
) -> BTreeSet<String> {
    let mut member = Member::new(mode, &[]);
    fill(&mut member, "/registry/secrets/", 62 - 2 * churn as u64);
    let (mut named, mut previous, mut periods_left) = (BTreeSet::new(), 1, 3);
    for period in 0.. {
        for step in 0..10 {
            (0..churn).for_each(|at| drop(member.put(&format!("/registry/pods/{at}"), 10_000)));
            if period >= 2 && (mode == Enforce || named.is_empty()) {
                leak(&mut member, period * 10 + step);
            }
            member.now_ms += 30_000;
            named.extend(held(&member));
            assert!(percent(&member) < 90, "{named:?}");
            assert!(period < 200, "{churn} %: {named:?}");
        }
        let revision = member.handles.reader.current_revision();
        member.compact_at(std::mem::replace(&mut previous, revision));
        periods_left -= usize::from(named.contains("/registry/jobs/"));
        if periods_left == 0 {
            break;
        }
    }
    named
}

#[test]
fn leak_is_blamed_and_not_the_steady_history_of_others() {
    for (mode, churn, leak_bytes) in [
        (Enforce, 1, 10_000),
        (Enforce, 6, 5_000),
        (Warn, 6, 30_000),
        (Enforce, 14, 20_000),
        (Warn, 14, 5_000),
        (Enforce, 10, 100_000),
    ] {
        let leak = |member: &mut Member, number| drop(member.put(&jobs(number), leak_bytes));
        let named = leak_with_churn(mode, churn, leak);
        assert_eq!(
            Vec::from_iter(named),
            ["/registry/jobs/"],
            "{churn} % and {leak_bytes} bytes"
        );
    }
}

#[test]
fn rewriter_is_held_in_each_period_and_never_gets_further() {
    let rewrite = |member: &mut Member, _| (0..4).for_each(|_| drop(member.put(&jobs(0), 100_000)));
    assert_eq!(
        Vec::from_iter(leak_with_churn(Enforce, 2, rewrite)),
        ["/registry/jobs/"]
    );

    let mut member = filled(Enforce);
    for _ in 0..12 {
        run_away(&mut member, 100_000, |_| jobs(0));
        assert!(percent(&member) < 84);
        member.compact();
        assert_eq!(member.report(), []);
    }
}

#[test]
fn deletion_hides_no_runaway_and_is_not_blamed() {
    for deleted in ["/registry/jobs/", "/registry/secrets/"] {
        let mut member = filled(Enforce);
        fill(&mut member, "/registry/jobs/old", 75);
        member.delete(deleted);
        run_away(&mut member, 5_000, jobs);
        assert_eq!(held(&member), ["/registry/jobs/"]);
        assert!(percent(&member) < 84);
    }
}

#[test]
fn prefix_that_has_stopped_growing_is_not_held() {
    for (until, bytes, keys) in [
        (76, 5_000, usize::MAX),
        (79, 5_000, usize::MAX),
        (79, 50_000, 1),
    ] {
        let mut member = filled(Enforce);
        fill(&mut member, "/registry/secrets/", until);
        run_away(&mut member, bytes, |number| jobs(number % keys));
        assert_eq!(held(&member), ["/registry/jobs/"]);

        // The database stays above 70 %.
        member.delete("/registry/jobs/");
        member.compact();
        assert_eq!(member.report(), []);
        run_away(&mut member, 5_000, |number| {
            format!("/registry/events/{number}")
        });
        assert_eq!(held(&member), ["/registry/events/"]);
        assert!(percent(&member) < 85);
    }
}

#[test]
fn past_incident_does_not_count_against_later_growth() {
    let mut member = filled(Enforce);
    run_away(&mut member, 100_000, |_| jobs(0));
    for _ in 0..2 {
        member.put("/registry/pods/ns/0", 1).unwrap();
        member.compact();
    }
    fill(&mut member, "/registry/secrets/", 77);
    run_away(&mut member, 5_000, jobs);
    assert_eq!(held(&member), ["/registry/jobs/"]);
}

#[test]
fn after_a_restart_only_new_growth_is_blamed() {
    let mut member = filled(Enforce);
    (0..400).for_each(|_| member.put("/registry/pods/ns/0", 2_000).unwrap());
    run_away(&mut member, 5_000, jobs);
    member.restart(Enforce);
    member.put("/registry/secrets/new", 5_000).unwrap();
    assert_eq!(member.report(), []);
    run_away(&mut member, 5_000, |number| jobs(number + 9_999));
    assert_eq!(held(&member), ["/registry/jobs/"]);
    assert!(percent(&member) < 85);
}

#[test]
fn each_further_writer_is_held_alone() {
    let mut member = filled(Enforce);
    for name in ["a", "b", "c"] {
        run_away(&mut member, 5_000, |number| {
            format!("/registry/jobs/{name}/{number}")
        });
    }
    assert_eq!(
        held(&member),
        ["a", "b", "c"].map(|name| format!("/registry/jobs/{name}/"))
    );
}

#[test]
fn writer_that_moves_on_is_stopped_before_the_alarm() {
    for (per_run, kinds, last) in [(60, 1, "/ci/0/"), (200, 1, "/ci/0/"), (60, 3, "/ci/")] {
        let mut member = filled(Enforce);
        for number in 0..2_000 {
            let (kind, run) = (number % kinds, number / per_run);
            drop(member.put(&format!("/ci/{kind}/run{run}/out/{number}"), 5_000));
            assert!(percent(&member) < 98, "{:?}", held(&member));
        }
        assert!(
            held(&member).iter().any(|prefix| last.starts_with(prefix)),
            "{:?}",
            held(&member)
        );
    }
}

#[test]
fn held_objects_with_finalizers_are_gone_after_few_compactions() {
    let mut member = filled(Enforce);
    run_away(&mut member, 20_000, |number| jobs(1_000 + number));
    let mut left = 1_000..1_000 + usize::try_from(member.report()[0].used.keys).unwrap();
    for _ in 0..3 {
        while !left.is_empty() && (0..2).all(|_| member.put(&jobs(left.start), 20_080).is_ok()) {
            member.delete(&jobs(left.next().unwrap()));
        }
        assert!(!member.handles.quota.is_nearly_full());
        member.compact();
    }
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn held_rewriter_of_small_values_never_fills_the_quota() {
    let mut member = filled(Enforce);
    member.put("/registry/leases/kube-system/a", 500).unwrap();
    for _ in 0..500 {
        member.now_ms += 10_000;
        drop(member.put(&jobs(0), 15_000));
    }
    assert_eq!(percent(&member), 96);
    member.put("/registry/leases/kube-system/a", 500).unwrap();
}

#[test]
fn flat_keys_and_single_keys_are_blamed_for_their_own_growth() {
    let mut member = filled(Enforce);
    let key = |number| {
        format!(
            "/app/{}{number}",
            if number % 10 < 3 { "sessions/" } else { "job-" }
        )
    };
    run_away(&mut member, 5_000, key);
    assert_eq!(held(&member), ["/app/"]);

    let mut member = filled(Enforce);
    run_away(&mut member, 100_000, |_| "/state".to_owned());
    assert_eq!(held(&member), ["/state"]);
    (0..5).for_each(|_| member.put("/state-service/a", 50_000).unwrap());
}

#[test]
fn growth_of_leases_is_blamed_on_no_prefix() {
    let mut member = filled(Enforce);
    fill(&mut member, "/registry/secrets/", 74);
    member.restart(Enforce);
    for id in 1.. {
        member
            .write(&Request::LeaseGrant(LeaseGrantRequest { id, ttl: 60 }))
            .unwrap();
        if id % 1_000 == 0 {
            member.put("/registry/pods/ns/0", 500).unwrap();
            member.maintain();
        }
        if percent(&member) > 82 {
            break;
        }
    }
    assert_eq!(member.report(), []);
}

#[test]
fn nothing_outlasts_the_last_step_neither_growing_updates_nor_restarts() {
    let key = |number| format!("/registry/{}/{number}", number % 100);
    for restarts in [false, true] {
        let mut member = filled(Enforce);
        (0..900).for_each(|number| member.put(&key(number), 1).unwrap());
        let refused = (0..900).filter(|number| {
            if restarts && number % 5 == 0 {
                member.restart(Enforce);
            }
            member.put(&key(*number), 20_000).is_err()
        });
        assert!(refused.count() > 0);
        assert!(percent(&member) < if restarts { 97 } else { 96 });
        member.put("/registry/pods/ns/1", 2_080).unwrap();
    }
}

#[test]
fn last_step_lets_objects_be_marked_but_never_up_to_the_alarm() {
    let mut member = Member::new(Warn, &[]);
    member.put("/registry/leases/kube-system/a", 500).unwrap();
    fill(&mut member, "/registry/jobs/", 97);
    member.restart(Enforce);
    member.put("/registry/jobs/2", 10_080).unwrap();
    let marked = (3..900).filter(|number| member.put(&jobs(*number), 10_080).is_ok());
    assert!(marked.count() > 10);
    assert_eq!(percent(&member), 98);
    member.put("/registry/leases/kube-system/a", 500).unwrap();
}

#[test]
fn prefix_with_wanted_data_is_released_after_its_cleanup_and_the_next_runaway_is_found() {
    for mode in [Enforce, Warn] {
        let mut member = filled(mode);
        fill(&mut member, "/registry/maps/wanted", 72);
        (0..250)
            .for_each(|number| drop(member.put(&format!("/registry/maps/junk{number}"), 10_000)));
        assert_eq!(held(&member), ["/registry/maps/"]);
        member.delete("/registry/maps/junk");
        member.compact();
        assert_eq!(member.report(), []);
        fill(&mut member, "/registry/import/", 77);
        (0..50).for_each(|number| drop(member.put(&jobs(number), 10_000)));
        assert_eq!(held(&member), ["/registry/jobs/"]);
    }
}

#[test]
fn height_without_a_culprit_does_not_delay_the_next_look() {
    let mut member = filled(Enforce);
    fill(&mut member, "/registry/secrets/", 71);
    while percent(&member) < 92 {
        (0..50).for_each(|number| member.put(&format!("/registry/{number}/a"), 1_000).unwrap());
    }
    assert_eq!(member.report(), []);
    member.compact();
    run_away(&mut member, 5_000, jobs);
    assert!(percent(&member) < 84);
}

#[test]
fn usual_history_passes_on_top_of_a_held_runaway() {
    let mut member = filled(Enforce);
    run_away(&mut member, 5_000, jobs);
    for _ in 0..3 {
        (0..65).for_each(|_| member.put("/registry/pods/ns/0", 10_000).unwrap());
        assert_eq!(held(&member), ["/registry/jobs/"]);
        member.compact();
    }
    run_away(&mut member, 50_000, |_| "/registry/maps/a".to_owned());
    assert_eq!(held(&member), ["/registry/jobs/", "/registry/maps/"]);
    assert!(percent(&member) < 91);
}

#[test]
fn by_default_the_prefix_is_only_named() {
    let mut member = filled(Warn);
    fill(&mut member, "/registry/jobs/", 99);
    assert_eq!(held(&member), ["/registry/jobs/"]);
}

#[test]
fn even_growth_is_held_only_just_before_the_alarm() {
    for prefix in ["/", "/registry/"] {
        let mut member = Member::new(Enforce, &[]);
        (0..5).for_each(|number| member.put(&format!("other{number}"), 9).unwrap());
        run_away(&mut member, 5_000, |number| {
            format!("{prefix}{}/{number}", number % 100)
        });
        assert_eq!(
            (percent(&member), held(&member)),
            (94, vec![prefix.to_owned()])
        );
        member.put(&format!("{prefix}0/0"), 5_000).unwrap();
    }
}
