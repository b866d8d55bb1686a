use quorate_proto::ClusterId;

use super::*;
use crate::peers::RunningCluster;

const CLUSTER: u64 = 7;

/// Returns the members `m1`, `m2` and so on, with these URLs.
fn members(urls: &[&str]) -> Vec<Member> {
    let member = |(id, url): (u64, &&str)| Member {
        id,
        name: format!("m{id}"),
        peer_ur_ls: vec![(*url).to_owned()],
        ..Member::default()
    };
    (1..).zip(urls).map(member).collect()
}

fn own(cluster_id: u64) -> LineageSummary {
    LineageSummary {
        cluster_id,
        ..LineageSummary::default()
    }
}

fn list(urls: &[&str]) -> PeerUrlsByName {
    let members = members(urls).into_iter();
    members.map(|m| (m.name, m.peer_ur_ls)).collect()
}

fn addresses(url: &str) -> OwnAddresses {
    OwnAddresses(vec![vec![url.to_owned()]])
}

/// Returns the move of `m1`, which has run at `a`, after a start with this list and the `stored` members.
fn started(listed: &[&str], stored: &[Member]) -> Move {
    started_after(addresses("a"), listed, stored)
}

fn started_after(mut addresses: OwnAddresses, listed: &[&str], stored: &[Member]) -> Move {
    let advertised = vec![listed[0].to_owned()];
    let mut state = Move::new(1, "m1".to_owned(), advertised, list(listed));
    state.note_start(&own(CLUSTER), stored, &mut addresses);
    state.observe(stored);
    state
}

/// Applies the updates of a move. Returns the ids of the updated members.
fn apply_all(state: &mut Move, members: &mut [Member]) -> Vec<u64> {
    let mut ids = Vec::new();
    while let Some((id, urls)) = state.next_update(members) {
        let is_taken = |other: &Member| other.id != id.0 && other.peer_ur_ls == urls;
        assert!(!members.iter().any(is_taken), "{urls:?} in {members:?}");
        let updated = members.iter_mut().find(|member| member.id == id.0);
        updated.unwrap().peer_ur_ls = urls;
        ids.push(id.0);
        assert!(ids.len() <= 2 * members.len(), "{members:?}");
    }
    ids
}

/// Returns the answer of `m2` at `url`. Without a `flag` it runs etcd.
fn answer(url: &str, members: Vec<Member>, flag: Option<&[&str]>) -> Answer {
    Answer {
        urls: vec![url.to_owned()],
        is_caller: false,
        reply: Reply::Members(RunningCluster {
            cluster_id: ClusterId(CLUSTER),
            members,
        }),
        summary: flag.map(|urls| LineageSummary {
            member_id: 2,
            new_peer_urls: Some(list(urls)),
            ..LineageSummary::default()
        }),
    }
}

#[test]
fn members_reach_any_addresses_including_those_of_each_other() {
    let addresses = ["a", "b", "c", "x", "y", "z"];
    for number in 0..addresses.len().pow(3) {
        let new = [1, 6, 36].map(|step| addresses[number / step % addresses.len()]);
        if new[0] == "a" || BTreeSet::from(new).len() < new.len() {
            continue;
        }
        let mut stored = members(&["a", "b", "c"]);
        assert!(apply_all(&mut started(&new, &stored), &mut stored).len() <= 4);
        assert_eq!(stored, members(&new));
    }
}

#[test]
fn member_records_its_own_url_last_and_nothing_if_that_is_current() {
    let mut stored = members(&["a", "b", "c"]);
    let mut state = started(&["a", "y", "z"], &stored);
    assert_eq!(apply_all(&mut state, &mut stored), [0; 0]);
    assert_eq!(state.unsettled(&stored), [MemberId(2), MemberId(3)]);
    let mut state = started(&["x", "y", "z"], &stored);
    assert_eq!(apply_all(&mut state, &mut stored), [2, 3, 1]);
    assert_eq!(state.unsettled(&stored), []);
}

#[test]
fn late_member_does_not_undo_an_update() {
    let mut state = started(&["x", "y", "z"], &members(&["a", "b", "c"]));
    let caught_up = members(&["x", "y", "later"]);
    assert_eq!(state.next_update(&caught_up), None);
    assert_eq!(
        state.candidates(&caught_up, &caught_up[2]),
        [["z"], ["later"]]
    );
}

#[test]
fn member_that_was_moved_by_hand_records_nothing() {
    let mut state = started(&["x", "y", "z"], &members(&["a", "b", "c"]));
    assert_eq!(state.next_update(&members(&["x", "b", "c"])), None);
}

#[test]
fn disputed_address_is_proven_only_by_the_own_list() {
    let listed = ["x", "y"];
    let mut state = Move::new(1, "m1".to_owned(), vec!["a".to_owned()], list(&listed));
    state.dispute_address();
    for flag in [None, Some(&[][..]), Some(&listed[..])] {
        assert_eq!(state.disputed_urls().unwrap(), ["a"]);
        let is_proven = state.prove_address(&answer("a", Vec::new(), flag));
        assert_eq!(is_proven, flag == Some(&listed));
    }
    assert_eq!(state.disputed_urls(), None);
}

