//! Tests of an archive with many more segments than a page or a run has.
use quorate_archive::{Catalog, ListingSizes, Replay, Scope, Selector, Target, verify};

use crate::member::{Member, OPTIONS, with_options};

const SEGMENTS: usize = 60;
const SIZES: ListingSizes = ListingSizes {
    page_names: 7,
    run_segments: 25,
};

/// Returns a member with one segment for each put, and the selector, time and revision after each.
fn long_archive() -> (Member, Vec<(Selector, u64, i64)>) {
    let mut member = Member::start("", "a");
    member.archive = member.archive.clone().with_sizes(SIZES);
    let mut moments = Vec::new();
    for _ in 0..SEGMENTS {
        member.put_value("value");
        member.run(2 * OPTIONS.interval_ms);
        let archived = member.archived();
        let selector = Selector {
            timeline: archived.timeline,
            branch: Some(archived.end.position.hash),
        };
        moments.push((selector, member.now_ms - 1, archived.end.revision));
    }
    (member, moments)
}

#[test]
fn catalog_has_runs_in_place_of_segments() {
    let (member, _) = long_archive();
    let catalog = Catalog::load(&member.archive).unwrap();
    let counts = Vec::from_iter(catalog.timelines[0].runs.iter().map(|run| run.count));
    assert_eq!(counts, [25, 25, 10]);
}

#[test]
fn each_moment_and_branch_inside_a_run_is_found() {
    let (member, moments) = long_archive();
    let catalog = Catalog::load(&member.archive).unwrap();
    for (selector, time_ms, revision) in moments {
        assert_eq!(member.restore(Target::Revision(revision)), Ok(revision));
        let scope = Scope {
            selector: Some(selector),
            ..Scope::default()
        };
        let plan = catalog.plan(&member.archive, Target::Time(time_ms), scope);
        assert_eq!(plan.unwrap().revision, revision);
    }
}

#[test]
fn damage_inside_a_run_is_named_and_spares_earlier_moments() {
    let (member, moments) = long_archive();
    let damaged = member.names("/log/").remove(30);
    member.store.objects().insert(damaged.clone(), "x".into());
    let (_, _, revision) = moments[29];
    assert_eq!(member.restore(Target::Revision(revision)), Ok(revision));
    let error = member.restore(Target::Revision(revision + 1)).unwrap_err();
    assert!(error.contains(&damaged), "{error}");
    let catalog = Catalog::load(&member.archive).unwrap();
    let verified = with_options(|options| verify(&member.archive, &catalog.timelines[0], options));
    let problems = verified.unwrap().problems;
    assert!(
        matches!(&problems[..], [only] if only.to_string().contains(&damaged)),
        "{problems:?}"
    );
}

#[test]
fn segment_that_is_deleted_after_the_listing_fails_the_restore() {
    let (member, _) = long_archive();
    let catalog = Catalog::load(&member.archive).unwrap();
    let plan = catalog
        .plan(&member.archive, Target::Latest, Scope::default())
        .unwrap();
    let deleted = member.names("/log/").remove(30);
    member.store.objects().remove(&deleted);
    let replay = with_options(|options| Replay::run(&member.archive, &plan, options));
    assert!(matches!(
        replay,
        Err(quorate_archive::Error::MissingEntries { .. })
    ));
}

#[test]
fn timeline_is_deleted_page_by_page() {
    let (member, _) = long_archive();
    let count = member.names("").len();
    let timeline = member.archive.timelines().unwrap()[0];
    assert_eq!(member.archive.delete_timeline(timeline).unwrap(), count);
    assert_eq!(member.names(""), [""; 0]);
}
