use std::sync::Arc;

use quorate_proto::etcdserverpb::PutRequest;
use quorate_proto::raftpb::{ConfChange, ConfChangeType};

use super::*;
use crate::simulated_etcd::{Rows, SimulatedEtcd, rows};
use crate::{Options, TakeOver, take_over};

/// Kind and data of an entry.
type Data = (EntryType, Vec<u8>);

/// The fields of a request to the v2 store that these tests need.
#[derive(prost::Message)]
struct Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
    #[prost(string, tag = "4")]
    value: String,
    #[prost(bool, optional, tag = "8")]
    prev_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    expiration_ns: i64,
    #[prost(bool, tag = "12")]
    recursive: bool,
    #[prost(int64, tag = "15")]
    time_ns: i64,
}

fn v2(method: &str, path: &str, change: impl FnOnce(&mut Request)) -> Data {
    let mut request = Request {
        method: method.to_owned(),
        path: path.to_owned(),
        ..Request::default()
    };
    change(&mut request);
    (EntryType::EntryNormal, request.encode_to_vec())
}

fn put(path: &str, value: &str) -> Data {
    v2("PUT", path, |request| request.value = value.to_owned())
}

fn v3(change: impl FnOnce(&mut InternalRaftRequest)) -> Data {
    let mut request = InternalRaftRequest::default();
    change(&mut request);
    (EntryType::EntryNormal, request.encode_to_vec())
}

