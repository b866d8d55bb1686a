//! Tests of `export` and `import`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

use quorate_integration_tests::{Binary, Ctl, ServerSetup, ctl, quoratectl};

use crate::assertions::assert_has;
use crate::launch::{quorate, start_member};

fn move_a_prefix(binary: &Binary) {
    let setup = ServerSetup::new(binary).unwrap();
    let _server = setup.start().unwrap();
    let endpoint = setup.endpoint();
    let run = |args: &[&[u8]]| {
        let args = args.iter().map(|arg| OsStr::from_bytes(arg));
        let output = Ctl::at(&endpoint).args(args).command().output().unwrap();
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
    let dir = tempfile::tempdir().unwrap();
    let export = String::from_utf8(run(&[b"export", b"/a/"])).unwrap();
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
        &["truncated", "exit 1"],
    );
    assert_has(
        &import(&[&lines[..3], &lines[4..]].concat().join("\n"), ""),
        &["expected 41 keys", "exit 1"],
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
        &["Wrote 0 keys. 40 were already", "such as /b/7", "exit 1"],
    );
    assert_has(&ctl(&endpoint, "get /b/7"), &["newer"]);
    assert_has(
        &import(&export, " --overwrite"),
        &["Wrote 1 keys. 40 were already", "exit 0"],
    );
    let attached = ctl(&endpoint, &format!("lease timetolive {lease} --keys"));
    assert_has(&attached, &["/b/7"]);
    assert_eq!(ctl(&endpoint, "get /b/7"), "/b/7\nv\nexit 0");
}

#[test]
fn prefix_moves_with_binary_keys_and_replaces_nothing_unasked() {
    move_a_prefix(&quorate());
}

#[test]
#[ignore = "needs a real etcd"]
fn prefix_moves_within_etcd() {
    move_a_prefix(&Binary::etcd().unwrap());
}

/// Runs a line of a shell, in which `ctl` is `quoratectl` without a temporary directory. Returns both outputs.
fn shell(setup: &ServerSetup, line: &str) -> String {
    let script =
        format!(r#"ctl() {{ TMPDIR=${{SPOOL:-/missing}} "$0" "$@"; }}; exec 2>&1; {line}"#);
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", &script])
        .arg(quoratectl())
        .env("ETCDCTL_ENDPOINTS", setup.endpoint());
    String::from_utf8_lossy(&shell.output().unwrap().stdout).into_owned()
}

#[test]
fn import_reads_a_pipe_and_names_the_cause_of_a_refusal() {
    let (setup, _server) = start_member(&[]);
    for (line, expected) in [
        ("ctl put /app/a 1", "OK"),
        (
            "ctl export /app/ | ctl import - --to-prefix /copy",
            "the first key becomes /copya",
        ),
        (
            "ctl export /app/ | iconv -t UTF-16 | ctl import /dev/stdin --to-prefix /b/",
            "Wrote 1 keys",
        ),
        (
            "ctl export /app/ 2>&1 | ctl import -",
            "line 4: this is a message",
        ),
        (
            "ctl get /app/a -w json | ctl import -",
            "JSON output from `get`",
        ),
        (
            "(echo Keys of May; ctl export /app/) | ctl import -",
            "but found \"Keys of May\"",
        ),
        (
            "ctl export /app/ | iconv -t UTF-32BE | ctl import -",
            "line 1: the line is not UTF-8",
        ),
        ("echo { | ctl import -", "jq -c"),
        ("head -c 9000000 /dev/zero | ctl import -", "/missing"),
    ] {
        assert_has(&shell(&setup, line), &[expected]);
    }
}

#[test]
fn largest_values_move_and_replace_nothing_unasked() {
    let (setup, _server) = start_member(&[]);
    shell(
        &setup,
        "for n in 1 2 3 4 5 6; do head -c 1572820 /dev/zero | ctl put /a/$n; done; ctl put /b/3 own",
    );
    let import = |flags| {
        shell(
            &setup,
            &format!("SPOOL=/tmp; ctl export /a/ --max-recv-bytes 2000000 | ctl import - {flags}"),
        )
    };
    assert_has(
        &import("--to-prefix /b/"),
        &["Wrote 5 keys", "such as /b/3"],
    );
    assert_has(
        &import("--to-prefix /b/ --overwrite"),
        &["Wrote 1 keys. 5 were already"],
    );
    assert_has(
        &import("--to-prefix /c/ --max-request-bytes 1000"),
        &["stopped at /c/1", "--max-request-bytes"],
    );
}
