//! Tests of times and of the retention, after stalls and with wrong clocks.
use quorate_archive::Target::{Latest, Revision, Time};
use quorate_core::{Contact, TimeMark};

use crate::member::{DAY_MS, HOUR_MS, Member, OPTIONS};

#[test]
fn time_in_a_stall_is_refused_and_the_times_around_it_are_not() {
    let mut member = Member::start("", "a");
    let before = member.put();
    member.run(20_000);
    let stalled_ms = member.now_ms;
    member.now_ms += 15_000;
    for _ in 0..2 {
        member.put_value("caught up");
        assert_eq!(
            member.observe(Contact::Follows(0, member.now_ms)),
            member.now_ms == stalled_ms + 15_000
        );
        member.now_ms += 100;
    }
    member.run(6_000);
    assert_eq!(member.restore(Time(stalled_ms - 5_000)), Ok(before));
    let refusal = member.restore(Time(stalled_ms + 10_000)).unwrap_err();
    assert!(refusal.contains("one of the revisions 3 to 5"), "{refusal}");
    assert_eq!(member.restore(Time(member.now_ms)), Ok(before + 2));
}

/// The first writer has one mark for two entries, and stores only the first entry. Its successor has applied that one much earlier.
#[test]
fn entries_that_a_writer_left_without_a_mark_are_not_dated_by_its_successor() {
    let mut member = Member::start("", "a");
    let mut options = OPTIONS;
    options.segment_bytes = 1;
    member.restart("", options);
    member.run(2_000);
    let first_ms = member.now_ms;
    member.put_value("early");
    member.put_value("late");
    member.now_ms += 60_000;
    member.run(1_000);
    assert_eq!(member.archived().end.position.index, 2);

    member.restart("", OPTIONS);
    for (index, revision, time_ms) in [(2, 3, first_ms), (3, 4, first_ms + 60_000)] {
        member.state.times.record(TimeMark {
            index,
            revision,
            time_ms,
        });
    }
    member.run(6_000);
    let refusal = member.restore(Time(first_ms + 30_000)).unwrap_err();
    assert!(refusal.contains("one of the revisions 2 to 4"), "{refusal}");
    assert_eq!(member.restore(Time(first_ms + 60_000)), Ok(4));
}

#[test]
fn clock_that_was_ahead_for_one_put_spoils_no_later_time() {
    let mut member = Member::start("", "a");
    let before = member.put();
    let before_ms = member.now_ms - 6_000;
    member.ahead_ms = 2 * HOUR_MS;
    member.run(1_000);
    member.put();
    let wrong_ms = member.now_ms - 1_000;
    member.ahead_ms = 0;
    let revision = (0..5).map(|_| member.put()).last();
    let time_ms = member.now_ms - 1_000;
    let last = member.put();
    assert_eq!(member.restore(Time(time_ms)).ok(), revision);
    assert_eq!(member.restore(Time(before_ms)), Ok(before));
    assert!(member.restore(Time(wrong_ms)).is_err());
    assert_eq!(member.restore(Latest), Ok(last));
}

/// Lets days pass, with a put on each.
fn pass_days(member: &mut Member, days: u64) {
    for _ in 0..days {
        member.now_ms += DAY_MS;
        member.put();
    }
}

#[test]
fn one_jump_of_the_clock_deletes_nothing() {
    let mut member = Member::start("", "a");
    pass_days(&mut member, 3);
    member.ahead_ms = 30 * DAY_MS;
    for _ in 0..3 {
        let mut options = OPTIONS;
        options.base_log_bytes_min = 1;
        member.restart("", options);
        member.put();
    }
    assert!(member.names(".db").len() > 5);
    assert_eq!(member.restore(Revision(2)), Ok(2));
}

#[test]
fn time_that_really_passes_deletes_what_is_before_the_window() {
    let mut member = Member::start("", "a");
    pass_days(&mut member, 12);
    assert!(member.restore(Revision(4)).is_err());
    assert!(member.restore(Time(member.now_ms - 7 * DAY_MS)).is_ok());
}

#[test]
fn refusal_of_a_time_before_a_clock_fell_behind_names_its_revision() {
    let mut member = Member::start("", "a");
    member.ahead_ms = 2 * HOUR_MS;
    let _ = member.put();
    let before = member.put();
    let time_ms = member.now_ms + member.ahead_ms - 2_000;
    member.ahead_ms = 0;
    member.put();
    member.ahead_ms = 2 * HOUR_MS;
    member.run(2_000);
    let last = member.put();
    let refusal = member.restore(Time(time_ms)).unwrap_err();
    assert!(
        refusal.contains(&format!("revisions {before} to {last}")),
        "{refusal}"
    );
}