#[test]
fn name_of_two_members_updates_neither() {
    let mut stored = members(&["a", "b", "c"]);
    stored[2].name = "m2".to_owned();
    let mut state = started(&["x", "y"], &stored);
    assert_eq!(apply_all(&mut state, &mut stored), [1]);
}

#[test]
fn only_a_peer_that_knows_the_current_address_is_dialed() {
    let old = members(&["a", "b"]);
    let new = members(&["x", "y"]);
    let no_flag: Option<&[&str]> = Some(&[]);
    let state = started(&["x", "y"], &old);
    assert_eq!(state.candidates(&old, &old[1]), [["y"]]);
    for (answer, finding) in [
        (answer("y", old.clone(), Some(&["x", "y"])), Finding::Found),
        (answer("y", new.clone(), None), Finding::Found),
        (answer("y", old.clone(), no_flag), Finding::Unaware),
        (answer("y", old[1..].to_vec(), no_flag), Finding::Unaware),
        (answer("b", old.clone(), None), Finding::Unaware),
        (
            answer("y", old.clone(), None),
            Finding::MovedFrom(vec!["b".to_owned()]),
        ),
    ] {
        assert_eq!(
            state.judge(&own(CLUSTER), &old, &old[1], &answer),
            finding,
            "{answer:?}"
        );
        assert_eq!(
            state.judge(&own(8), &old, &old[1], &answer),
            Finding::Absent
        );
    }

    let behind = answer("y", new[1..].to_vec(), no_flag);
    let settled = started(&["x", "y"], &new);
    assert_eq!(
        settled.judge(&own(CLUSTER), &new, &new[1], &behind),
        Finding::Found
    );
}

#[test]
fn updated_member_dials_a_peer_that_has_missed_the_update_unless_that_may_be_an_original() {
    let old = members(&["a", "b"]);
    let updated = members(&["x", "b"]);
    let behind = answer("b", old.clone(), Some(&["a", "b"]));
    let judge =
        |state: &Move, answer: &Answer| state.judge(&own(CLUSTER), &updated, &updated[1], answer);
    let unless_original = Finding::MovedFrom(vec!["a".to_owned()]);

    let state = started(&["x", "b"], &updated);
    assert_eq!(judge(&state, &behind), unless_original);
    assert_eq!(
        judge(&state, &answer("b", old.clone(), None)),
        unless_original
    );
    assert!(state.is_original(CLUSTER, &answer("a", old.clone(), None)));
    assert!(!state.is_original(CLUSTER, &answer("a", updated.clone(), None)));

    let mut with_leader = behind.clone();
    with_leader.summary.as_mut().unwrap().has_leader = true;
    assert_eq!(judge(&state, &with_leader), Finding::Unaware);

    // A copy that was moved by hand looks like an updated member, but has stored other URLs for its peers.
    let moved = members(&["x", "y"]);
    let finding = started(&["x", "b"], &moved).judge(&own(CLUSTER), &moved, &moved[1], &behind);
    assert_eq!(finding, Finding::Unaware);

    let copy = started(&["x", "b"], &old);
    assert_eq!(judge(&copy, &behind), Finding::Unaware);
    // An earlier release stores no addresses.
    for stored in [copy.addresses, OwnAddresses::default()] {
        let restarted_copy = started_after(stored, &["x", "b"], &updated);
        assert_eq!(judge(&restarted_copy, &behind), Finding::Unaware);
    }
}

#[test]
fn update_counts_although_it_is_only_in_the_log() {
    let old = members(&["a", "b"]);
    let logged = LineageSummary {
        member_id: 2,
        logged_peer_urls: [(1, vec!["x".to_owned()])].into(),
        ..LineageSummary::default()
    };
    let mut peer = answer("b", old.clone(), Some(&[]));
    let mut state = Move::new(1, "m1".to_owned(), vec!["x".to_owned()], list(&["x", "b"]));
    state.note_start(&logged, &old, &mut addresses("a"));
    state.observe(&old);
    let finding = state.judge(&own(CLUSTER), &old, &old[1], &peer);
    assert_eq!(finding, Finding::MovedFrom(vec!["a".to_owned()]));

    peer.summary = Some(logged);
    let finding = started(&["x", "b"], &old).judge(&own(CLUSTER), &old, &old[1], &peer);
    assert_eq!(finding, Finding::Found);
}

/// A new member that has restarted before its first entry lists nobody. A copy still has the address of the original's one.
#[test]
fn member_that_lists_nobody_is_dialed_only_if_a_flag_puts_the_two_together() {
    let mut stored = members(&["x", "b"]);
    stored[1].name.clear();
    for (own_list, its_list, finding) in [
        (&["x"][..], &["x", "b"][..], Finding::Found),
        (&["x", "b"], &[], Finding::Found),
        (&["x", "y"], &["a", "b"], Finding::Unaware),
        (&["x", "b"], &["a", "b"], Finding::Unaware),
        (&["x", "y"], &[], Finding::Unaware),
    ] {
        let mut blank = answer("b", Vec::new(), Some(&[]));
        blank.summary.as_mut().unwrap().initial_cluster = list(its_list);
        let state = started(own_list, &stored);
        let found = state.judge(&own(CLUSTER), &stored, &stored[1], &blank);
        assert_eq!(found, finding, "{own_list:?} and {its_list:?}");
    }
}
