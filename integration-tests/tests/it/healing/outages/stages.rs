//! Outages of members, their disks and their data.

use std::fs;
use std::process::Command;
use std::time::Duration;

use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind, Stall};
use quorate_integration_tests::polling::{wait_for, wait_until};
use quorate_integration_tests::requests::put_request;
use quorate_integration_tests::{Client, ctl, ctl_ok, quoratectl, runtime, skip};
use quorate_proto::etcdserverpb::PutResponse;
use tokio::task::JoinSet;

use super::Diagnosis;
use crate::corruption::cluster_in_which_all_differ;
use crate::healing::site::{ALL, Site};
use crate::launch::{direct_cluster, new_member, quorate, start_member};

fn endpoints(site: &Site) -> String {
    ALL.map(|n| site.endpoint(n)).join(",")
}

pub(super) fn kill_two_voters(diagnosis: &Diagnosis) {
    let mut site = Site::with_data(&[]);
    site.kill(&[1, 2]);
    diagnosis.expect(&endpoints(&site), "");
}

pub(super) fn kill_the_leader(diagnosis: &Diagnosis) {
    let mut cluster = direct_cluster(vec![quorate()], &[]);
    cluster.kill(cluster.wait_leader().unwrap()).unwrap();
    diagnosis.expect(&cluster.member(cluster.running()[0]).endpoint(), "");
}

pub(super) fn delete_the_only_members_files(diagnosis: &Diagnosis) {
    let (setup, _server) = start_member(&[]);
    wait_until("the deletion", || {
        fs::remove_dir_all(setup.data_dir()).is_ok()
    });
    diagnosis.expect(&setup.endpoint(), "");
}

pub(super) fn move_one_members_files(diagnosis: &Diagnosis) {
    let site = Site::with_data(&[]);
    site.take_volumes(&[0], "moved");
    diagnosis.expect(&endpoints(&site), "");
}

pub(super) fn force_a_cluster_while_others_lack_files(diagnosis: &Diagnosis) {
    let mut site = Site::with_data(&[]);
    site.kill(&[0]);
    site.put(1, "newest");
    site.take_volumes(&[1, 2], "moved");
    site.wait_logged(1, "no longer leads to");
    site.serve(&[0], &["--force-new-cluster"]);
    site.wait_logged(1, "its open files may have newer data");
    diagnosis.expect(&site.endpoint(1), "");
}

pub(super) fn fill_the_database(diagnosis: &Diagnosis) {
    let (setup, _server) = start_member(&["--quota-backend-bytes=1000000"]);
    let value = "x".repeat(100_000);
    let mut keys = 0..;
    wait_for("database space exceeded", || {
        let key = keys.next().unwrap();
        ctl(&setup.endpoint(), &format!("put {key} {value}"))
    });
    diagnosis.expect(&setup.endpoint(), "");
}

pub(super) fn fill_a_prefix(diagnosis: &Diagnosis) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("limits.yaml");
    fs::write(&path, "limits:\n- {prefix: /a/, keys: 2}\n").unwrap();
    let (setup, _server) = start_member(&[&format!("--limits-file={}", path.display())]);
    let mut keys = 0..;
    wait_for("its limit is 2", || {
        let key = keys.next().unwrap();
        ctl(&setup.endpoint(), &format!("put /a/{key} v"))
    });
    diagnosis.expect(&setup.endpoint(), "");
}

pub(super) fn start_a_shadow(diagnosis: &Diagnosis) {
    let (source, _source) = start_member(&[]);
    let (shadow, _shadow) = start_member(&[&format!("--shadow-of={}", source.endpoint())]);
    diagnosis.expect(&shadow.endpoint(), "");
}

pub(super) fn start_no_member(diagnosis: &Diagnosis) {
    diagnosis.expect(&new_member(&[]).endpoint(), "");
}

/// Starts a single member whose syncs take so much longer, unless this machine has no such disks.
fn member_on_a_slow_disk(delay_ms: u32) -> Option<Cluster> {
    if let Some(reason) = DiskKind::Slow.missing_requirement() {
        skip(&format!("slow disks: {reason}")).unwrap();
        return None;
    }
    let setup = ClusterSetup {
        disk: DiskKind::Slow,
        ..ClusterSetup::one_member(&quorate(), &["--memory-limit=128MiB"])
    };
    let cluster = Cluster::start(&setup).unwrap();
    cluster.stall_disk(0, Stall::slow(delay_ms)).unwrap();
    Some(cluster)
}

