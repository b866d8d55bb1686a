//! Imports and exports.
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_v2::{Dump, ErrorCode, Import, Tree};

use crate::harness::{Member, body};

const DUMP: &str = r#"{"index":5000,"authEnabled":true,"users":[{"user":"root","password":"HASH","roles":["root"]}],"roles":[],"nodes":[
{"key":"/_hidden","value":"h","modifiedIndex":9,"createdIndex":8},
{"key":"/q","dir":true,"expiration":"1970-01-01T01:00:00Z","ttl":2600,"modifiedIndex":40,"createdIndex":40},
{"key":"/q/00000000000000004000","value":"job","modifiedIndex":4500,"createdIndex":4000}
]}
"#;

fn export(member: &Member) -> String {
    let [(_, range_end), (key, _)] = member.layout.ranges();
    let request = RangeRequest {
        key,
        range_end,
        ..RangeRequest::default()
    };
    let range = member.reader.range(&request).expect("the store works");
    let decode = |record| quorate_proto::decode(record).expect("it is a record");
    let records: Vec<_> = range.kvs.iter().map(decode).collect();
    let dump =
        Dump::from_records(&member.layout, range.revision, &records).expect("no import runs");
    String::from_utf8(dump.to_json(member.now_ns)).expect("JSON is text")
}

fn transactions(member: &Member, token: u64) -> Import {
    let dump = Dump::from_json(DUMP.as_bytes()).expect("the dump is valid");
    Import::new(&member.layout, &dump, token).expect("the dump is a tree")
}

#[test]
fn import_keeps_indexes_and_watches_continue() {
    let mut member = Member::new();
    let early = member
        .watch("GET /q?wait=true&recursive=true&waitIndex=5001")
        .unwrap();
    let import = transactions(&member, 1);
    assert!(
        [&import.begin]
            .into_iter()
            .chain(&import.steps)
            .all(|txn| member.apply(txn).succeeded)
    );
    assert_eq!(export(&member), DUMP);
    assert_eq!(member.events(early), (Vec::new(), true));

    let error = member.watch("GET /q?wait=true&waitIndex=5000").unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::EventIndexCleared));
    let swap = member
        .call("PUT /q/00000000000000004000?prevIndex=4500&value=done")
        .unwrap();
    assert_eq!(
        (swap.node.created_index, swap.node.modified_index),
        (4000, 5001)
    );
    assert!(body(member.call("POST /q")).contains("/q/00000000000000005002"));
    let watcher = member
        .watch("GET /q?wait=true&recursive=true&waitIndex=5001")
        .unwrap();
    assert_eq!(member.events(watcher).0, [swap.to_json()]);

    let again = transactions(&member, 2);
    assert!(!member.apply(&again.begin).succeeded && !member.apply(&again.restart).succeeded);
}

#[test]
fn interrupted_import_serves_nothing_and_can_be_repeated() {
    let mut member = Member::new();
    let first = transactions(&member, 1);
    let second = transactions(&member, 2);
    assert!(member.apply(&first.begin).succeeded && member.apply(&first.steps[0]).succeeded);
    assert_eq!(
        member.call("GET /q").unwrap_err().code(),
        Some(ErrorCode::RaftInternal)
    );
    assert!(!member.apply(&second.begin).succeeded && member.apply(&second.restart).succeeded);
    assert!(!member.apply(&first.steps[1]).succeeded);
    assert!(second.steps.iter().all(|txn| member.apply(txn).succeeded));
    assert_eq!(export(&member), DUMP);
}

