//! Tests of the migration by restart: Quorate starts on a data directory of etcd, and etcd on one that `quoratectl` converted.
//!
//! The recorded directories of etcd 3.4 to 3.7 need no etcd. The other tests use `QUORATE_REFERENCE_ETCD`, and the older
//! releases in `QUORATE_REFERENCE_ETCD_3_6` and `QUORATE_REFERENCE_ETCD_3_5`.

mod new_peer_urls;
mod next_version;
mod peer_certificates;

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};
use std::{fs, thread};

use quorate_integration_tests::checker::check;
use quorate_integration_tests::cluster::{
    Cluster, ClusterSetup, DiskKind, Load, LoadOptions, Place,
};
use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{Binary, Ctl, ServerSetup};
use tempfile::TempDir;

use crate::launch::{new_member, quorate, with_args};
use crate::machine::lock_machine;

const MEMBERS: usize = 3;
/// Number of writes between two restarts.
const WRITES_PER_STEP: u64 = 40;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
const WRITES_TIMEOUT: Duration = Duration::from_secs(60);
/// Time in which the leader compares the running digests at least twice.
const DIGEST_COMPARE_TIME: Duration = Duration::from_millis(2_500);

/// Runs a command that must succeed, and returns its standard output followed by its standard error.
fn all_output(ctl: &mut Ctl) -> String {
    let output = ctl.run();
    assert_eq!(output.code, 0, "{ctl:?}: {output:?}");
    output.text()
}

fn ctl_at(setup: &ServerSetup, line: &str) -> String {
    all_output(Ctl::at(&setup.endpoint()).line(line))
}

fn data(command: &str, dir: &Path) -> String {
    all_output(Ctl::offline().args(["data", command]).arg(dir))
}

/// Starts the member with more arguments, and checks that it refuses for `reason` before it converts anything.
fn assert_refused(setup: ServerSetup, args: &[String], reason: &str) -> ServerSetup {
    let setup = with_args(setup, args);
    let names = || {
        ["member/snap", "member/wal"].map(|dir| {
            let entries = fs::read_dir(setup.data_dir().join(dir)).unwrap();
            let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
            names.sort();
            names
        })
    };
    let before = names();
    let (status, log) = setup.start_refused().unwrap();
    assert!(status.code() == Some(1) && log.contains(reason), "{log}");
    assert_eq!(names(), before);
    setup
}

fn setup_on(binary: &Binary, dir: &Path) -> ServerSetup {
    ServerSetup::new(binary).unwrap().with_data_dir(dir)
}

/// Unpacks a recorded directory, and returns it with the answers of the etcd that wrote it.
fn recorded(name: &str) -> (TempDir, String) {
    let archives =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/features/etcd-data/tests/recorded");
    let dir = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xozf")
        .arg(archives.join(format!("{name}.tar.gz")));
    assert!(tar.current_dir(&dir).status().unwrap().success());
    let expected = fs::read_to_string(dir.path().join("expected")).unwrap();
    fs::remove_file(dir.path().join("expected")).unwrap();
    (dir, expected)
}

/// Returns the answers to the requests of `record.sh`.
fn answers(setup: &ServerSetup) -> String {
    let lines = |line: &str| -> Vec<String> {
        ctl_at(setup, line)
            .lines()
            .map(|l| format!("{l}\n"))
            .collect()
    };
    let mut all = lines("get  --from-key -w fields");
    all.retain(|line| !line.contains("RaftTerm"));
    let hash = lines("endpoint hashkv -w fields").into_iter();
    all.extend(hash.filter(|line| line.contains("\"Hash\"")));
    let mut leases = lines("lease list");
    leases.sort();
    all.extend([leases, lines("user list"), lines("role list")].concat());
    for member in lines("member list") {
        all.push(member.split(',').take(4).collect::<Vec<_>>().join(",") + "\n");
    }
    all.concat()
}

/// Starts a server, compares its answers, and kills it.
fn assert_answers(setup: &ServerSetup, expected: &str) {
    let mut server = setup.start().unwrap();
    // A compaction that was interrupted changes the hash when it ends.
    let deadline = Instant::now() + Duration::from_secs(10);
    let mut found = answers(setup);
    while found != expected && Instant::now() < deadline {
        found = answers(setup);
    }
    assert_eq!(found, expected);
    server.kill().unwrap();
}

