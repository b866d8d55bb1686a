//! Tests of the choice of objects, on every archive that can be made from a small graph.
//!
//! The history has four positions. There is a segment from each to each later one, and a base at all but the last.
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_archive::{Archive, Catalog, Error, MemoryStore, Replay, Scope, Target};
use quorate_core::Contact;

use crate::member::{Member, OPTIONS, with_options};

const LAST: usize = 3;
/// Revision at the first position.
const FIRST_REVISION: i64 = 2;
/// Time between two entries, in which a writer replaces a lost base.
const ENTRY_MS: u64 = 320_000;
/// One in so many archives is restored. The others are only checked.
const RESTORED_ONE_IN: usize = 97;

/// A segment, or a base if it ends where it begins.
struct Object {
    from: usize,
    to: usize,
    name: String,
    bytes: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Missing,
    Damaged,
    Intact,
}

/// Returns the object that a writer stores between two positions, and the time of each entry.
fn write(from: usize, to: usize) -> (Object, Vec<u64>) {
    let mut member = Member::start("", "a");
    let mut times = vec![member.now_ms];
    for position in 1..=to {
        member.put_value("value");
        times.push(member.now_ms);
        if position == to {
            member.store.objects().retain(|_, _| from != to);
        }
        if position == from || position == to {
            member.run(ENTRY_MS);
            continue;
        }
        for _ in 0..ENTRY_MS / 1_000 {
            member.observe(Contact::Alone);
            member.now_ms += 1_000;
        }
    }
    let part = if from == to { ".db" } else { "/log/" };
    let name = member.names(part).pop().unwrap();
    let bytes = member.store.objects()[&name].clone();
    let object = Object {
        from,
        to,
        name,
        bytes,
    };
    (object, times)
}

fn objects() -> Vec<Object> {
    let spans = (0..LAST).flat_map(|from| (from..=LAST).map(move |to| (from, to)));
    spans.map(|(from, to)| write(from, to).0).collect()
}

fn archive_of(objects: &[Object], states: &[State]) -> Archive {
    let store = Arc::new(MemoryStore::new(1));
    for (object, state) in objects.iter().zip(states) {
        let mut bytes = object.bytes.to_vec();
        match state {
            State::Missing => continue,
            State::Damaged => *bytes.last_mut().unwrap() ^= 1,
            State::Intact => {}
        }
        store.objects().insert(object.name.clone(), bytes.into());
    }
    Archive::new(store, None)
}

/// Returns true if intact objects lead from a base at or before a position to it, or past it.
fn is_reached(objects: &[Object], states: &[State], position: usize) -> bool {
    let mut reached = [false; LAST + 1];
    let intact = objects
        .iter()
        .zip(states)
        .filter(|(_, state)| **state == State::Intact);
    for (object, _) in intact {
        reached[object.to] |= match object.from == object.to {
            true => object.from <= position,
            false => reached[object.from],
        };
    }
    reached[position..].contains(&true)
}

/// Returns the revision of a restore, unless it fails or says that the archive ends too early.
fn restore(archive: &Archive, target: Target, replays: bool) -> Option<i64> {
    let catalog = Catalog::load(archive).unwrap();
    let plan = catalog.plan(archive, target, Scope::default()).ok()?;
    let revision = plan.check(archive).ok().map(|_| plan.revision);
    if replays {
        let replay = with_options(|options| Replay::run(archive, &plan, options));
        assert_eq!(replay.ok().map(|replay| replay.revision()), revision);
    }
    revision.filter(|_| !plan.is_past_end)
}

/// Returns each assignment of states to the objects. A short run leaves out the segments that begin at the first position, but one.
fn all_states(objects: &[Object]) -> Vec<Vec<State>> {
    let mut all = vec![Vec::new()];
    for object in objects {
        let states = match object.from == 0 && object.to % 2 == 1 {
            true => test_size::pick(&STATES[..1], &STATES[..]),
            false => &STATES[..],
        };
        let extend = |known: &Vec<State>| {
            let longer = states.iter().map(|state| [&known[..], &[*state]].concat());
            Vec::from_iter(longer)
        };
        all = all.iter().flat_map(extend).collect();
    }
    all
}

const STATES: [State; 3] = [State::Missing, State::Damaged, State::Intact];

fn revision_at(position: usize) -> i64 {
    FIRST_REVISION + i64::try_from(position).unwrap()
}

/// Checks that no result is lost when a missing object appears, damaged or intact.
fn assert_monotonic(results: &BTreeMap<Vec<State>, Option<i64>>) {
    for (states, result) in results.iter().filter(|(_, result)| result.is_some()) {
        for at in (0..states.len()).filter(|at| states[*at] == State::Missing) {
            for state in [State::Damaged, State::Intact] {
                let mut more = states.clone();
                more[at] = state;
                let other = results.get(&more).unwrap_or(result);
                assert_eq!(other, result, "{states:?}, and then {state:?} at {at}");
            }
        }
    }
}

fn results(objects: &[Object], target: Target) -> BTreeMap<Vec<State>, Option<i64>> {
    let mut results = BTreeMap::new();
    for (number, states) in all_states(objects).into_iter().enumerate() {
        let archive = archive_of(objects, &states);
        let result = restore(&archive, target, number % RESTORED_ONE_IN == 0);
        results.insert(states, result);
    }
    results
}

#[test]
fn revision_is_restored_whenever_intact_objects_reach_it() {
    let objects = objects();
    for position in test_size::sample(2, [2, 1, 3]) {
        let revision = revision_at(position);
        let results = results(&objects, Target::Revision(revision));
        assert_monotonic(&results);
        for (states, result) in results {
            let expected = is_reached(&objects, &states, position).then_some(revision);
            assert_eq!(result, expected, "position {position} of {states:?}");
        }
    }
}

#[test]
fn further_object_never_breaks_the_restore_of_a_time() {
    let objects = objects();
    let (_, times) = write(0, LAST);
    let results = results(&objects, Target::Time(times[2] - 1));
    assert_monotonic(&results);
    assert!(results.values().flatten().all(|r| *r == revision_at(1)));
    assert_eq!(results.last_key_value().unwrap().1, &Some(revision_at(1)));
}

#[test]
fn newest_moment_is_restored_whenever_intact_objects_reach_it() {
    let objects = objects();
    for (states, result) in results(&objects, Target::Latest) {
        let listed = objects
            .iter()
            .zip(&states)
            .filter(|(_, state)| **state != State::Missing);
        let last = listed.map(|(object, _)| object.to).max().unwrap_or(0);
        if is_reached(&objects, &states, last) {
            assert_eq!(result, Some(revision_at(last)), "{states:?}");
        }
        // Damage must not pass an earlier moment off as the newest one.
        let undamaged = states.iter().map(|state| match state {
            State::Damaged => State::Intact,
            state => *state,
        });
        if result.is_some() && is_reached(&objects, &Vec::from_iter(undamaged), last) {
            assert_eq!(result, Some(revision_at(last)), "{states:?}");
        }
    }
}

#[test]
fn no_route_crosses_a_salvage() {
    let mut member = Member::start("", "a");
    member.put();
    member.state.salvage_mark = 1;
    member.restart("", OPTIONS);
    member.run(6_000);
    member.put();
    let salvaged = member.names(".db").remove(1);
    let mut bytes = member.store.objects()[&salvaged].to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    member
        .store
        .objects()
        .insert(salvaged.clone(), bytes.into());
    let error = member.replay(Target::Latest).err().unwrap();
    assert!(matches!(error, Error::Object { name, .. } if name == salvaged));
}
