use std::collections::BTreeSet;
use std::path::Path;

use super::*;

/// Number of the rows for a shadow. They depend on no other input, and have a test of their own.
const SHADOW_ROWS: usize = 5;

/// Calls `visit` with every combination of the other inputs.
#[rustfmt::skip]
fn for_all(mut visit: impl FnMut(&Situation)) {
    use {Content as C, Force as F, Initial as I, LastFailure as L, Place as P};
    let lasts = [L::Nothing, L::Fatal, L::FullDisk, L::Unopenable, L::Damage, L::BearableDamage, L::Divergence, L::LostLog, L::LostFiles, L::OtherHistory, L::Removed, L::NoLeader];
    let contents = [C::Empty, C::Etcd, C::Moving, C::Restoring, C::Unused, C::Data, C::Database];
    let initials = [I::Alone, I::New, I::Existing, I::Join, I::Invalid];
    let forces = [F::No, F::Flag, F::Other, F::Yielding, F::Listening, F::Behind, F::Due];
    let repairs = [Repair::Off, Repair::Waiting, Repair::Source, Repair::Failed];
    let rejoins = [Rejoin::Off, Rejoin::On, Rejoin::Barred];
    let others = [Others::Unasked, Others::Leaderless, Others::Led, Others::Restored];
    let standings = [HistoryMatch::Contained, HistoryMatch::Unknown, HistoryMatch::Parted, HistoryMatch::Another, HistoryMatch::Disowned];
    let places = [P::Free, P::NearArchive, P::Unconfirmed, P::Unclear, P::Voters, P::Wanted, P::NotListed, P::Nobody];
    fn take<T: Copy>(number: &mut usize, values: &[T]) -> T {
        let value = values[*number % values.len()];
        *number /= values.len();
        value
    }
    let absences = [Absence::Unexplained, Absence::Unmounted, Absence::Unfinished];
    for mut number in test_size::sample(101, 0..) {
        let n = &mut number;
        let flag = [false, true];
        let situation = Situation {
            last: take(n, &lasts), content: take(n, &contents), absence: take(n, &absences), is_lost: take(n, &flag), has_room: take(n, &flag),
            initial: take(n, &initials), restores: take(n, &flag), force: take(n, &forces), repair: take(n, &repairs),
            rejoin: take(n, &rejoins), others: take(n, &others), history_match: take(n, &standings), place: take(n, &places),
            shadow: Shadowing::Settled,
        };
        if number > 0 {
            return;
        }
        visit(&situation);
    }
}

/// Fails if a plan does something that its situation does not allow.
fn check_safety(s: &Situation, plan: Plan) {
    let is_finishing = s.content == Content::Moving;
    let is_allowed = match plan {
        Plan::SetAside(OldFiles::Evidence) | Plan::Rejoin(OldFiles::Evidence) => is_contained(s),
        Plan::Repair(OldFiles::Evidence) => is_contained(s) && s.last != LastFailure::Divergence,
        Plan::SetAside(OldFiles::Kept) => {
            is_finishing || s.history_match == HistoryMatch::Disowned && s.has_room
        }
        Plan::Repair(OldFiles::Kept) => s.has_room,
        Plan::Rejoin(OldFiles::Kept) => s.has_room || s.is_empty(),
        Plan::NoteLoss => s.history_match != HistoryMatch::Unknown,
        Plan::Force => s.has_data() && matches!(s.force, Force::Flag | Force::Due),
        Plan::Restart => !s.is_lost && !s.is_empty() && s.last != LastFailure::LostFiles,
        Plan::Bootstrap => {
            s.is_empty()
                && s.absence == Absence::Unexplained
                && !s.needs_id()
                && s.others != Others::Restored
                && !s.restores
                && !matches!(s.place, Place::NearArchive | Place::Unconfirmed)
                && (s.force != Force::Other || s.others == Others::Led)
        }
        Plan::Restore => {
            let is_new = s.is_empty() && matches!(s.initial, Initial::Alone | Initial::New);
            s.restores && (s.content == Content::Restoring || is_new)
        }
        Plan::TakeState | Plan::Join | Plan::AddItself => s.is_empty(),
        _ => true,
    };
    let changes_files = !matches!(
        plan,
        Plan::Exit | Plan::Leave | Plan::Refuse(_) | Plan::Ask | Plan::Wait | Plan::WaitForRoom
    );
    let is_own_work = matches!(
        s.content,
        Content::Moving | Content::Etcd | Content::Restoring
    );
    let keeps_other_history = s.history_match != HistoryMatch::Another
        || s.is_empty()
        || is_own_work
        || plan == Plan::Force;
    let is_wanted = !matches!(plan, Plan::Rejoin(_)) || s.rejoin == Rejoin::On;
    assert!(
        is_allowed && is_wanted && (keeps_other_history || !changes_files),
        "{plan:?} in {s:?}"
    );
}

