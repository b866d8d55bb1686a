//! Tests of passes over the database that take longer than any request may.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use quorate_integration_tests::polling::{wait_for, wait_until};
use quorate_integration_tests::requests::{put_op, txn_request};
use quorate_integration_tests::{Client, ctl, runtime};
use quorate_proto::etcdserverpb::TxnResponse;

use super::flip_marks;
use super::repair::REPAIRED;
use super::site::{ALL, Site};
use crate::c_compiler::compile_library;
use crate::launch::new_member;

const HOLD: &str = "hold";
const CHECKED: &str = "finished peer corruption check";

/// Returns stopped members with large values, whose background jobs cannot read while the file [`HOLD`] is on the shelf.
fn site_with_held_reads() -> Site {
    let site = Site::new();
    let library = site.shelf("held_reads.so");
    compile_library(include_str!("held_reads.c"), &library);
    let variables = [("LD_PRELOAD", library), ("HELD_READS", site.shelf(HOLD))];
    let mut site = site.with_variables(
        &variables.map(|(name, path)| (name.to_owned(), path.display().to_string())),
    );
    site.serve(&ALL, &[]);
    site.ctl_ok(0, "put marked MARK");
    for number in 0..20 {
        site.ctl_ok(0, &format!("put large{number} {}", "x".repeat(100_000)));
    }
    site.put(0, "last");
    site.expect_key(&ALL, "last");
    for n in ALL {
        site.server(n).terminate().unwrap();
    }
    site
}

fn count_logged(site: &Site, part: &str) -> usize {
    ALL.iter().map(|n| site.log(*n).matches(part).count()).sum()
}

#[test]
fn periodic_check_waits_for_the_hashes_of_its_peers() {
    let mut site = site_with_held_reads();
    fs::File::create(site.shelf(HOLD)).unwrap();
    site.serve(&ALL, &["--corrupt-check-time=1s"]);
    // A request has six seconds here.
    sleep(Duration::from_secs(10));
    assert_eq!(count_logged(&site, CHECKED), 0);
    fs::remove_file(site.shelf(HOLD)).unwrap();
    wait_until("a check", || {
        count_logged(&site, r#""number-of-peers-checked":2"#) > 0
    });
    assert_eq!(count_logged(&site, "failed hash kv request"), 0);
}

#[test]
fn log_and_doctor_show_the_progress_of_a_long_pass() {
    let mut site = site_with_held_reads();
    fs::File::create(site.shelf(HOLD)).unwrap();
    site.serve(&ALL, &["--corrupt-check-time=1s"]);
    wait_until("a line about the hash", || {
        count_logged(&site, r#""pass":"hash""#) > 0
    });
    let report = site.ctl(0, "doctor");
    assert!(report.contains("A hash is in progress on m"), "{report}");
}

/// The reads are held several times longer than any request between members, or any call of a shadow, may take.
#[test]
fn repair_check_and_shadow_wait_for_passes_that_take_minutes() {
    let mut site = site_with_held_reads();
    site.serve(&ALL, &[]);
    put_small_values(&site);
    site.put(0, "last");
    site.expect_key(&ALL, "last");
    for n in ALL {
        site.server(n).terminate().unwrap();
    }
    flip_marks(&site.data_dir(0).join("member/snap/db"));
    fs::File::create(site.shelf(HOLD)).unwrap();
    site.serve(&[1, 2], &["--corrupt-check-time=1s"]);
    site.start(&[0], &[]);
    let shadow = new_member(&[&format!("--shadow-of={}", site.endpoint(1))]);
    let _shadow_server = shadow.spawn().unwrap();
    sleep(Duration::from_secs(250));
    assert_eq!(count_logged(&site, REPAIRED), 0);
    assert_eq!(count_logged(&site, CHECKED), 0);
    assert!(site.log(1).contains(r#""pass":"snapshot for a client""#));
    fs::remove_file(site.shelf(HOLD)).unwrap();
    site.wait_logged(0, REPAIRED);
    assert_eq!(count_logged(&site, "comparing hashes before a repair"), 1);
    site.expect_key(&ALL, "last");
    wait_until("a check", || count_logged(&site, CHECKED) > 0);
    wait_for("following", || ctl(&shadow.endpoint(), "shadow status"));
    assert!(
        !shadow.log().contains("deadline exceeded"),
        "{}",
        shadow.log()
    );
}

/// Puts more small values than the cache of pages holds. A snapshot must read them before its first byte.
fn put_small_values(site: &Site) {
    runtime().unwrap().block_on(async {
        let client = Client::connect(&site.endpoint(0)).await.unwrap();
        for txn in 0..300 {
            let puts = (0..100).map(|put| put_op(format!("small/{txn}/{put}"), vec![b'x'; 400]));
            let _: TxnResponse = client
                .call("KV/Txn", txn_request(puts.collect()))
                .await
                .unwrap();
        }
    });
}