pub(super) fn slow_down_a_disk(diagnosis: &Diagnosis) {
    let Some(cluster) = member_on_a_slow_disk(200) else {
        return;
    };
    let endpoint = cluster.member(0).endpoint();
    for _ in 0..6 {
        ctl_ok(&endpoint, "put k v");
    }
    diagnosis.expect(&endpoint, "");
}

/// Sends far more writes than a member takes while one sync hangs.
pub(super) fn overload_a_member(diagnosis: &Diagnosis) {
    let Some(cluster) = member_on_a_slow_disk(0) else {
        return;
    };
    let endpoint = cluster.member(0).endpoint();
    cluster.stall_disk(0, Stall::HELD).unwrap();
    runtime().unwrap().block_on(async {
        let client = Client::connect(&endpoint).await.unwrap();
        let mut puts = JoinSet::new();
        for _ in 0..3_000 {
            let client = client.clone();
            let request = put_request("k", vec![b'v'; 50_000]);
            puts.spawn(async move { client.call::<_, PutResponse>("KV/Put", request).await });
            tokio::time::sleep(Duration::from_millis(5)).await;
            let mut ended = std::iter::from_fn(|| puts.try_join_next()?.unwrap().err());
            if ended.any(|error| error.message() == "etcdserver: too many requests") {
                return;
            }
        }
        panic!("no write was rejected");
    });
    cluster.stall_disk(0, Stall::FREE).unwrap();
    diagnosis.expect(&endpoint, "");
}

pub(super) fn let_all_members_diverge(diagnosis: &Diagnosis) {
    let (cluster, leader) = cluster_in_which_all_differ();
    diagnosis.expect(&cluster.member(leader).endpoint(), "");
}

pub(super) fn compact(diagnosis: &Diagnosis) {
    let (setup, _server) = start_member(&[]);
    for line in ["put k 1", "put k 2", "compaction 3"] {
        ctl_ok(&setup.endpoint(), line);
    }
    diagnosis.expect(&setup.endpoint(), "");
}

pub(super) fn restart_on_empty_directories(diagnosis: &Diagnosis) {
    let mut site = Site::with_data(&[]);
    site.kill(&ALL);
    site.take_volumes(&ALL, "unmounted");
    site.serve(&ALL, &[]);
    diagnosis.expect(&endpoints(&site), "");
}

/// Runs the command in a network namespace of its own, in which no address leads anywhere.
pub(super) fn cut_off_the_name_server(diagnosis: &Diagnosis) {
    let isolated = || {
        let mut command = Command::new("unshare");
        command.arg("-Urn");
        command
    };
    if !isolated()
        .arg("true")
        .status()
        .is_ok_and(|status| status.success())
    {
        return skip("a lookup: it needs a network namespace").unwrap();
    }
    diagnosis.expect_from(|| {
        let mut doctor = isolated();
        doctor.arg(quoratectl());
        doctor.args([
            "doctor",
            "--command-timeout=2s",
            "--endpoints=m0.invalid:2379",
        ]);
        String::from_utf8(doctor.output().unwrap().stdout).unwrap()
    });
}

pub(super) fn delete_all_keys(diagnosis: &Diagnosis) {
    let (setup, _server) = start_member(&[]);
    for line in ["put /a/1 v", "put /a/2 v", "put /a/3 v", "del --prefix /"] {
        ctl_ok(&setup.endpoint(), line);
    }
    diagnosis.expect(&setup.endpoint(), "");
}

pub(super) fn join_no_cluster(diagnosis: &Diagnosis) {
    let [member, unused] = [(); 2].map(|()| new_member(&[]));
    let join = format!("--join=http://{}", unused.peer_endpoint());
    let metrics = format!("--listen-metrics-urls=http://{}", unused.endpoint());
    let _server = member.spawn_with(&[&join, &metrics]).unwrap();
    diagnosis.expect(&unused.endpoint(), "");
}

pub(super) fn break_the_archive(diagnosis: &Diagnosis) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("archive");
    let url = format!("--backup-url=file://{}", path.display());
    let (setup, _server) = start_member(&[&url, "--backup-interval=200ms"]);
    wait_for("newest entry", || ctl(&setup.endpoint(), "doctor"));
    fs::rename(&path, dir.path().join("moved")).unwrap();
    fs::write(&path, "no directory").unwrap();
    ctl_ok(&setup.endpoint(), "put k v");
    diagnosis.expect(&setup.endpoint(), "");
}
