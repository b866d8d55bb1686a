//! Tests of the writer's checks, and of rehearsals.
use quorate_archive::{
    Catalog, Error, Notice, Rehearsal, Report, Target, Timeline, TimelineId, WriterOptions,
};

use crate::member::{Member, OPTIONS, with_keys, with_options};

const IDLE_CHECK_MS: u64 = 305_000;

fn breaks(member: &Member) -> usize {
    let is_break = |notice: &&Notice| matches!(notice, Notice::Broken(..));
    member.notices.iter().filter(is_break).count()
}

#[test]
fn lost_segment_is_noticed_within_a_minute_of_writes_and_mended() {
    let mut member = Member::start("", "a");
    (0..3).for_each(|_| _ = member.put());
    let lost = member.names("/log/").remove(1);
    member.store.objects().remove(&lost);
    assert!(member.restore(Target::Latest).is_err());
    let revision = (0..11).map(|_| member.put()).last();
    assert_eq!(member.restore(Target::Latest).ok(), revision);
    assert_eq!((breaks(&member), member.names(".db").len()), (1, 2));
}

#[test]
fn segment_that_is_cut_or_changed_gets_a_base_after_it() {
    for is_cut in [true, false] {
        let mut member = Member::start("", "a");
        (0..3).for_each(|_| _ = member.put());
        let name = member.names("/log/").remove(1);
        let mut bytes = member.store.objects()[&name].to_vec();
        match is_cut {
            true => _ = bytes.pop(),
            false => *bytes.last_mut().unwrap() ^= 1,
        }
        member.store.objects().insert(name, bytes.into());
        let revision = (0..if is_cut { 11 } else { 22 })
            .map(|_| member.put())
            .last();
        assert_eq!(member.restore(Target::Latest).ok(), revision);
    }
}

#[test]
fn revision_of_the_base_after_a_damaged_segment_is_restored() {
    let mut member = Member::start("", "a");
    let revisions = [(); 3].map(|()| member.put());
    let name = member.names("/log/").remove(1);
    member
        .store
        .objects()
        .entry(name.clone())
        .and_modify(|bytes| bytes.truncate(9));
    member.run(IDLE_CHECK_MS);
    assert_eq!(member.archived().end.revision, revisions[2]);

    let replay = member.replay(Target::Revision(revisions[2])).unwrap();
    assert_eq!(replay.revision(), revisions[2]);
    assert!(replay.skipped[0].to_string().contains(&name));
    let restore = |at: usize| member.restore(Target::Revision(revisions[at]));
    assert_eq!(restore(0), Ok(revisions[0]));
    assert!(restore(1).unwrap_err().contains(&name));
}

#[test]
fn object_that_is_cut_is_replaced_also_by_a_writer_that_has_not_stored_it() {
    for (part, at, restarts, has_note) in [
        (".db", 0, false, true),
        (".db", 0, true, true),
        (".db", 0, true, false),
        ("/log/", 30, true, true),
    ] {
        let mut member = Member::start("", "a");
        (0..60).for_each(|_| _ = member.put());
        let name = member.names(part).remove(at);
        member
            .store
            .objects()
            .entry(name)
            .and_modify(|bytes| bytes.truncate(bytes.len() - 1));
        member
            .store
            .objects()
            .retain(|name, _| has_note || !name.ends_with(".verified"));
        assert!(
            member
                .restore(Target::Latest)
                .unwrap_err()
                .contains("is truncated")
        );
        if restarts {
            member.restart("", OPTIONS);
        }
        let revision = (0..11).map(|_| member.put()).last();
        assert_eq!(member.restore(Target::Latest).ok(), revision);
    }
}

#[test]
fn state_that_has_changed_outside_the_log_gets_a_base_at_once() {
    for (unarchived, mark) in [(0, 0), (3, 1)] {
        let mut member = Member::start("", "a");
        let before = member.put();
        (0..unarchived).for_each(|_| member.put_value("late"));
        member.state.salvage_mark = mark;
        member.salvage();
        let revision = member.put();
        assert_eq!(member.restore(Target::Latest), Ok(revision));
        assert_eq!(member.restore(Target::Revision(before)), Ok(before));
    }
}

#[test]
fn emptied_store_is_mended_while_nobody_writes() {
    let mut member = Member::start("", "a");
    let revision = member.put();
    member.store.objects().clear();
    member.run(IDLE_CHECK_MS);
    assert_eq!(member.restore(Target::Latest), Ok(revision));
}

#[test]
fn nothing_counts_as_archived_while_the_base_cannot_be_read() {
    let mut member = Member::start("", "a");
    let revision = member.put();
    let base = member.names(".db").remove(0);
    let zeros = vec![0; member.store.objects()[&base].len()];
    member.store.objects().insert(base, zeros.into());
    let is_reported = |_| {
        member.run(1_000);
        member.archived().end.revision == 0
    };
    assert!((0..IDLE_CHECK_MS / 1_000).any(is_reported));
    member.run(2_000);
    assert_eq!(member.archived().end.revision, revision);
    assert_eq!(member.restore(Target::Latest), Ok(revision));
}