fn change_member(kind: ConfChangeType, id: u64) -> Data {
    let change = ConfChange {
        r#type: Some(kind.into()),
        node_id: Some(id),
        context: Some(format!(r#"{{"peerURLs":["http://{id:x}:1"]}}"#).into()),
        id: None,
    };
    (EntryType::EntryConfChange, change.encode_to_vec())
}

fn add_member(id: u64) -> Data {
    change_member(ConfChangeType::ConfChangeAddNode, id)
}

/// Returns a member of etcd 3.5 that has applied its own addition, followed by these entries. The last one is not
/// committed.
fn member(entries: &[Data], more_rows: Rows) -> SimulatedEtcd {
    let mut etcd = SimulatedEtcd::new();
    for (index, (kind, data)) in (1..).zip([&[add_member(0xa)], entries].concat()) {
        let term = 2;
        let kind = kind as u8;
        let data = data.into();
        etcd.log.entry(&Entry {
            term,
            index,
            kind,
            data,
        });
    }
    etcd.commit(entries.len() as u64, 2);
    etcd.flush();
    let mut database = rows(1, 2);
    database.remove(&(Table::Meta, b"storageVersion".to_vec()));
    database.insert(
        (Table::Cluster, b"clusterVersion".to_vec()),
        b"3.5.0".to_vec(),
    );
    database.extend(more_rows);
    etcd.write_database("db", &database);
    etcd
}

/// Takes a member over at the time 100. Fails with the number of keys that would be lost.
fn convert(etcd: &SimulatedEtcd, v2_prefix: Option<&str>) -> Result<TakeOver, u64> {
    let disk: Arc<dyn Disk> = Arc::new(etcd.disk.clone());
    let mut options = Options::default();
    options.wal.segment_bytes = 16 << 10;
    options.now_ns = Some(100);
    options.v2_prefix = v2_prefix.map(str::to_owned);
    match take_over(&disk, &etcd.dirs, &options, &mut |_| {}, &|_, _| Ok(())) {
        Err(Error::V2Keys { count }) => Err(count),
        taken => Ok(taken.unwrap().unwrap()),
    }
}

#[test]
fn only_keys_that_still_exist_are_counted() {
    let expiring = |at| v2("PUT", "/1/a", |request| request.expiration_ns = at);
    let sync = v2("SYNC", "", |request| request.time_ns = 300);
    let remove_all = v2("DELETE", "/1/d", |request| request.recursive = true);
    let root = put("/2/users/root", r#"{"user":"root","roles":["root"]}"#);
    let too_deep = format!("/1{}", "/a".repeat(1_000));
    for (entries, count) in [
        (vec![put("/1/a", "1"), v2("DELETE", "/1/a", |_| {})], 0),
        (vec![put("/1/a", "1"), put("/1/a", "2")], 1),
        (vec![put("/1/d/a", "1"), put("/1/d/b", "1"), remove_all], 0),
        (vec![v2("PUT", "/1/a", |r| r.prev_exist = Some(true))], 0),
        (vec![expiring(50)], 0),
        (vec![expiring(200)], 1),
        (vec![expiring(200), sync], 0),
        (vec![root.clone()], 0),
        (vec![root, put("/2/enabled", "true")], 1),
        (vec![put(&too_deep, "1"), put("/1/b", "1")], 2),
    ] {
        let found = convert(&member(&entries, Rows::new()), None);
        assert_eq!(found.err().unwrap_or(0), count, "{entries:?}");
    }
}

/// Returns the rows of a key under `/p` that was put, and then deleted if `is_deleted` is true.
fn key_rows(is_deleted: bool) -> Rows {
    let record = KeyValue {
        key: "/p/act".into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        ..KeyValue::default()
    };
    let row = |main: i64, mark: &[u8]| {
        let key = [&main.to_be_bytes()[..], b"_", &[0; 8], mark].concat();
        ((Table::Key, key), record.encode_to_vec())
    };
    let tombstone = is_deleted.then(|| row(3, b"t"));
    [row(2, b"")].into_iter().chain(tombstone).collect()
}

#[test]
fn sole_member_imports_its_keys_after_the_entries_of_etcd() {
    let remove = change_member(ConfChangeType::ConfChangeRemoveNode, 0xb);
    let list_alarms = v3(|request| request.alarm = Some(AlarmRequest::default()));
    let entries = [add_member(0xb), remove, list_alarms, put("/1/p/a", "1")];
    let taken = convert(&member(&entries, key_rows(true)), Some("/p")).unwrap();
    assert!(taken.imports_v2_keys);
    // The import has a transaction each for its begin, its keys and its end.
    assert_eq!((taken.state.last_index, taken.v2_keys), (5 + 3, 0));
}

#[test]
fn import_that_could_fail_or_contradict_another_member_is_not_begun() {
    let key = || put("/1/a", "1");
    let alarm = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: 0xa,
        alarm: 1,
    };
    let v3_put = PutRequest {
        key: "/p/act".into(),
        ..PutRequest::default()
    };
    let remove = change_member(ConfChangeType::ConfChangeRemoveNode, 0xb);
    let alarm_row = ((Table::Alarm, b"\x08\x0a\x10\x01".to_vec()), Vec::new());
    for (entries, rows) in [
        (vec![add_member(0xb), key()], Rows::new()),
        (vec![add_member(0xb), key(), remove], Rows::new()),
        (vec![key(), v3(|r| r.alarm = Some(alarm))], Rows::new()),
        (vec![key(), v3(|r| r.put = Some(v3_put))], Rows::new()),
        (vec![key()], Rows::from([alarm_row])),
        (vec![key()], key_rows(false)),
    ] {
        let found = convert(&member(&entries, rows), Some("/p"));
        assert_eq!(found.err(), Some(1), "{entries:?}");
    }
}

#[test]
fn check_sees_members_that_are_not_applied_yet_and_its_refusal_changes_nothing() {
    let etcd = member(&[add_member(0xb), put("/1/a", "1")], Rows::new());
    let names = || etcd.dirs.both().map(|dir| etcd.disk.list(dir).unwrap());
    let before = names();
    let disk: Arc<dyn Disk> = Arc::new(etcd.disk.clone());
    let options = Options::default();
    let result = take_over(&disk, &etcd.dirs, &options, &mut |_| {}, &|own, all| {
        Err(format!("{own:x} of {}", all.len()))
    });
    assert!(matches!(result, Err(Error::Refused(reason)) if reason == "a of 2"));
    assert_eq!(names(), before);
}

#[test]
fn check_sees_a_peer_url_until_its_removal_is_committed() {
    let remove = change_member(ConfChangeType::ConfChangeRemoveNode, 0xb);
    let update = ConfChange {
        r#type: Some(ConfChangeType::ConfChangeUpdateNode.into()),
        node_id: Some(0xb),
        context: Some(r#"{"peerURLs":["http://new:1"]}"#.into()),
        id: None,
    };
    let update = (EntryType::EntryConfChange, update.encode_to_vec());
    let key = || put("/1/a", "1");
    for (entries, expected) in [
        (vec![remove.clone()], "http://b:1"),
        (vec![remove, key()], ""),
        (vec![update.clone()], "http://new:1,http://b:1"),
        (vec![update, key()], "http://new:1"),
    ] {
        let etcd = member(&[vec![add_member(0xb)], entries].concat(), Rows::new());
        let disk: Arc<dyn Disk> = Arc::new(etcd.disk.clone());
        let options = Options::default();
        let result = take_over(&disk, &etcd.dirs, &options, &mut |_| {}, &|_, all| {
            let other = all.iter().find(|member| member.id == 0xb);
            Err(other.map_or(String::new(), |member| member.peer_urls.join(",")))
        });
        let Err(Error::Refused(urls)) = result else {
            panic!("the check was not called");
        };
        assert_eq!(urls, expected);
    }
}
