//! Tests of a healthy quorum beside a member of an earlier history.

use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Binary, Failure, Server, ServerSetup, ctl};

use super::site::{ALL, Site};
use super::wait_for;
use crate::assertions::assert_has;
use crate::launch::{quorate, start_cluster};
use crate::machine::share_machine;

/// Adds a fourth member, and waits until it has the key `late`.
fn grow(site: &Site, binary: &Binary, flag: &str) -> (ServerSetup, Server) {
    let setup = ServerSetup::new(binary).unwrap();
    let url = setup.peer_url();
    wait_for(&url, || {
        site.ctl(0, &format!("member add m3 --peer-urls={url} {flag}"));
        ALL.map(|n| site.ctl(n, "member list")).concat()
    });
    let others = ALL.map(|n| format!("m{n}={}", site.peer_url(n))).join(",");
    let setup = setup.with_args(&[
        "--name=m3",
        "--initial-cluster-state=existing",
        &format!("--initial-cluster={others},m3={url}"),
    ]);
    let server = setup.spawn().unwrap();
    site.put(0, "late");
    wait_for("value-of-late", || {
        ctl(&setup.endpoint(), "get late --consistency=s")
    });
    (setup, server)
}

/// Checks that the outsider exits with its files, and that the cluster reports it and keeps serving.
fn expect_exit(site: &Site, setup: &ServerSetup, outsider: &mut Server) {
    site.put(0, "new");
    let status = eventually("an exit", || {
        outsider.poll()?.ok_or_else(|| Failure::new(setup.log()))
    });
    assert_eq!(status.code(), Some(1));
    assert_has(
        &outsider.log_since_start(),
        &["holds another history", "its files are unchanged"],
    );
    site.expect_key(&ALL, "new");
    wait_for(
        &format!("{} has a different lineage", setup.peer_endpoint()),
        || site.ctl(0, "doctor"),
    );
    assert!(
        ALL.iter()
            .all(|n| !site.data_dir(*n).join("member/lost.json").exists())
    );
}

#[test]
fn learner_that_outlives_a_rollback_stops_nobody() {
    let _turn = share_machine();
    let mut site = Site::with_data(&[]);
    site.kill(&ALL);
    site.copy_volumes(&ALL, "old");
    site.serve(&ALL, &[]);
    let (setup, mut outsider) = grow(&site, &quorate(), "--learner");
    site.kill(&ALL);
    site.return_volumes(&ALL, "old");
    site.serve(&ALL, &[]);
    expect_exit(&site, &setup, &mut outsider);
}

#[test]
fn forgotten_voter_stops_no_rebuilt_cluster_whether_it_runs_or_boots() {
    let _turn = share_machine();
    let mut site = Site::with_data(&[]);
    let (setup, mut outsider) = grow(&site, &quorate(), "--learner=false");
    site.kill(&ALL);
    wait_for("no leader", || ctl(&setup.endpoint(), "endpoint status"));
    site.take_volumes(&ALL, "old");
    site.serve(&ALL, &[]);
    expect_exit(&site, &setup, &mut outsider);
    expect_exit(&site, &setup, &mut setup.spawn().unwrap());
}

#[test]
fn forgotten_leader_stops_no_rebuilt_cluster() {
    let _turn = share_machine();
    let mut site = Site::with_data(&[]);
    let (setup, mut outsider) = grow(&site, &quorate(), "--learner=false");
    outsider.terminate().unwrap();
    // It still takes itself for the leader when the others return.
    let mut outsider = setup.spawn_with(&["--election-timeout=5000"]).unwrap();
    outsider.wait_ready().unwrap();
    let status = || ctl(&setup.endpoint(), "endpoint status");
    wait_for(", true, false, ", || {
        let id = status().split(", ").nth(1).unwrap_or("0").to_owned();
        ALL.map(|n| site.ctl(n, &format!("move-leader {id}")))
            .concat()
            + &status()
    });
    site.kill(&ALL);
    site.take_volumes(&ALL, "old");
    site.serve(&ALL, &[]);
    expect_exit(&site, &setup, &mut outsider);
}

