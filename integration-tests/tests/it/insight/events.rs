//! Tests of `events`, and of the authors and warnings of `history`.

use std::fs;

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{Binary, Ctl, ServerSetup, ctl};
use serde_json::json;

use super::undo::{delete, keys, paste, put, txn};
use super::{base64, enable_auth, gateway, run, token};
use crate::assertions::{assert_has, assert_lacks};
use crate::healing::site::{ALL, Site};
use crate::launch::{new_member, quorate, start_member};
use crate::machine::share_machine;

#[test]
fn events_of_a_cluster_appear_once_and_outlast_a_crash_of_all() {
    let _turn = share_machine();
    let mut site = Site::with_data(&["--quota-backend-bytes=2000000"]);
    ["/a/1", "/a/2"].iter().for_each(|key| site.put(1, key));
    let add = "member add spare --learner --peer-urls=http://127.0.0.1:1";
    wait_for("exit 0", || site.ctl(0, add));
    assert_has(&site.ctl(1, "del --prefix /a/"), &["2\nexit 0"]);
    wait_for("deleted 2 keys", || site.ctl(1, "events"));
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
        "to undo it: quoratectl undo '/a/' --only-deleted --to-revision 4",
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

/// Waits for an event, and returns all events and the last command among them.
fn event_and_command(endpoint: &str, part: &str) -> (String, String) {
    wait_for(part, || ctl(endpoint, "events"));
    let events = ctl(endpoint, "events");
    let (_, command) = events.rsplit_once("to undo it: ").unwrap();
    let command = command.lines().next().unwrap().to_owned();
    (events, command)
}

fn job(number: usize) -> String {
    format!("/app/{}/{number}", ["jobs", "users"][number % 2])
}

#[test]
fn deletions_in_many_revisions_are_one_event_and_routine_ones_are_none() {
    let _turn = share_machine();
    let site = Site::with_data(&[]);
    let endpoint = site.endpoint(0);
    txn(&endpoint, (0..120).map(|number| put(job(number))));
    txn(
        &endpoint,
        (0..120).map(|number| put(format!("/registry/events/a/{number}"))),
    );
    txn(
        &endpoint,
        (0..120).map(|number| put(format!("/other/{number}"))),
    );
    gateway(&endpoint, "lease/grant", "", &json!({"ID": 7, "TTL": 600}));
    let leased = |number| json!({"request_put": {"key": base64(format!("/app/locks/{number}")), "lease": 7}});
    txn(&endpoint, (0..120).map(leased));
    gateway(&endpoint, "lease/revoke", "", &json!({"ID": 7}));
    for number in 0..120 {
        let queued = format!("/queue/{number}");
        txn(&endpoint, [put(&queued)]);
        txn(&endpoint, [delete(queued, "")]);
        txn(
            &endpoint,
            [delete(format!("/registry/events/a/{number}"), "")],
        );
    }
    let mut expected = keys(&endpoint);
    for number in 0..120 {
        txn(&site.endpoint(number % 3), [delete(job(number), "")]);
    }
    txn(&endpoint, [put("/app/later")]);
    expected.insert(base64("/app/later"));

    let (events, command) = event_and_command(&site.endpoint(2), "deleted 120 keys in revisions");
    assert_eq!(events.matches("  deletion  ").count(), 1, "{events}");
    assert_has(
        &events,
        &[
            "a client at 127.0.0.1:",
            "60  /app/jobs/*",
            "60  /app/users/*",
        ],
    );
    paste(&endpoint, &command);
    assert_eq!(keys(&endpoint), expected);
}

#[test]
fn each_key_comes_back_as_it_was_before_its_own_deletion() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    txn(&endpoint, (0..120).map(|number| put(job(number))));
    txn(&endpoint, [delete(job(0), "")]);
    run(
        &endpoint,
        &[&format!("put {} newest", job(1)), "put /app/added new"],
    );
    for key in (1..120).map(job).chain(["/app/added".to_owned()]) {
        txn(&endpoint, [delete(key, "")]);
    }
    let (_, command) = event_and_command(&endpoint, "deleted 121 keys");
    let output = paste(&endpoint, &command);
    assert_has(
        &output,
        &["Warning: 1 of these keys were created after revision 2"],
    );
    assert_eq!(keys(&endpoint).len(), 121);
    assert_has(&ctl(&endpoint, &format!("get {}", job(1))), &["newest"]);
}

