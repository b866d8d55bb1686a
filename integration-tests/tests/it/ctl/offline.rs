//! Commands of etcdutl, on backups and on the data directory of a stopped member.

use quorate_integration_tests::{Binary, Ctl};

use super::program::{Program, assert_ends};
use crate::launch::start_member;

#[test]
fn hashes_of_backup_and_data_directory_equal_that_of_the_member() {
    let (setup, mut running) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    let mut utl = Program::new("etcdutl");
    for line in [
        "put a 1",
        "put b 2",
        "put a 3",
        "del b",
        "put c 4",
        "compaction 4 --physical",
    ] {
        ctl.ok(line);
    }
    ctl.ok(&format!(
        "snapshot save {}/backup",
        utl.dir.path().display()
    ));
    let hash = |revision| {
        ctl.ok(&format!("endpoint hashkv --rev {revision}"))
            .split_once(", ")
            .unwrap()
            .1
            .to_owned()
            + ", 4"
    };
    let newest = hash(0);
    let older = hash(5);
    let dir = setup.data_dir().display().to_string();
    assert_ends(
        &utl.run(&format!("hashkv {dir} --timeout 100ms")),
        "is in use by another process\nexit 1",
    );
    let waiting = utl.spawn(&format!("hashkv {dir} --timeout 0"));
    running.terminate().unwrap();
    assert_eq!(waiting.finish(), format!("{newest}\nexit 0"));
    assert!(
        utl.ok(&format!("defrag --data-dir {dir}"))
            .contains("finished defragmenting directory")
    );
    for file in ["backup".to_owned(), format!("{dir}/member/snap/db")] {
        assert_eq!(utl.ok(&format!("hashkv {file}")), newest);
        assert_eq!(utl.ok(&format!("hashkv {file} --rev 5")), older);
    }
    let lines = [
        "-w json",
        "-w fields",
        "-w table",
        "-w protobuf",
        "--rev 2",
        "--rev 4",
        "--rev 9",
    ]
    .map(|flags| format!("hashkv backup {flags}"));
    let ours = lines.each_ref().map(|line| utl.run(line));
    assert_ends(
        &ours[0],
        "\"hashRevision\":6,\"compactRevision\":4}\nexit 0",
    );
    assert_eq!(
        ours[4],
        "Error: mvcc: required revision has been compacted\nexit 1"
    );
    if let Some(etcd) = Binary::reference().unwrap() {
        utl.path = etcd.path().with_file_name("etcdutl");
        assert_eq!(ours, lines.map(|line| utl.run(&line)));
    }
}

#[test]
fn migrate_sets_only_known_versions_unless_forced() {
    let (setup, mut running) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    let utl = Program::new("etcdutl");
    ctl.until("endpoint status -w fields", |output| {
        output.contains("\"StorageVersion\" : \"3.7.0\"")
    });
    ctl.ok("put a b");
    running.terminate().unwrap();
    for (target, end) in [
        (
            "3.7",
            "storage version up-to-date\t{\"storage-version\": \"3.7\"}\nexit 0",
        ),
        (
            "3",
            "Error: wrong target version format, expected \"X.Y\", got \"3\"\nexit 128",
        ),
        (
            "3.a",
            "Error: failed to parse target version: strconv.ParseInt: parsing \"a\": invalid syntax\nexit 128",
        ),
        (
            "3.4",
            "Error: target version \"3.4\" not supported. Minimal \"3.5\"\nexit 128",
        ),
        (
            "3.8",
            "Error: cannot create migration plan: version \"3.8.0\" is not supported\nexit 1",
        ),
        (
            "3.8 --force",
            "forcefully set storage version\t{\"storage-version\": \"3.8\"}\nexit 0",
        ),
        (
            "3.6 --force",
            "forcefully set storage version\t{\"storage-version\": \"3.6\"}\nexit 0",
        ),
        (
            "3.5",
            "updated storage version\t{\"new-storage-version\": \"3.5.0\"}\nexit 0",
        ),
        (
            "3.5",
            "storage version up-to-date\t{\"storage-version\": \"3.5\"}\nexit 0",
        ),
    ] {
        assert_ends(
            &utl.run(&format!(
                "migrate --data-dir {} --target-version {target}",
                setup.data_dir().display()
            )),
            end,
        );
    }
    let _running = setup.start().unwrap();
    assert_eq!(ctl.ok("get a"), "a\nb");
}

#[test]
fn etcdutl_has_its_own_commands_and_errors() {
    let utl = Program::new("etcdutl");
    std::fs::write(utl.dir.path().join("text"), [b'x'; 10_000]).unwrap();
    std::fs::write(utl.dir.path().join("empty"), "").unwrap();
    for (line, end) in [
        (
            "version",
            "etcdutl version: 3.7.1\nAPI version: 3.7\nexit 0",
        ),
        (
            "get a",
            "Run 'etcdutl --help' for usage.\nError: unknown command \"get\" for \"etcdutl\"\nexit 1",
        ),
        ("hashkv", "\nError: accepts 1 arg(s), received 0\nexit 1"),
        (
            "hashkv none",
            "Error: stat none: no such file or directory\nexit 1",
        ),
        ("hashkv text", "\nexit 1"),
        ("hashkv empty", "\nexit 1"),
        (
            "migrate",
            "\nError: required flag(s) \"data-dir\", \"target-version\" not set\nexit 1",
        ),
        (
            "completion x",
            "\nError: invalid argument \"x\" for \"etcdutl completion\"\nexit 1",
        ),
    ] {
        assert_ends(&utl.run(line), end);
    }
    assert!(
        std::fs::read(utl.dir.path().join("empty"))
            .unwrap()
            .is_empty()
    );
}

#[test]
fn etcds_files_are_measured_defragmented_and_hashed_without_a_temporary_directory() {
    let (setup, mut running) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    // Only one such value fits into a page of etcd.
    for n in 0..20 {
        ctl.ok(&format!("put {n} {}", "v".repeat(2_100)));
    }
    running.terminate().unwrap();
    let dir = setup.data_dir().display().to_string();
    let file = setup.data_dir().join("member/snap/db");
    let offline = |line: String| {
        Ctl::offline()
            .line(&line)
            .env("TMPDIR", file.join("none"))
            .ok()
    };
    let hash = offline(format!("hashkv {dir}"));
    let outputs = ["inspect", "to-etcd"].map(|command| offline(format!("data {command} {dir}")));
    let mut bytes = std::fs::read(&file).unwrap();
    let size = bytes.len();
    let advice = format!("({size} bytes); etcd needs --quota-backend-bytes=1048576 or more");
    assert!(
        outputs.iter().all(|output| output.contains(&advice)),
        "{outputs:?}"
    );

    bytes.resize(size + (1 << 20), 0);
    std::fs::write(&file, bytes).unwrap();
    offline(format!("defrag --data-dir {dir}"));
    assert_eq!(std::fs::read(&file).unwrap().len(), size);
    assert_eq!(offline(format!("hashkv {}", file.display())), hash);
}
