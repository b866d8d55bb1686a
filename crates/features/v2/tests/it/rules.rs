//! Rules that the model does not cover: the layout, v3 clients, the history and limits.
use quorate_mvcc::ReadLimit;
use quorate_v2::{
    AuthCall, AuthRequest, AuthTarget, DEPTH_MAX, Error, ErrorCode, ExpiryQueue,
    HISTORY_CHANGES_MAX,
};

use crate::harness::{Member, SECOND, body, path, write};

fn value(member: &Member, key: &str) -> Option<String> {
    let revision = member.reader.current_revision();
    let record = member
        .reader
        .value_before(key.as_bytes(), revision + 1)
        .expect("the store works")?;
    let record: quorate_proto::mvccpb::KeyValue =
        quorate_proto::decode(&record).expect("it is a record");
    Some(String::from_utf8_lossy(&record.value).into_owned())
}

#[test]
fn nodes_have_the_keys_of_etcds_v2v3_mode() {
    let mut member = Member::new();
    member.call("PUT /a/b/c?value=1").unwrap();
    assert_eq!(value(&member, "/v2store/004/k//1/a/b/c").unwrap(), "1");
    assert_eq!(value(&member, "/v2store/003/k//1/a/b/").unwrap(), "");
    assert_eq!(value(&member, "/v2store/act").unwrap(), "set");
}