#[test]
fn keys_of_one_lease_do_not_hide_the_rest_of_a_range() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    gateway(&endpoint, "lease/grant", "", &json!({"ID": 7, "TTL": 600}));
    let leased =
        |number| json!({"request_put": {"key": base64(format!("/app/a/{number}")), "lease": 7}});
    txn(&endpoint, (0..110).map(leased));
    txn(&endpoint, (0..120).map(|number| put(job(number))));
    run(&endpoint, &["del --prefix /app/"]);
    let (_, command) = event_and_command(&endpoint, "deleted 230 keys in revision 4: /app/*");
    assert_has(
        &ctl(&endpoint, "history --prefix /app/"),
        &["deleted 230 keys", &command],
    );
}

#[test]
fn range_of_keys_with_several_leases_is_an_event() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    for id in [7, 8] {
        gateway(&endpoint, "lease/grant", "", &json!({"ID": id, "TTL": 600}));
        run(&endpoint, &[&format!("put /services/{id} v --lease {id}")]);
    }
    run(&endpoint, &["del --prefix /services/"]);
    wait_for("deleted 2 keys in revision 4: /services/*", || {
        ctl(&endpoint, "events")
    });
    assert_lacks(&ctl(&endpoint, "events"), "to undo it");
}

#[test]
fn command_of_an_event_leaves_the_deletion_of_another_user_on_another_member() {
    let _turn = share_machine();
    let site = Site::with_data(&["--bcrypt-cost=4"]);
    let endpoint = site.endpoint(0);
    let order = |number| format!("/alice/orders/{number}");
    txn(&endpoint, (0..120).map(|number| put(order(number))));
    let expected = keys(&endpoint);
    txn(&endpoint, [put("/alice/orders/revoked")]);
    enable_auth(&endpoint);
    let [alice, root] = ["alice", "root"].map(|name| token(&endpoint, name));
    let delete = |member, token: &str, key: &str| {
        let body = json!({"key": base64(key)});
        gateway(&site.endpoint(member), "kv/deleterange", token, &body);
    };
    for number in 0..120 {
        delete(0, &alice, &order(number));
        if number == 60 {
            delete(1, &root, "/alice/orders/revoked");
        }
    }
    let events = || site.ctl(2, "--user=root:sesame events");
    wait_for("deleted 120 keys", events);
    let events = events();
    assert_eq!(
        events.matches("  deletion  alice at ").count(),
        1,
        "{events}"
    );
    let (_, command) = events.rsplit_once("to undo it: ").unwrap();
    let (command, _) = command.split_once(" --endpoints").unwrap();
    let history = site.ctl(2, "--user=alice:sesame history --prefix /alice/");
    assert_has(&history, &[command, "deleted /alice/orders/revoked"]);
    run(&endpoint, &["--user=root:sesame auth disable"]);
    paste(&endpoint, command);
    assert_eq!(keys(&endpoint), expected);
}

#[test]
fn deletions_before_and_after_a_restart_are_not_joined() {
    let (setup, mut server) = start_member(&[]);
    let endpoint = setup.endpoint();
    run(&endpoint, &["put /y/c 1", "put /y/d 1", "del /y/c"]);
    server.terminate().unwrap();
    let _server = setup.start().unwrap();
    run(&endpoint, &["del /y/d"]);
    let history = ctl(&endpoint, "history --prefix /y/");
    assert_has(&history, &["deleted /y/c", "deleted /y/d"]);
}

#[test]
fn command_undoes_only_the_deletions_of_a_transaction_until_a_compaction() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    txn(&endpoint, ["/a/1", "/a/2"].map(put));
    txn(&endpoint, [delete("/a/1", "/a/3"), put("/a/new")]);
    let (_, command) = event_and_command(&endpoint, "deleted 2 keys");
    paste(&endpoint, &command);
    assert_eq!(keys(&endpoint).len(), 3);
    run(&endpoint, &["compact 3"]);
    let events = ctl(&endpoint, "events");
    assert_has(&events, &["its history is compacted"]);
    assert_lacks(&events, "to undo it");
}