#[test]
fn member_whose_key_was_replaced_restores_with_the_new_one() {
    let mut member = Member::start("1", "a");
    member.put();
    member.restart("2", OPTIONS);
    let revision = member.put();
    assert_eq!(member.restore(Target::Latest), Ok(revision));
}

#[test]
fn new_first_key_gets_a_base_in_the_same_timeline() {
    let mut member = Member::start("1", "a");
    let timeline = member.archived().timeline;
    member.restart("21", OPTIONS);
    member.put();
    let revision = member.put();
    assert_eq!((member.archived().timeline, breaks(&member)), (timeline, 0));
    member.archive = with_keys(&member.store, "2");
    assert_eq!(member.restore(Target::Latest), Ok(revision));
}

#[test]
fn other_settings_get_a_base() {
    let mut member = Member::start("", "a");
    let mut options = OPTIONS;
    for (min_ttl_s, bases) in [(2, 1), (8, 2)] {
        options.settings.min_ttl_s = min_ttl_s;
        member.restart("", options);
        member.put();
        assert_eq!(member.names(".db").len(), bases);
    }
}

#[test]
fn base_of_a_member_that_has_differed_is_replaced_and_refused() {
    let mut member = Member::start("", "a");
    let options = WriterOptions {
        member_id: 2,
        ..OPTIONS
    };
    member.restart("", options);
    let before = member.put();
    let _ = member.put();
    for (id, bases) in [(3, 1), (1, 2)] {
        member.writer.hear(&Report {
            diverged: Some((id, 3)),
            ..Report::default()
        });
        member.run(3_000);
        assert_eq!(member.names(".db").len(), bases);
    }
    assert!(member.replay(Target::Latest).unwrap().skipped.is_empty());
    let refusal = member.restore(Target::Revision(before)).unwrap_err();
    assert!(refusal.contains("is suspect"), "{refusal}");
}

#[test]
fn rehearsal_finds_another_state_and_its_report_brings_a_base() {
    let mut member = Member::start("", "a");
    let mut other = Member::start("", "b");
    let revision = member.put();
    other.put();
    let rehearse = |of: &Member| -> Result<Option<i64>, Error> {
        let archived = member.archived();
        let rehearsal = Rehearsal::begin(&of.state.handles())?;
        let timeline = Timeline {
            cluster_id: OPTIONS.cluster_id,
            id: archived.timeline,
        };
        with_options(|options| rehearsal.run(&member.archive, timeline, archived, options))
    };
    assert_eq!(rehearse(&member).unwrap(), Some(revision));
    let error = rehearse(&other).unwrap_err().to_string();
    assert!(
        error.contains("do not match this member's HashKV"),
        "{error}"
    );
    assert_eq!(member.names(".suspect").len(), 1);
    member.writer.hear(&Report {
        failed_base_ms: Some(member.archived().base_time_ms),
        ..Report::default()
    });
    member.run(IDLE_CHECK_MS);
    assert_eq!(member.names(".db").len(), 2);
}

#[test]
fn stop_is_noted_until_a_writer_goes_on() {
    let mut member = Member::start("", "a");
    let is_stopped =
        |member: &Member| Catalog::load(&member.archive).unwrap().timelines[0].is_stopped();
    member.writer.close(&mut member.state).unwrap();
    assert!(is_stopped(&member));
    member.restart("", OPTIONS);
    member.run(1_000);
    assert!(!is_stopped(&member));
}

#[test]
fn entries_that_two_writers_have_stored_are_one_branch() {
    let mut member = Member::start("", "a");
    member.put();
    let others = member.names("/log/");
    let hidden = Vec::from_iter(
        others
            .iter()
            .map(|name| member.store.objects().remove_entry(name).unwrap()),
    );
    member.put_value("later");
    member.restart("", OPTIONS);
    member.run(6_000);
    member.store.objects().extend(hidden);
    let catalog = Catalog::load(&member.archive).unwrap().timelines.remove(0);
    let branches = catalog.branches(&member.archive).unwrap();
    assert_eq!((catalog.chains.len(), branches.len()), (2, 1));
}

#[test]
fn lost_note_about_another_timeline_is_put_back() {
    let mut member = Member::start("", "a");
    member.put();
    let segment = member.names("/log/").remove(0);
    let own = member.archived().timeline;
    let other = segment.replace(&own.to_string(), &TimelineId(own.0 + 1).to_string());
    let bytes = member.store.objects()[&segment].clone();
    member.store.objects().insert(other, bytes);
    member.run(3 * IDLE_CHECK_MS);
    let note = member.names(".covers").remove(0);
    member.store.objects().remove(&note);
    member.run(IDLE_CHECK_MS);
    assert_eq!(member.names(".covers"), [note]);
}