#[test]
fn recorded_members_answer_as_etcd_did_also_after_the_way_back() {
    let etcd = Binary::reference().unwrap();
    for name in [
        "killed-3.4",
        "killed-3.5",
        "killed-3.6",
        "killed-3.7",
        "restored-3.4",
        "restored-3.7",
        "downgraded-3.6",
        "no-keys-3.4",
    ] {
        println!("{name}");
        let (dir, expected) = recorded(name);
        let setup = setup_on(&quorate(), dir.path());
        assert_answers(&setup, &expected);
        let log = setup.log();
        assert!(
            log.contains("converted the etcd data directory") && log.contains("member/snap/etcd.1")
        );
        if name == "no-keys-3.4" {
            // Its log has entries that etcd 3.7 cannot apply. A clean stop stores their effects.
            setup.start().unwrap().terminate().unwrap();
        }
        data("to-etcd", dir.path());
        if let Some(etcd) = &etcd {
            assert_answers(&setup_on(etcd, dir.path()), &expected);
        }
        assert_answers(&setup, &expected);
    }
}

#[test]
fn data_commands_describe_convert_and_clean_up() {
    let (dir, _) = recorded("killed-3.7");
    let path = dir.path().to_str().unwrap();
    let dir = dir.path();
    let described = data("inspect", dir);
    for line in [
        "format:          etcd\n",
        "storage version: 3.7.0\n",
        ", voter, default, ",
        "takes over",
    ] {
        assert!(described.contains(line), "{described}");
    }
    let to_etcd = || Ctl::offline().line("data to-etcd").arg(path).run().text();
    assert!(to_etcd().contains("contains no Quorate member"));
    let without_wal = Ctl::offline()
        .args(["data", "inspect", path])
        .flag("--wal-dir", format!("{path}/none"))
        .run();
    assert_ne!(without_wal.code, 0);

    let setup = setup_on(&quorate(), dir);
    let mut server = setup.start().unwrap();
    assert!(data("inspect", dir).contains("is locked by another process"));
    assert!(to_etcd().contains("stop the member first"));
    assert!(data("drop-etcd", dir).contains("member/wal/etcd.1"));
    assert_eq!(data("drop-etcd", dir), "No etcd files to remove\n");
    server.kill().unwrap();
    let json = all_output(Ctl::offline().args(["data", "inspect", path, "-w", "json"]));
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(
        (&json["format"], &json["start"]),
        (&"quorate".into(), &"restart".into())
    );
    assert_eq!(json["members"][0]["ID"], json["memberId"]);

    assert!(data("to-etcd", dir).contains("It needs etcd 3.7 or later"));
    drop(setup.with_args(&["--drop-etcd-files"]).start().unwrap());
    let described = data("inspect", dir);
    assert!(
        described.contains("snap/quorate.1") && !described.contains("snap/etcd."),
        "{described}"
    );
}

#[test]
fn server_drops_keys_of_the_v2_api_only_with_its_flag() {
    let (dir, expected) = recorded("v2-keys-3.5");
    let setup = setup_on(&quorate(), dir.path());
    let (status, log) = setup.start_refused().unwrap();
    assert!(
        status.code() == Some(1) && log.contains("--drop-v2-keys"),
        "{log}"
    );
    assert!(!dir.path().join("member/lock").exists());
    assert_answers(&setup.with_args(&["--drop-v2-keys"]), &expected);
}

#[test]
fn sole_member_keeps_keys_of_the_v2_api_if_it_serves_that_api() {
    let (dir, _) = recorded("v2-keys-3.5");
    let setup = setup_on(&quorate(), dir.path()).with_args(&["--enable-v2"]);
    setup.start().unwrap().kill().unwrap();
    let _server = setup.start().unwrap();
    let tree = ctl_at(&setup, "v2 export");
    for number in 1..=5 {
        assert!(tree.contains(&format!("\"/dir/key{number}\"")), "{tree}");
    }
    assert_eq!(ctl_at(&setup, "get v3"), "v3\nkey\n");
}

#[test]
fn v2_discovery_is_needed_only_by_a_member_without_data() {
    let args = ["--initial-cluster=", "--discovery=http://127.0.0.1:1/token"];
    let setup = new_member(&args);
    let (_, log) = setup.start_refused().unwrap();
    assert!(log.contains("uses v2 discovery"), "{log}");
    let (dir, expected) = recorded("killed-3.5");
    assert_answers(&setup.with_data_dir(dir.path()), &expected);
}