#[test]
fn cluster_that_is_restored_while_an_old_member_runs_can_lose_its_leader() {
    let _turn = share_machine();
    let mut site = Site::with_data(&[]);
    let backup = site.save_backup(0);
    site.put(2, "abandoned");
    for members in [&ALL[..2], &ALL[2..]] {
        site.kill(members);
        site.take_volumes(members, "old");
        members.iter().for_each(|n| site.restore(*n, &backup));
        if members.len() == 2 {
            wait_for("no leader", || site.ctl(2, "endpoint status"));
        }
        site.serve(members, &[]);
    }
    site.expect_three_voters();
    let is_leader = |n: &usize| site.ctl(*n, "endpoint status").contains(", true, false, ");
    let leader = ALL.into_iter().find(is_leader).unwrap_or(0);
    site.kill(&[leader]);
    site.put((leader + 1) % 3, "new");
}

#[test]
fn first_member_that_bootstraps_again_stops_no_voter_with_the_data() {
    let _turn = share_machine();
    let mut site = Site::new();
    let peers = ALL.map(|n| format!("m{n}={}", site.peer_url(n)));
    let first = |count: usize| format!("--initial-cluster={}", peers[..count].join(","));
    site.serve(&[0], &[&first(1)]);
    for n in [1, 2] {
        wait_for(&site.peer_url(n), || {
            site.ctl(
                0,
                &format!("member add m{n} --peer-urls={}", site.peer_url(n)),
            );
            site.ctl(0, "member list --consistency=s")
        });
        site.serve(&[n], &[&first(n + 1), "--initial-cluster-state=existing"]);
    }
    site.put(0, "old");
    site.expect_key(&ALL, "old");
    site.kill(&ALL);
    site.take_volumes(&[0], "lost");
    site.serve(&[0], &[&first(1)]);
    site.put(0, "new");

    site.start(&[1], &[]);
    // A member without a leader yields to another history after ten seconds.
    std::thread::sleep(std::time::Duration::from_secs(14));
    site.serve(&[2], &[]);
    site.expect_key(&[1, 2], "old");
}

#[test]
fn log_says_why_members_of_different_snapshots_elect_nobody() {
    let _turn = share_machine();
    let source = Site::with_data(&[]);
    let mut site = Site::new();
    for n in ALL {
        source.put(0, "more");
        site.restore(n, &source.save_backup(0));
    }
    drop(source);
    site.start(&ALL, &[]);
    site.wait_logged(0, "choose the member whose data you want");
}

#[test]
#[ignore = "needs a real etcd"]
fn forgotten_etcd_learner_stops_no_rebuilt_cluster() {
    let _turn = share_machine();
    let mut site = Site::with_data(&[]);
    let (setup, _outsider) = grow(&site, &Binary::etcd().unwrap(), "--learner");
    site.kill(&ALL);
    site.take_volumes(&ALL, "old");
    site.serve(&ALL, &[]);
    wait_for(
        &format!("{} has a different lineage", setup.peer_endpoint()),
        || site.ctl(0, "doctor"),
    );
    site.put(0, "new");
    site.expect_key(&ALL, "new");
}

#[test]
#[ignore = "needs a real etcd"]
fn empty_initial_member_stops_if_later_etcd_members_have_its_cluster() {
    let _turn = share_machine();
    let mut cluster = start_cluster(&[]);
    for place in [1, 2] {
        cluster.remove(place).unwrap();
        cluster.move_peer_address(place).unwrap();
        cluster
            .add(place, Some(&Binary::etcd().unwrap()), false)
            .unwrap();
    }
    cluster.kill(0).unwrap();
    cluster.member(0).wipe().unwrap();
    // Its first look at the initial members finds nobody.
    (1..3).for_each(|place| cluster.pause(place, true).unwrap());
    let log = cluster.member(0).log_path();
    std::fs::remove_file(&log).unwrap();
    cluster.begin_start(0).unwrap();
    wait_for("starting a new election", || {
        std::fs::read_to_string(&log).unwrap()
    });
    (1..3).for_each(|place| cluster.pause(place, false).unwrap());
    wait_for("data was lost", || std::fs::read_to_string(&log).unwrap());
}