/// Returns the outcome of commit 01413906, which knew no histories, if the situation existed there.
fn released_outcome(s: &Situation) -> Option<Plan> {
    let is_new = s.is_lost
        || s.is_empty() && s.absence != Absence::Unexplained
        || matches!(
            s.last,
            LastFailure::LostFiles | LastFailure::OtherHistory | LastFailure::NoLeader
        )
        || !matches!(s.force, Force::No | Force::Flag)
        || s.others != Others::Led
        || !is_contained(s)
        || !s.has_room
        || matches!(s.place, Place::NearArchive | Place::Unconfirmed);
    let is_odd = s.is_empty() && !matches!(s.last, LastFailure::Nothing | LastFailure::LostLog)
        || !s.is_empty() && s.place == Place::Free && s.last != LastFailure::Nothing
        || s.force == Force::Flag && s.last != LastFailure::Nothing;
    let has_copy = matches!(
        s.content,
        Content::Data | Content::Database | Content::Unused
    );
    if is_new || is_odd || !has_copy && !s.is_empty() {
        return None;
    }
    let rejoin = match (s.rejoin, s.place) {
        (Rejoin::Off, _) | (_, Place::NotListed) if s.last == LastFailure::Removed => Plan::Leave,
        (Rejoin::Off, _) | (_, Place::Nobody) if s.last != LastFailure::Nothing => Plan::Exit,
        (Rejoin::Barred, _) => Plan::Refuse(Refusal::Barred),
        (_, Place::NotListed) => Plan::Refuse(Refusal::NotListed),
        (_, Place::Unclear | Place::Free) => Plan::Wait,
        (_, Place::Wanted) if s.is_empty() => Plan::AddItself,
        _ if s.is_empty() => Plan::Rejoin(OldFiles::Kept),
        _ => Plan::Rejoin(OldFiles::Evidence),
    };
    let is_usual = s.rejoin == Rejoin::Off
        || s.rejoin == Rejoin::On && matches!(s.place, Place::Free | Place::Nobody);
    Some(match (s.last, s.repair, s.initial) {
        (LastFailure::Fatal, ..) => Plan::Exit,
        (LastFailure::FullDisk, ..) => Plan::WaitForRoom,
        (LastFailure::LostLog | LastFailure::Removed, ..)
        | (LastFailure::Unopenable, Repair::Off, _) => rejoin,
        (LastFailure::Nothing, ..) if has_copy && s.force == Force::Flag => Plan::Force,
        (LastFailure::Nothing, ..) if has_copy => Plan::Restart,
        (LastFailure::Nothing, _, Initial::Alone) if s.restores => Plan::Restore,
        (LastFailure::Nothing, ..) if !is_usual && s.force == Force::No => rejoin,
        (LastFailure::Nothing, _, Initial::Join) => Plan::AddItself,
        (LastFailure::Nothing, _, Initial::Existing) => Plan::Join,
        (LastFailure::Nothing, _, Initial::Invalid) => Plan::Refuse(Refusal::InvalidFlags),
        (LastFailure::Nothing, ..) => Plan::Bootstrap,
        (_, Repair::Source, _) => Plan::Repair(OldFiles::Evidence),
        (_, Repair::Waiting, _) => Plan::Wait,
        _ => Plan::GiveUpRepair,
    })
}

/// Returns why the plan differs from the released one, if that is meant.
fn purpose_of_change(s: &Situation, released: Plan) -> Option<&'static str> {
    match released {
        Plan::Repair(_) if s.last == LastFailure::Divergence => {
            Some("a database that differs is kept")
        }
        Plan::Force if s.content == Content::Unused => {
            Some("a member that never had data does not force itself")
        }
        _ if s.force == Force::Flag && s.seeks_place() => {
            Some("--force-new-cluster leaves --rejoin on for an empty member")
        }
        Plan::Restore if s.seeks_place() => Some("--rejoin comes before --backup-restore"),
        Plan::Bootstrap if s.restores => Some("the first of several initial members restores too"),
        _ => None,
    }
}