#[test]
fn restart_of_a_protected_import_keeps_the_protection() {
    let mut member = Member::new();
    let json = r#"{"index":1,"nodes":[],"authEnabled":true,"users":[{"user":"root","password":"h"},{"user":"z"}]}"#;
    let dump = Dump::from_json(json.as_bytes()).unwrap();
    let [first, second] = [1, 2].map(|token| Import::new(&member.layout, &dump, token).unwrap());
    assert!(member.apply(&first.begin).succeeded && member.apply(&first.steps[0]).succeeded);
    assert!(member.apply(&second.restart).succeeded);
    let read = |tree: &Tree<'_>| {
        let [root, other] = [tree.user("root")?, tree.user("z")?];
        Ok((tree.is_auth_enabled()?, root.is_some(), other.is_some()))
    };
    let found = Tree::read_accounts(&member.layout, &member.reader, read);
    assert_eq!(found.unwrap(), (true, true, false));
}

#[test]
fn dump_that_is_no_tree_is_rejected() {
    for (nodes, reason) in [
        (r#"{"key":"/a/b"}"#, "is not a directory"),
        (r#"{"key":"/a"},{"key":"/a/b"}"#, "is not a directory"),
        (r#"{"key":"/a","modifiedIndex":2}"#, "has an index above"),
    ] {
        let dump =
            Dump::from_json(format!(r#"{{"index":1,"nodes":[{nodes}]}}"#).as_bytes()).unwrap();
        let error = Import::new(&Member::new().layout, &dump, 1).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn export_keeps_bytes_that_are_not_utf8() {
    let mut member = Member::new();
    let json = r#"{"index":1,"nodes":[
        {"key":"/k\ufffd","keyBase64":"L2vp","value":"ab","valueBase64":"Yf/+Yg=="},
        {"key":"/k\ufffd","keyBase64":"L2vo","value":"c"}]}"#;
    let dump = Dump::from_json(json.as_bytes()).unwrap();
    let import = Import::new(&member.layout, &dump, 1).unwrap();
    for txn in [&import.begin].into_iter().chain(&import.steps) {
        assert!(member.apply(txn).succeeded);
    }
    let dump = Dump::from_json(export(&member).as_bytes()).unwrap();
    let nodes = dump
        .nodes
        .values()
        .map(|node| (node.path.as_bytes(), node.value.as_deref().unwrap()));
    let expected: [(&[u8], &[u8]); 2] = [(b"/k\xe8", b"c"), (b"/k\xe9", b"a\xff\xfeb")];
    assert_eq!(Vec::from_iter(nodes), expected);
}

#[test]
fn data_that_would_be_lost_is_rejected_with_its_line() {
    for (list, item, reason) in [
        ("nodes", r#"{"key":"/a/"}"#, "duplicate key"),
        (
            "nodes",
            r#"{"key":"/b","Value":"x"}"#,
            "unknown field `Value`",
        ),
        ("nodes", r#"{"value":"x"}"#, "missing field `key`"),
        ("nodes", r#"{"key":"/b","ttl":5}"#, "no `expiration`"),
        (
            "nodes",
            r#"{"key":"/b","dir":true,"value":"x"}"#,
            "has a value",
        ),
        (
            "nodes",
            r#"{"key":"/b","value":"x","valueBase64":"/w=="}"#,
            "differ",
        ),
        ("users", r#"{"user":"a"}"#, "duplicate user"),
        (
            "users",
            r#"{"user":"b","Roles":[]}"#,
            "unknown field `Roles`",
        ),
        ("roles", r#"{"role":"a"}"#, "duplicate role"),
        (
            "roles",
            r#"{"role":"b","permissions":{"kv":{"Read":[]}}}"#,
            "unknown field `Read`",
        ),
    ] {
        let json =
            r#"{"index":1,"users":[{"user":"a"}],"roles":[{"role":"a"}],"nodes":[{"key":"/a"}]}"#;
        let end = json.find(list).unwrap() + json[json.find(list).unwrap()..].find(']').unwrap();
        let json = format!("{},\n{item}\n{}", &json[..end], &json[end..]);
        let error = Dump::from_json(json.as_bytes()).unwrap_err().to_string();
        assert!(
            error.contains(reason) && error.contains("at line 2 "),
            "{error}"
        );
    }
}
