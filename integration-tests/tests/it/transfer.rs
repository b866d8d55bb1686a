//! Tests of `export` and `import`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

use quorate_integration_tests::{Binary, ServerSetup};

use crate::backups::quoratectl;
use crate::healing::{assert_has, ctl};

fn move_a_prefix(binary: &Binary) {
    let setup = ServerSetup::new(binary).unwrap();
    let (_server, endpoint) = (setup.start().unwrap(), setup.endpoint());
    let run = |args: &[&[u8]]| {
        let mut command = Command::new(quoratectl());
        command
            .args(["--endpoints", &endpoint])
            .args(args.iter().map(|arg| OsStr::from_bytes(arg)));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    let lease = ctl(&endpoint, "lease grant 600");
    let lease = lease.split(' ').nth(1).unwrap();
    run(&[b"put", b"/a/lock", b"held", b"--lease", lease.as_bytes()]);
    run(&[b"put", b"/a/\xff\n", b"\xfe\r"]);
    run(&[b"put", b"/a0", b"outside"]);
    for number in 0..40 {
        run(&[b"put", format!("/a/{number}").as_bytes(), b"v"]);
    }
    let (dir, export) = (
        tempfile::tempdir().unwrap(),
        String::from_utf8(run(&[b"export", b"/a/"])).unwrap(),
    );
    let import = |text: &str, flags: &str| {
        let path = dir.path().join("export.json");
        fs::write(&path, text).unwrap();
        ctl(
            &endpoint,
            &format!("import {} --to-prefix=/b/{flags}", path.display()),
        )
    };

    let lines = Vec::from_iter(export.lines());
    assert_has(
        &import(&lines[..lines.len() - 1].join("\n"), ""),
        &["cut off", "exit 1"],
    );
    assert_has(
        &import(&[&lines[..3], &lines[4..]].concat().join("\n"), ""),
        &["had 41 keys", "exit 1"],
    );
    assert_eq!(ctl(&endpoint, "get /b/ --prefix"), "exit 0");

    let saved_on_windows = format!("\u{feff}{}", export.replace('\n', "\r\n"));
    assert_has(&import(&saved_on_windows, ""), &["Wrote 41 keys", "exit 0"]);
    assert_eq!(
        run(&[b"get", b"/b/\xff\n", b"--print-value-only"]),
        b"\xfe\r\n"
    );
    run(&[b"put", b"/b/7", b"newer", b"--lease", lease.as_bytes()]);
    assert_has(
        &import(&export, ""),
        &["Wrote 0 keys. 40 had", "such as /b/7", "exit 1"],
    );
    assert_has(&ctl(&endpoint, "get /b/7"), &["newer"]);
    assert_has(
        &import(&export, " --overwrite"),
        &["Wrote 1 keys. 40 had", "exit 0"],
    );
    let attached = ctl(&endpoint, &format!("lease timetolive {lease} --keys"));
    assert_has(&attached, &["/b/7"]);
    assert_eq!(ctl(&endpoint, "get /b/7"), "/b/7\nv\nexit 0");
}

#[test]
fn prefix_moves_with_binary_keys_and_replaces_nothing_unasked() {
    move_a_prefix(&Binary::quorate().unwrap());
}

#[test]
#[ignore = "needs a real etcd"]
fn prefix_moves_within_etcd() {
    move_a_prefix(&Binary::etcd().unwrap());
}
