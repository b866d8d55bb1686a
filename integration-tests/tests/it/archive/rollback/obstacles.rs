//! Tests of `rollback` with keys that cannot be written, a compaction and an interruption.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use quorate_integration_tests::{Binary, Ctl, ServerSetup};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::run_json;
use crate::archive::Site;
use crate::launch::{quorate, start_member};

/// Runs a command with this standard input.
fn feed(member: &ServerSetup, line: &str, input: &str) {
    let mut child = Ctl::at(&member.endpoint()).line(line).spawn();
    let stdin = child.stdin.take();
    stdin.unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

/// Returns the keys that a rollback has left, each in a line with its reason.
fn left(report: &Value) -> Vec<String> {
    let line = |left: &Value| format!("{} {}", left["key"], left["reason"]).replace('"', "");
    report["left"]
        .as_array()
        .unwrap()
        .iter()
        .map(line)
        .collect()
}

fn goes_on_after_keys_that_are_refused(binary: &Binary) {
    let member = ServerSetup::new(binary).unwrap();
    let member = member.with_args(&["--max-request-bytes=20000", "--bcrypt-cost=4"]);
    let _server = member.start().unwrap();
    let run = |line: &str| feed(&member, line, "");
    let lease = run_json(&member, "lease grant 600").1["ID"]
        .as_i64()
        .unwrap();
    // The guard of a transaction repeats the key, so a put that fits may be too large for a rollback.
    let long = format!("/a/l{}", "o".repeat(1_000));
    feed(&member, &format!("put {long}"), &"x".repeat(18_500));
    for line in [
        "put /a/a 1",
        &format!("put /a/leased 2 --lease {lease:x}"),
        &format!("put /foreign 3 --lease {lease:x}"),
        "put /a/z 4",
        "del --prefix /a/",
        "user add root:r",
        "user grant-role root root",
        "role add app",
        "role grant-permission app --prefix readwrite /a/",
        "user add app:a",
        "user grant-role app app",
        "auth enable",
    ] {
        run(line);
    }
    let rollback = |flags| {
        run_json(
            &member,
            &format!("rollback /a/ --to-revision 6 --with-leases --yes {flags}"),
        )
    };

    let (code, report) = rollback("--user app:a");
    let [leased, large] = &left(&report)[..] else {
        panic!("{report}");
    };
    assert_eq!((code, &report["written"]), (1, &2.into()), "{report}");
    assert!(
        leased.starts_with("/a/leased permission denied"),
        "{leased}"
    );
    assert!(leased.ends_with(&format!("lease {lease:016x}")), "{leased}");
    assert!(large.starts_with(&long) && large.contains("--max-request-bytes on the members"));

    let (code, report) = rollback("--user root:r --max-request-bytes 10000");
    assert_eq!((code, &report["written"]), (1, &1.into()), "{report}");
    assert!(left(&report)[0].contains("too large for this client; add --max-request-bytes"));
    let undo = report["undo"].as_str().unwrap();
    assert!(
        undo.contains("--user 'root' --max-request-bytes 10000"),
        "{undo}"
    );
    let keys = run_json(&member, "get --prefix /a/ --user app:a").1;
    assert_eq!(keys["count"], 3);
}

#[test]
fn keys_that_cannot_be_written_are_named_and_the_rest_goes_on() {
    goes_on_after_keys_that_are_refused(&quorate());
}

#[test]
#[ignore = "needs a real etcd"]
fn keys_that_etcd_refuses_are_named_and_the_rest_goes_on() {
    goes_on_after_keys_that_are_refused(&Binary::etcd().unwrap());
}

#[test]
fn a_refusal_that_concerns_all_keys_ends_the_command() {
    let (member, _server) = start_member(&["--quota-backend-bytes=4000000"]);
    for line in ["put /a 1", "put /b 2", "del --prefix /"] {
        feed(&member, line, "");
    }
    let fits = |_: &u32| {
        let mut put = Ctl::at(&member.endpoint()).line("put filler").spawn();
        put.stdin
            .take()
            .unwrap()
            .write_all(&vec![b'x'; 1 << 20])
            .unwrap();
        put.wait().unwrap().success()
    };
    assert!((0..20).take_while(fits).count() < 20);
    let output = Ctl::at(&member.endpoint())
        .line("rollback / --to-revision 3 --yes")
        .run();
    let text = output.text();
    assert_eq!(output.code, 1);
    assert!(text.contains("To finish it, rerun the command\n"), "{text}");
    assert!(
        text.ends_with("database space exceeded\n") && !text.contains("left"),
        "{text}"
    );
}

/// Gives 250 keys this value, in two revisions. They are more than one page, and the list of the first is more than a pipe holds.
fn fill(member: &ServerSetup, value: &str) {
    for keys in [0..125, 125..250] {
        let put = |n| {
            format!(
                "put /{n:03}{} {value}\n",
                "k".repeat(if n < 20 { 60_000 } else { 0 })
            )
        };
        feed(
            member,
            "txn",
            &format!("\n{}\n\n", String::from_iter(keys.map(put))),
        );
    }
}

/// Runs a rollback to revision 3, and compacts at revision 6 while that lists the changes of its first page. Returns all its text.
fn compact_meanwhile(member: &ServerSetup, flags: &str) -> String {
    let line = format!("rollback / --to-revision 3 --yes {flags}");
    let mut child = Ctl::at(&member.endpoint()).line(line.trim_end()).spawn();
    let mut output = BufReader::new(child.stdout.take().unwrap());
    let mut text = String::new();
    while !text.contains("change /000") {
        assert!(output.read_line(&mut text).unwrap() > 0, "{text}");
    }
    feed(member, "put other 1", "");
    feed(member, "compaction 6", "");
    output.read_to_string(&mut text).unwrap();
    text += str::from_utf8(&child.wait_with_output().unwrap().stderr).unwrap();
    text.replace(&"k".repeat(60_000), "")
}

#[test]
fn after_a_compaction_the_comparison_goes_on_from_the_archive() {
    let site = Site::in_directory();
    let member = site.member(&[]);
    let _server = member.start().unwrap();
    site.wait_archived(1);
    fill(&member, "good");
    fill(&member, "bad");
    site.wait_archived(5);
    let text = compact_meanwhile(&member, &format!("--url {} --until-revision 5", site.url));
    for part in [
        "Continuing from the archive: revision 3 was compacted",
        "Continuing from the archive: revision 5 was compacted",
        "Keys rolled back: 250\nTo undo this: quoratectl rollback '/' --to-revision 6 ",
    ] {
        assert!(text.contains(part), "{text}");
    }
    let values = site.ctl(&member.endpoint(), "get --prefix / --print-value-only");
    assert_eq!(values.unwrap(), "good\n".repeat(250));
}

#[test]
fn a_compaction_without_an_archive_is_explained() {
    let (member, _server) = start_member(&[]);
    fill(&member, "good");
    fill(&member, "bad");
    let text = compact_meanwhile(&member, "");
    let error = "Error: revision 3 was compacted during the comparison, and nothing was changed; specify a backup";
    assert!(text.contains(error), "{text}");
}

/// Returns the endpoint of a proxy to a member, which passes on no request that has `value`, and reports it instead.
fn holding_proxy(member: &ServerSetup, value: &'static [u8]) -> (String, mpsc::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    let target = member.endpoint().replace("http://", "");
    let (sender, held) = mpsc::channel();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut server = TcpStream::connect(&target).unwrap();
            let sender = sender.clone();
            let mut from = server.try_clone().unwrap();
            let mut to = client.try_clone().unwrap();
            thread::spawn(move || io::copy(&mut from, &mut to));
            thread::spawn(move || {
                let mut buffer = [0; 4096];
                let mut seen = Vec::new();
                while let Ok(count @ 1..) = client.read(&mut buffer) {
                    seen.extend_from_slice(&buffer[..count]);
                    if seen.windows(value.len()).any(|bytes| bytes == value) {
                        let _ = sender.send(());
                    } else {
                        let _ = server.write_all(&buffer[..count]);
                    }
                }
            });
        }
    });
    (endpoint, held)
}

#[test]
fn a_signal_during_the_writes_says_how_to_finish() {
    let site = Site::in_directory();
    let (member, _server) = start_member(&[]);
    let file = site.path("a.db");
    for line in [
        "put /a old-value",
        &format!("snapshot save {file}"),
        "del /a",
    ] {
        feed(&member, line, "");
    }
    let (proxy, held) = holding_proxy(&member, b"old-value");
    let child = Ctl::at(&proxy)
        .line("--command-timeout=60s rollback / --yes -w json")
        .flag("--from-snapshot", &file)
        .spawn();
    held.recv_timeout(Duration::from_secs(40)).unwrap();
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    let output = child.wait_with_output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["error"], "interrupted");
    assert!(
        report["undo"]
            .as_str()
            .unwrap()
            .contains("--to-revision 3 ")
    );
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("To finish it, rerun the command\n"), "{text}");
}