#[test]
fn every_combination_has_a_safe_plan_that_changes_only_on_purpose() {
    let mut reached = BTreeSet::new();
    let mut changes = BTreeSet::new();
    for_all(|situation| {
        let row = decide(situation);
        reached.insert(std::ptr::from_ref(row));
        check_safety(situation, row.plan);
        if let Some(released) = released_outcome(situation).filter(|plan| *plan != row.plan) {
            let purpose = purpose_of_change(situation, released);
            assert!(
                purpose.is_some(),
                "{:?} for {released:?} in {situation:?}",
                row.plan
            );
            changes.insert(purpose);
        }
    });
    let all = rows().count() + 1 - SHADOW_ROWS;
    assert!((test_size::pick(all / 2, all)..=all).contains(&reached.len()));
    assert!((test_size::pick(1, 5)..=5).contains(&changes.len()));
}

#[test]
fn only_an_empty_member_becomes_a_shadow_and_only_a_promotion_ends_that() {
    use quorate_shadow::{Promotion, Record};
    use {Content as C, Plan as P};

    use crate::data_dir::{Facts, ShadowFiles};
    use crate::start::{Flags, Now, Planner};
    let files = |promotion: Option<bool>, has_snapshot| {
        let promotion = promotion.map(|needs_bump| Promotion {
            revision: 5,
            needs_bump,
        });
        ShadowFiles {
            has_record: true,
            record: Some(Record {
                promotion,
                ..Record::default()
            }),
            has_snapshot,
        }
    };
    let none = ShadowFiles::default;
    let damaged = ShadowFiles {
        has_record: true,
        ..ShadowFiles::default()
    };
    let no_shadow = P::Refuse(Refusal::NoShadow);
    let shadow = P::Refuse(Refusal::Shadow);
    // The plans with the flag, and without it.
    for (content, shadow, plans) in [
        (C::Empty, none(), [P::CopySource, P::Ask]),
        (C::Etcd, none(), [no_shadow, P::TakeOver]),
        (C::Data, none(), [no_shadow, P::Ask]),
        (C::Unused, none(), [no_shadow, P::Ask]),
        (C::Empty, files(None, true), [P::InstallCopy, shadow]),
        (C::Empty, files(None, false), [P::CopySource, shadow]),
        (C::Data, files(None, true), [P::InstallCopy, shadow]),
        (C::Data, files(None, false), [P::Ask, shadow]),
        (C::Data, damaged, [shadow, shadow]),
        (C::Data, files(Some(true), false), [P::RaiseRevision; 2]),
        (C::Data, files(Some(false), true), [P::Ask; 2]),
    ] {
        let facts = Facts {
            content,
            shadow,
            ..Facts::default()
        };
        let plan = |shadows| {
            Planner::default()
                .decide(
                    &Flags {
                        shadows,
                        ..Flags::default()
                    },
                    &facts,
                    Now { ms: 0, unix_ms: 0 },
                )
                .plan
        };
        assert_eq!([true, false].map(plan), plans, "{facts:?}");
    }
}

#[test]
fn architecture_and_manual_show_the_table() {
    const HEAD: &str = "| the first that holds | plan |\n|---|---|\n";
    let code = |word: &str| match word.trim_end_matches(',') {
        flag if flag.starts_with("--") => word.replace(flag, &format!("`{flag}`")),
        _ => word.to_owned(),
    };
    let line = |row: &Row| {
        let reason = Vec::from_iter(row.reason.split(' ').map(code)).join(" ");
        format!("| {reason} | {} |\n", row.plan.describe())
    };
    let table = String::from_iter(rows().chain([&LAST_ROW]).map(line));
    let page = "docs/reference/startup-table.md";
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../..")
        .join(page);
    let text = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = text.split_once(HEAD).unwrap();
    let after = rest
        .split_inclusive('\n')
        .skip_while(|line| line.starts_with('|'));
    let expected = format!("{before}{HEAD}{table}{}", String::from_iter(after));
    if std::env::var_os("QUORATE_REWRITE").is_some() {
        quorate_disk::replace_atomic(&quorate_disk::RealDisk, &path, expected.as_bytes()).unwrap();
    } else {
        assert!(
            text == expected,
            "run: QUORATE_REWRITE=1 cargo test -p quorate-node show_the_table"
        );
    }
}