#[test]
fn scaling_all_deployments_is_an_event_whose_command_outlasts_their_statuses() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let write_all = |replicas: u32, ready: u32| {
        for name in ["a", "b", "c"] {
            let value = json!({"kind": "Deployment", "metadata": {"uid": name}, "spec": replicas, "status": ready});
            run(
                &endpoint,
                &[&format!("put /registry/deployments/shop/{name} {value}")],
            );
        }
    };
    write_all(2, 0);
    write_all(2, 2);
    write_all(0, 2);
    write_all(0, 0);
    let (events, command) = event_and_command(&endpoint, "changed 3 keys in revisions 8 to 10");
    assert_eq!(events.matches("  change  ").count(), 1, "{events}");
    assert_has(&ctl(&endpoint, "history --namespace shop"), &[&command]);
    paste(&endpoint, &command);
    let objects = ctl(&endpoint, "get --prefix /registry/");
    assert_eq!(objects.matches(r#""spec":2"#).count(), 3, "{objects}");
}

#[test]
fn namespace_under_any_prefix_is_one_event_from_its_mark_on() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let intact = r#"{"metadata":{"uid":"u"}}"#;
    let terminating = r#"{"metadata":{"uid":"u","deletionTimestamp":"t"}}"#;
    for path in [
        "namespaces/kube-system",
        "namespaces/shop",
        "secrets/shop/s",
    ] {
        run(&endpoint, &[&format!("put /k8s/{path} {intact}")]);
    }
    let expected = keys(&endpoint);
    run(
        &endpoint,
        &[
            &format!("put /k8s/namespaces/shop {terminating}"),
            "del /k8s/secrets/shop/s",
        ],
    );
    let (_, command) =
        event_and_command(&endpoint, "began to delete the namespace shop, with 1 keys");
    assert_has(
        &command,
        &["undo --namespace 'shop' --etcd-prefix '/k8s/' --endpoints"],
    );
    run(&endpoint, &["del /k8s/namespaces/shop"]);
    let (events, command) = event_and_command(
        &endpoint,
        "deleted the namespace shop, with 2 keys in revisions 5 to 7",
    );
    assert_eq!(events.matches("  deletion  ").count(), 1, "{events}");
    let output = paste(&endpoint, &command);
    assert_has(&output, &["To undo this: kubectl delete namespace shop\n"]);
    assert_eq!(keys(&endpoint), expected);
    assert_has(&ctl(&endpoint, "get /k8s/namespaces/shop"), &[intact]);
}

fn undo_through_a_shadow(binary: &Binary) {
    let _turn = share_machine();
    let source = ServerSetup::new(binary).unwrap();
    let _source = source.start().unwrap();
    let endpoint = source.endpoint();
    txn(&endpoint, (0..120).map(|number| put(job(number))));
    let (shadow, _shadow) = start_member(&[&format!("--shadow-of={endpoint}")]);
    let expected = keys(&endpoint);
    for number in 0..120 {
        txn(&endpoint, [delete(job(number), "")]);
    }
    let (events, command) = event_and_command(&shadow.endpoint(), "deleted 120 keys");
    assert_has(&events, &["need your credentials"]);
    assert_has(&shadow.log(), &["a large deletion has begun"]);
    paste(&shadow.endpoint(), &command);
    assert_eq!(keys(&endpoint), expected);
}

#[test]
fn event_of_a_shadow_has_the_command_for_its_source() {
    undo_through_a_shadow(&quorate());
}

#[test]
#[ignore = "needs a real etcd"]
fn event_of_a_shadow_has_the_command_for_etcd() {
    undo_through_a_shadow(&Binary::etcd().unwrap());
}

#[test]
fn restored_cluster_has_one_event_with_the_revision() {
    let (original, _original) = start_member(&[]);
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup.db");
    let save = format!("snapshot save {}", backup.display());
    run(&original.endpoint(), &["put a 1", "put b 2", &save]);
    assert!(!ctl(&original.endpoint(), "events").contains("restore"));
    let restored = new_member(&[]);
    Ctl::offline()
        .restore(&backup, &restored.data_dir())
        .flag(
            "--initial-cluster",
            format!("default={}", restored.peer_url()),
        )
        .flag("--initial-advertise-peer-urls", restored.peer_url())
        .ok();
    restored.start().unwrap().terminate().unwrap();
    let _server = restored.start().unwrap();
    let events = ctl(&restored.endpoint(), "events");
    let count = events
        .matches("restored from a backup, at revision 1000000003")
        .count();
    assert_eq!(count, 1, "{events}");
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