#[test]
fn puts_of_v3_clients_are_nodes_and_events_and_end_a_ttl() {
    let mut member = Member::new();
    member.call("PUT /a?value=1&ttl=1").unwrap();
    let watcher = member.watch("GET /a?wait=true").unwrap();
    member.put_v3("/v2store/002/k//1/a", "2");
    let node = r#""node":{"key":"/a","value":"2","modifiedIndex":2,"createdIndex":1}"#;
    assert_eq!(
        body(member.call("GET /a")),
        format!("{{\"action\":\"get\",{node}}}\n")
    );
    let (events, has_ended) = member.events(watcher);
    assert!(has_ended && events[0].starts_with(format!(r#"{{"action":"set",{node}"#).as_bytes()));

    let planned = member.read(|tree| tree.plan_expiry(i64::MAX, &path("/a")));
    let (request, plan) = planned.unwrap().unwrap();
    assert!(plan.is_none() && member.apply(&request).succeeded);
    assert!(member.call("GET /a").is_ok());
    assert_eq!(value(&member, "/v2store/ttl/002/a"), None);
}

#[test]
fn file_of_a_v3_client_stops_a_planned_write_below_it() {
    let mut member = Member::new();
    let (request, plan) = member.plan(&write("PUT /a/b?value=1")).unwrap();
    member.put_v3("/v2store/002/k//1/a", "file");
    assert_eq!(member.finish(request, plan), None);
    assert_eq!(
        member.call("PUT /a/b").unwrap_err().code(),
        Some(ErrorCode::NotDirectory)
    );
}

#[test]
fn concurrent_writes_without_conditions_do_not_conflict() {
    let mut member = Member::new();
    member.call("PUT /q/a?value=1").unwrap();
    member.call("POST /q").unwrap();
    let texts = [
        "PUT /q/a?value=1",
        "PUT /q/a?value=1&prevValue=1&ttl=5",
        "PUT /q/a?refresh=true&ttl=5",
        "POST /q",
    ];
    let mut plans = Vec::new();
    let mut number_min = 0;
    for text in texts.repeat(3) {
        let plan = member
            .read(|tree| tree.plan(0, &write(text), number_min))
            .unwrap();
        number_min = number_min.max(plan.1.number() + 1);
        plans.push(plan);
    }
    for (request, plan) in plans {
        assert!(member.finish(request, plan).is_some());
    }
}

#[test]
fn deepest_tree_is_listed_and_deleted_with_one_event() {
    let mut member = Member::new();
    let deepest = "/d".repeat(DEPTH_MAX);
    member
        .call(&format!("PUT {deepest}?value=1&ttl=9"))
        .unwrap();
    assert!(body(member.call("GET /?recursive=true")).contains(r#""value":"1""#));
    let watcher = member
        .watch(&format!("GET {deepest}?wait=true&stream=true"))
        .unwrap();
    member.call("DELETE /d?recursive=true").unwrap();
    assert_eq!(member.events(watcher).0.len(), 1);
    assert_eq!(
        member.reader.keys_total(),
        2,
        "only the action and the time are left"
    );
}

#[test]
fn listing_above_its_limit_fails() {
    let mut member = Member::new();
    for dir in 0..10 {
        member.call(&format!("PUT /{dir}/file")).unwrap();
    }
    let limit = ReadLimit {
        keys_max: 15,
        ..ReadLimit::NONE
    };
    let list = |is_recursive| member.read(|tree| tree.get(0, &path("/"), is_recursive, limit));
    assert_eq!(list(false).unwrap().node.children.len(), 10);
    assert!(matches!(
        list(true),
        Err(Error::Store(quorate_mvcc::Error::TooLarge))
    ));
}

#[test]
fn history_counts_changes_of_the_tree_and_not_revisions() {
    let mut member = Member::new();
    member.call("PUT /a?value=1").unwrap();
    for _ in 1..HISTORY_CHANGES_MAX {
        member.call("PUT /noise").unwrap();
        (0..4).for_each(|_| member.put_v3("other", ""));
    }
    let watcher = member.watch("GET /a?wait=true&waitIndex=1").unwrap();
    assert_eq!(member.events(watcher).0.len(), 1);
    member.call("PUT /noise").unwrap();
    let error = member.watch("GET /a?wait=true&waitIndex=1").unwrap_err();
    assert!(error.to_string().ends_with("cleared [2/1])"), "{error}");
}

#[test]
fn compaction_clears_the_history_only_if_it_removes_changes() {
    let mut member = Member::new();
    member.call("PUT /a?value=1").unwrap();
    let late = member.watch("GET /a?wait=true&stream=true").unwrap();
    member.call("PUT /a?value=2").unwrap();
    member.put_v3("other", "");
    member.compact();
    assert_eq!(member.events(late), (Vec::new(), true));
    let error = member.watch("GET /a?wait=true&waitIndex=2").unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::EventIndexCleared));
    let watcher = member.watch("GET /a?wait=true&waitIndex=3").unwrap();
    let event = member.call("PUT /a?value=3").unwrap();
    assert_eq!(member.events(watcher), (vec![event.to_json().into()], true));
}

#[test]
fn past_events_have_the_ttls_of_their_time() {
    let mut member = Member::new();
    let set = member.call("PUT /a?value=1&ttl=100").unwrap();
    member.now_ns += 10 * SECOND;
    let delete = member.call("DELETE /a").unwrap();
    member.now_ns += 50 * SECOND;
    let watcher = member
        .watch("GET /a?wait=true&stream=true&waitIndex=1")
        .unwrap();
    assert_eq!(member.events(watcher).0, [set.to_json(), delete.to_json()]);
}

#[test]
fn ten_thousand_watchers_share_one_encoding() {
    let mut member = Member::new();
    let watch = |_| member.watch("GET /d?wait=true&recursive=true").unwrap();
    let watchers: Vec<_> = (0..10_000).map(watch).collect();
    member.call("PUT /d/a?value=1").unwrap();
    let first = member.events(watchers[0]).0.remove(0);
    assert_eq!(member.hub.take_ready(), watchers);
    for watcher in &watchers[1..] {
        assert_eq!(member.events(*watcher).0[0].as_ptr(), first.as_ptr());
    }
}

#[test]
fn stream_that_is_not_read_ends_without_a_gap() {
    let mut member = Member::new();
    let watcher = member.watch("GET /a?wait=true&stream=true").unwrap();
    let written: Vec<_> = (0..2_100)
        .map(|_| member.call("PUT /a").unwrap().to_json())
        .collect();
    let (events, has_ended) = member.events(watcher);
    assert!(has_ended && events.len() < written.len());
    assert_eq!(events, written[..events.len()]);
}

#[test]
fn follower_with_a_clock_that_is_ahead_waits_for_the_whole_ttl() {
    let mut member = Member::new();
    member.call("PUT /a?ttl=10").unwrap();
    let now_ns = member.now_ns + 30 * SECOND;
    let mut queue = ExpiryQueue::new(false);
    while queue
        .advance(now_ns, &member.layout, &member.reader)
        .unwrap()
    {}
    assert_eq!(queue.due(now_ns + 10 * SECOND).count(), 0);
    assert_eq!(queue.due(now_ns + 11 * SECOND).count(), 1);
}

#[test]
fn huge_ttl_does_not_overflow() {
    let mut member = Member::new();
    let event = member.call(&format!("PUT /a?ttl={}", u64::MAX)).unwrap();
    assert_eq!(event.node.expiration_ns, Some(i64::MAX));
    assert!(body(member.call("GET /a")).contains("2262-"));
}

#[test]
fn password_hash_of_etcd_is_read_and_moves_out_of_the_prefix() {
    let mut member = Member::new();
    let key = "/v2store/003/k//2/users/ann";
    member.put_v3(key, r#"{"user":"ann","password":"HASH","roles":null}"#);
    let hash = |member: &Member| {
        member
            .read(|tree| tree.user("ann"))
            .unwrap()
            .unwrap()
            .password
    };
    assert_eq!(hash(&member), "HASH");
    let target = AuthTarget::User("ann".to_owned());
    let request =
        AuthRequest::parse(AuthCall::Put, target, br#"{"User":"ann","grant":["dev"]}"#).unwrap();
    let plan = member.read(|tree| tree.plan_auth(&request)).unwrap();
    assert!(member.apply(&plan.txn.unwrap()).succeeded);
    assert_eq!(hash(&member), "HASH");
    assert_eq!(
        value(&member, key).unwrap(),
        r#"{"user":"ann","roles":["dev"]}"#
    );
}