#[test]
fn database_copied_into_an_empty_directory_becomes_a_new_cluster() {
    let (old, _) = recorded("killed-3.6");
    let raw = tempfile::tempdir().unwrap();
    let backup = tempfile::tempdir().unwrap();
    let database = |dir: &TempDir| dir.path().join("member/snap/db");
    for dir in [&raw, &backup] {
        fs::create_dir_all(dir.path().join("member/snap")).unwrap();
    }
    fs::copy(database(&old), database(&raw)).unwrap();
    let setup = setup_on(&quorate(), raw.path());
    assert!(
        setup
            .start_refused()
            .unwrap()
            .1
            .contains("no write-ahead log")
    );
    let setup = setup.with_args(&["--force-new-cluster"]);
    let _server = setup.start().unwrap();
    ctl_at(&setup, "put new 1");
    ctl_at(
        &setup,
        &format!("snapshot save {}", database(&backup).display()),
    );
    let setup = setup_on(&quorate(), backup.path());
    let _server = setup.start().unwrap();
    ctl_at(&setup, "put newer 2");
    for (key, value) in [("more20", "value20"), ("new", "1"), ("newer", "2")] {
        assert_eq!(
            ctl_at(&setup, &format!("get {key}")),
            format!("{key}\n{value}\n")
        );
    }
}

#[test]
#[ignore = "needs a real etcd"]
fn running_etcd_is_not_taken_over_and_etcd_does_not_harm_a_directory_of_quorate() {
    let etcd = Binary::etcd().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let wal_dir = format!("--wal-dir={}/wal", dir.path().display());
    let data_dir = dir.path().join("data");
    let [old, new] = [etcd, quorate()].map(|b| setup_on(&b, &data_dir).with_args(&[&wal_dir]));
    let mut server = old.start().unwrap();
    ctl_at(&old, "put key value");
    assert!(
        new.start_refused()
            .unwrap()
            .1
            .contains("is locked by another process")
    );
    server.kill().unwrap();
    drop(new.start().unwrap());
    old.start_refused().unwrap();
    let _server = new.start().unwrap();
    assert_eq!(ctl_at(&new, "get key"), "key\nvalue\n");
}

#[test]
#[ignore = "needs a real etcd"]
fn etcd_3_6_and_etcdutl_read_the_directory_after_a_downgrade() {
    let etcd = Binary::etcd().unwrap();
    let etcd_3_6 = Binary::etcd_3_6().unwrap();
    let (dir, expected) = recorded("killed-3.7");
    let setup = setup_on(&quorate(), dir.path());
    let mut server = setup.start().unwrap();
    ctl_at(&setup, "downgrade enable 3.6");
    wait_for(r#""storageVersion":"3.6.0""#, || {
        ctl_at(&setup, "endpoint status -w json")
    });
    server.terminate().unwrap();
    assert!(data("to-etcd", dir.path()).contains("It needs etcd 3.6 or later"));
    let etcdutl = etcd.path().with_file_name("etcdutl");
    Ctl::of(&etcdutl)
        .line("defrag --data-dir")
        .arg(dir.path())
        .ok();
    assert_answers(&setup_on(&etcd_3_6, dir.path()), &expected);
}

/// A cluster under load in which the program of each member is a symbolic link.
struct Rolling {
    cluster: Cluster,
    load: Load,
    links: Vec<PathBuf>,
    _dir: TempDir,
}

fn wait_writes(cluster: &Cluster, load: &Load) {
    let enough = load.writes() + WRITES_PER_STEP;
    let deadline = Instant::now() + WRITES_TIMEOUT;
    while load.writes() < enough {
        assert!(
            Instant::now() < deadline,
            "{}",
            cluster.failure("no writes")
        );
        thread::sleep(SAMPLE_INTERVAL);
    }
}

impl Rolling {
    fn start(program: &Binary) -> Rolling {
        let dir = tempfile::tempdir().unwrap();
        let links: Vec<_> = (0..MEMBERS)
            .map(|n| dir.path().join(format!("server-{n}")))
            .collect();
        let link = |path: &PathBuf| {
            symlink(fs::canonicalize(program.path()).unwrap(), path).unwrap();
            Binary::at(path).unwrap()
        };
        let setup = ClusterSetup {
            binaries: links.iter().map(link).collect(),
            members: MEMBERS,
            disk: DiskKind::Plain,
            args: vec!["--snapshot-count=100".to_owned()],
            seed: 1,
            is_direct: true,
        };
        let cluster = Cluster::start(&setup).unwrap();
        let options = LoadOptions {
            lease_clients: 0,
            ..LoadOptions::new(1)
        };
        let load = Load::start(&cluster.endpoints(), &options).unwrap();
        let rolling = Rolling {
            cluster,
            load,
            links,
            _dir: dir,
        };
        wait_writes(&rolling.cluster, &rolling.load);
        rolling
    }

