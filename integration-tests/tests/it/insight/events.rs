//! Tests of `events`, and of the authors and warnings of `history`.

use std::fs;

use quorate_integration_tests::ctl;
use quorate_integration_tests::polling::wait_for;
use serde_json::json;

use super::{base64, enable_auth, gateway, run};
use crate::assertions::assert_has;
use crate::healing::site::{ALL, Site};
use crate::launch::start_member;
use crate::machine::share_machine;

#[test]
fn events_of_a_cluster_appear_once_and_outlast_a_crash_of_all() {
    let _turn = share_machine();
    let mut site = Site::with_data(&["--quota-backend-bytes=2000000"]);
    ["/a/1", "/a/2"].iter().for_each(|key| site.put(1, key));
    let add = "member add spare --learner --peer-urls=http://127.0.0.1:1";
    wait_for("exit 0", || site.ctl(0, add));
    assert_has(&site.ctl(1, "del --prefix /a/"), &["2\nexit 0"]);
    wait_for("space exceeded", || {
        site.ctl(2, &format!("put big {}", "x".repeat(100_000)))
    });
    for n in ALL {
        let path = site.data_dir(n).join("member/events.json");
        wait_for("NOSPACE", || fs::read_to_string(&path).unwrap_or_default());
    }
    site.kill(&ALL);
    site.serve(&ALL, &["--quota-backend-bytes=2000000"]);
    let text = site.ctl(2, "events");
    let once = [
        "m0 started (",
        "m1 started after an unclean shutdown",
        "was added as a learner at http://127.0.0.1:1",
        "deleted 2 keys in revision 5: /a/*",
        "to undo it: quoratectl rollback '/a/' --to-revision 4",
        "the NOSPACE alarm on m2 was raised",
    ];
    assert_eq!(
        once.map(|part| text.matches(part).count()),
        [1; 6],
        "{text}"
    );
    let terms = text
        .lines()
        .filter_map(|line| line.split_once("became leader in term"));
    let terms = Vec::from_iter(terms.map(|(_, term)| term.trim().parse::<u64>().unwrap()));
    assert!(
        terms.len() >= 2 && terms.is_sorted_by(|a, b| a < b),
        "{text}"
    );

    site.kill(&[0, 1]);
    wait_for("m2 lost its leader", || site.ctl(2, "events --since 5s"));
    assert_has(
        &site.ctl(2, "history real"),
        &["revision 2", "may be stale", "exit 1"],
    );
    assert_has(&site.ctl(2, "du"), &["Writes are refused", "may be stale"]);
}

#[test]
fn damaged_list_of_events_begins_anew() {
    let (setup, mut server) = start_member(&[]);
    server.terminate().unwrap();
    let path = setup.data_dir().join("member/events.json");
    assert_has(&fs::read_to_string(&path).unwrap(), &["was stopped"]);
    fs::write(&path, "[{").unwrap();
    let _server = setup.start().unwrap();
    assert_has(&ctl(&setup.endpoint(), "events"), &["started (", "exit 0"]);
    assert_has(&setup.log(), &["starting a new event list"]);
}

#[test]
fn only_root_learns_the_author_of_a_version() {
    let (setup, _server) = start_member(&["--bcrypt-cost=4"]);
    let endpoint = setup.endpoint();
    gateway(&endpoint, "kv/put", "", &json!({"key": base64("/alice/k")}));
    enable_auth(&endpoint);
    run(&endpoint, &["--user=alice:sesame put /alice/k 2"]);
    let history = |user| ctl(&endpoint, &format!("--user={user}:sesame history /alice/k"));
    assert_has(
        &history("root"),
        &["by alice at 127.0.0.1:", "by a client at"],
    );
    let without_endpoint = history("alice").replace(&endpoint, "");
    assert!(!without_endpoint.contains("127.0.0.1"));
}