    /// Restarts a member with a program, and compares the hashes of all members afterwards. Converts the directory to
    /// etcd's format first if `converts` is true. Returns the longest time without an acknowledged write.
    fn restart(&mut self, place: Place, program: &Binary, converts: bool, kills: bool) -> Duration {
        fs::remove_file(&self.links[place]).unwrap();
        symlink(
            fs::canonicalize(program.path()).unwrap(),
            &self.links[place],
        )
        .unwrap();
        let Rolling { cluster, load, .. } = self;
        let (running, ended) = channel::<()>();
        let load = &*load;
        let gap = thread::scope(|scope| {
            let sampler = scope.spawn(move || {
                let mut longest = Duration::ZERO;
                while ended.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    longest = longest.max(load.since_write());
                }
                longest
            });
            if kills {
                cluster.kill(place).unwrap();
            } else {
                cluster.begin_stop(place).unwrap();
                cluster.end_stop(place).unwrap();
            }
            if converts {
                data("to-etcd", &cluster.member(place).data_dir());
            }
            cluster.start_with(place, &[]).unwrap();
            wait_writes(cluster, load);
            drop(running);
            sampler.join().unwrap()
        });
        let status = self.cluster.status(place).unwrap();
        assert_eq!(status.header.unwrap().member_id, self.cluster.id(place));
        self.assert_equal_hashes();
        gap
    }

    /// Compares the hashes at the newest revision that all members have, while the load continues.
    fn assert_equal_hashes(&self) {
        let endpoints: Vec<_> = (0..MEMBERS)
            .map(|p| self.cluster.member(p).endpoint())
            .collect();
        let deadline = Instant::now() + WRITES_TIMEOUT;
        loop {
            let revision = |place| self.cluster.status(place).unwrap().header.unwrap().revision;
            let revision = (0..MEMBERS).map(revision).min().unwrap().to_string();
            let args = [
                "--endpoints",
                &endpoints.join(","),
                "endpoint",
                "hashkv",
                "-w",
                "json",
                "--rev",
                &revision,
            ];
            let output = Ctl::offline().args(args).run();
            let text = output.text();
            // The load may compact at any time.
            if output.code == 0 {
                let hashes: Vec<serde_json::Value> = serde_json::from_str(&text).unwrap();
                let is_equal = |field| {
                    hashes
                        .iter()
                        .all(|h| h["HashKV"][field] == hashes[0]["HashKV"][field])
                };
                if is_equal("compact_revision") {
                    return assert!(is_equal("hash"), "{text}");
                }
            }
            assert!(Instant::now() < deadline, "{text}");
        }
    }

    /// Checks the history of the clients, and that no member was reported as diverged.
    fn finish(mut self) {
        self.load.rest();
        let revision = self.cluster.converge().unwrap();
        thread::sleep(DIGEST_COMPARE_TIME);
        let mut recording = self.load.finish(revision).unwrap();
        recording.hashes = self.cluster.hashes().unwrap();
        let verdict = check(&recording);
        assert_eq!(verdict.violation_count, 0, "{:?}", verdict.violations);
        for place in 0..MEMBERS {
            let log = self.cluster.log(place);
            assert!(!log.contains("holds another state") && !log.contains("hold different states"));
        }
    }
}

#[test]
fn members_converted_at_different_indexes_under_load_agree() {
    let _machine_lock = lock_machine();
    let mut rolling = Rolling::start(&quorate());
    for place in 0..MEMBERS {
        rolling.restart(place, &quorate(), true, place == 1);
        let log = rolling.cluster.log(place);
        assert!(log.contains("converted the etcd data directory"));
    }
    rolling.finish();
}

#[test]
#[ignore = "needs a real etcd"]
fn cluster_migrates_by_restarts_from_etcd_and_back_under_load() {
    let etcd = Binary::etcd().unwrap();
    let _machine_lock = lock_machine();
    let mut rolling = Rolling::start(&etcd);
    let mut round = |program: &Binary, converts, kills| {
        let gaps = (0..MEMBERS).map(|place| rolling.restart(place, program, converts, kills));
        gaps.max().unwrap()
    };
    let ordinary = round(&etcd, false, false);
    let there = round(&quorate(), false, false);
    let back = round(&etcd, true, false);
    println!(
        "longest time without a write: restarts of etcd {ordinary:?}, to Quorate {there:?}, back {back:?}"
    );
    round(&quorate(), false, true);
    round(&etcd, true, true);
    rolling.finish();
}

#[test]
#[ignore = "needs a real etcd"]
fn older_clusters_migrate_by_restarts_and_back_while_one_old_member_remains() {
    for old in [Binary::etcd_3_5().unwrap(), Binary::etcd_3_6().unwrap()] {
        let _machine_lock = lock_machine();
        let mut rolling = Rolling::start(&old);
        rolling.restart(0, &quorate(), false, true);
        rolling.restart(1, &quorate(), false, false);
        // etcd 3.5 publishes itself with a request to the v2 store.
        rolling.restart(2, &old, false, false);
        rolling.restart(0, &old, true, false);
        rolling.restart(0, &quorate(), false, false);
        rolling.restart(2, &quorate(), false, false);
        rolling.finish();
    }
}
