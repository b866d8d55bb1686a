use prost::Message as _;
use quorate_backend::{Backend, TERM_KEY, Table};
use quorate_lease::Lessor;
use quorate_proto::LeaseId;
use quorate_proto::leasepb::Lease;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::raftpb::{ConfChange, ConfState};
use quorate_wal::{Entry, Recovered};

use super::*;
use crate::simulated_etcd::{IDENTITY, Rows, SimulatedEtcd, entry, rows};
use crate::snapshot_file;

/// Returns a member whose log has the entries 1 to 10 of term 2. The first 5 are committed.
fn member(database: &Rows) -> SimulatedEtcd {
    let mut etcd = SimulatedEtcd::new();
    etcd.append(1..=10, 2);
    etcd.commit(5, 2);
    etcd.flush();
    etcd.write_database("db", database);
    etcd
}

fn backend(etcd: &SimulatedEtcd) -> Backend {
    let disk = etcd.disk.clone();
    let path = etcd.dirs.database(Format::Quorate);
    let options = crate::database::backend_options(IDENTITY, false);
    Backend::open(std::sync::Arc::new(disk), &path, options).unwrap()
}

fn applied(etcd: &SimulatedEtcd) -> Applied {
    backend(etcd).durable()
}

/// Returns snapshot index, last index, commit index, term and vote.
fn extent(log: &Recovered) -> [u64; 5] {
    let first = log.snapshot.unwrap_or_default().index;
    let HardState { term, vote, commit } = log.hard_state;
    [first, first + log.entries.len() as u64, commit, term, vote]
}

fn rejection(etcd: &SimulatedEtcd) -> String {
    let names = || etcd.dirs.both().map(|dir| etcd.disk.list(dir).unwrap());
    let before = names();
    let error = etcd.take_over().unwrap_err();
    assert_eq!(names(), before);
    error.to_string()
}

fn set(mut rows: Rows, table: Table, key: &str, value: &str) -> Rows {
    rows.insert((table, key.into()), value.into());
    rows
}

fn without(mut rows: Rows, key: &[u8]) -> Rows {
    rows.retain(|(_, found), _| found != key);
    rows
}

#[test]
fn unapplied_and_uncommitted_entries_keep_their_bytes_and_the_vote_stays() {
    let etcd = member(&rows(3, 2));
    let log = etcd.take_over().unwrap();
    assert_eq!(extent(&log), [0, 10, 5, 2, IDENTITY.member_id]);
    let entries: Vec<_> = (1..=10).map(|index| entry(index, 2)).collect();
    assert_eq!((log.identity, log.entries), (IDENTITY, entries));
    let index = 3;
    let term = 2;
    let digest = 0;
    assert_eq!(
        applied(&etcd),
        Applied {
            index,
            term,
            digest
        }
    );
}

#[test]
fn commit_index_that_was_not_synced_is_raised_to_the_consistent_index() {
    let log = member(&rows(8, 2)).take_over().unwrap();
    assert_eq!(extent(&log), [0, 10, 8, 2, IDENTITY.member_id]);
}

#[test]
fn committed_entry_corrects_a_stale_term_of_the_database() {
    let etcd = member(&rows(4, 1));
    etcd.take_over().unwrap();
    assert_eq!(applied(&etcd).term, 2);
}

#[test]
fn entries_of_a_term_that_was_not_saved_raise_the_term_without_a_vote() {
    let mut etcd = member(&rows(3, 2));
    etcd.append(11..=11, 3);
    etcd.flush();
    assert_eq!(extent(&etcd.take_over().unwrap()), [0, 11, 5, 3, 0]);
}

#[test]
fn log_begins_after_a_database_that_is_ahead_of_it_or_contradicts_it() {
    let log = member(&rows(12, 2)).take_over().unwrap();
    assert_eq!(extent(&log), [12, 12, 12, 2, IDENTITY.member_id]);
    let log = member(&rows(8, 3)).take_over().unwrap();
    assert_eq!(extent(&log), [8, 8, 8, 3, 0]);
    for unknown_term in [rows(8, 1), without(rows(12, 2), TERM_KEY)] {
        assert!(rejection(&member(&unknown_term)).contains("start etcd on this directory"));
    }
}

#[test]
fn advice_names_etcd_3_4_only_for_a_database_without_a_term() {
    let without_term = member(&without(rows(12, 2), TERM_KEY));
    assert!(rejection(&without_term).contains("use etcd 3.4"));
    assert!(!rejection(&member(&rows(8, 1))).contains("etcd 3.4"));
}

#[test]
fn torn_write_before_an_applied_entry_is_left_to_etcd() {
    let mut etcd = member(&rows(11, 2));
    let offset = etcd.log.output.len();
    etcd.append(11..=12, 2);
    // A flipped bit in the length makes the record longer than the file.
    etcd.log.output[offset + 3] ^= 1;
    etcd.flush();
    let text = rejection(&etcd);
    assert!(text.contains(&format!("incomplete write at byte {offset} of")));
    assert!(text.contains("start etcd on this directory"));
    etcd.write_database("db", &rows(10, 2));
    assert_eq!(etcd.take_over().unwrap().entries.len(), 10);
}

#[test]
fn received_database_is_used_only_if_its_snapshot_is_committed() {
    let mut etcd = member(&rows(3, 2));
    etcd.snapshot(50, 3);
    etcd.commit(50, 3);
    etcd.append(51..=53, 3);
    etcd.flush();
    assert!(rejection(&etcd).contains("0000000000000032.snap.db: the database ends at 3"));
    etcd.write_database(&image_file(50), &rows(52, 3));
    assert_eq!(extent(&etcd.take_over().unwrap())[..3], [50, 53, 52]);
    assert_eq!(applied(&etcd).index, 52);

    let mut etcd = member(&rows(3, 2));
    etcd.snapshot(50, 3);
    etcd.flush();
    etcd.write_database(&image_file(50), &rows(52, 3));
    assert_eq!(extent(&etcd.take_over().unwrap())[..3], [0, 10, 5]);
    assert_eq!(applied(&etcd).index, 3);
}

#[test]
fn log_from_before_a_restore_is_rejected() {
    let mut restored = rows(1, 1);
    let revision = [&2_u64.to_be_bytes()[..], b"_", &[0; 8]].concat();
    let pair = KeyValue {
        key: "k".into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        ..KeyValue::default()
    };
    restored.insert((Table::Key, revision), pair.encode_to_vec());
    let mut etcd = SimulatedEtcd::new();
    etcd.append(1..=1, 1);
    etcd.append(2..=5, 2);
    etcd.commit(5, 2);
    etcd.flush();
    etcd.write_database("db", &restored);
    assert!(rejection(&etcd).contains("which was restored; move that WAL aside"));
}

#[test]
fn missing_database_is_rebuilt_from_a_complete_log() {
    let etcd = member(&rows(3, 2));
    let path = etcd.dirs.database(Format::Etcd);
    etcd.disk.remove_file(&path).unwrap();
    assert_eq!(extent(&etcd.take_over().unwrap())[..3], [0, 10, 5]);
    assert_eq!(applied(&etcd).index, 0);
}

#[test]
fn segment_of_quorate_among_those_of_etcd_is_not_called_corrupt() {
    let etcd = member(&rows(5, 2));
    let path = etcd.dirs.wal.join("0000000000000001-000000000000000b.wal");
    etcd.write(&path, quorate_wal::SEGMENT_MAGIC.to_vec());
    assert!(rejection(&etcd).contains("is Quorate's, but the other files are etcd's"));
}

#[test]
fn committed_entries_must_exist() {
    let mut etcd = member(&rows(3, 2));
    etcd.commit(12, 2);
    etcd.flush();
    assert!(rejection(&etcd).contains("lacks the entries 11 to 12;"));
}

#[test]
fn only_the_newest_applied_entries_are_copied() {
    let mut etcd = member(&rows(6_000, 2));
    etcd.append(11..=6_010, 2);
    etcd.flush();
    let log = etcd.take_over().unwrap();
    assert_eq!(extent(&log)[..3], [1_000, 6_010, 6_000]);
}

#[test]
fn newer_versions_are_rejected() {
    let storage = set(rows(3, 2), Table::Meta, "storageVersion", "3.8.0");
    let cluster = set(rows(3, 2), Table::Cluster, "clusterVersion", "3.8.0");
    let mut pending = member(&rows(3, 2));
    let data = b"\xa2\x51\x07\x0a\x053.8.0"[..].into();
    pending.log.entry(&Entry {
        data,
        ..entry(11, 2)
    });
    pending.flush();
    for etcd in [member(&storage), member(&cluster), pending] {
        assert!(rejection(&etcd).contains("has version 3.8.0"));
    }
}

#[test]
fn database_of_another_cluster_is_rejected_but_not_that_of_a_member_that_is_joining() {
    let other = set(
        without(rows(5, 2), b"a"),
        Table::Members,
        "b",
        r#"{"id":11}"#,
    );
    for (voter, is_foreign) in [(10, true), (11, false)] {
        let mut etcd = member(&other);
        let conf_state = ConfState {
            voters: vec![voter],
            ..ConfState::default()
        };
        let mark = SnapshotMark { index: 4, term: 2 };
        etcd.log.snapshot(mark, Some(conf_state));
        etcd.flush();
        let result = etcd.take_over();
        assert_eq!(
            matches!(result, Err(Error::ForeignDatabase { .. })),
            is_foreign
        );
        assert_eq!(result.is_err(), is_foreign);
    }
}

#[test]
fn members_of_etcd_3_4_come_from_the_log_and_its_digest_stays_unknown() {
    let mut stale = without(without(rows(16_380, 2), TERM_KEY), b"storageVersion");
    stale = set(
        stale,
        Table::Members,
        "b",
        r#"{"id":11,"peerURLs":["gone"]}"#,
    );
    let mut etcd = SimulatedEtcd::new();
    let change = ConfChange {
        node_id: Some(10),
        context: Some(r#"{"id":10,"peerURLs":["http://a:2"]}"#.into()),
        ..ConfChange::default()
    };
    let kind = 1;
    let data = change.encode_to_vec().into();
    etcd.log.entry(&Entry {
        kind,
        data,
        ..entry(1, 1)
    });
    etcd.append(2..=16_390, 2);
    etcd.commit(16_390, 2);
    etcd.flush();
    etcd.write_database("db", &stale);
    let plan = Plan::read(&etcd.disk, &etcd.dirs, None).unwrap().unwrap();
    let [only] = &plan.state.members[..] else {
        panic!("{:?}", plan.state.members);
    };
    assert_eq!((only.id, &only.peer_urls[0][..]), (10, "http://a:2"));
    etcd.take_over().unwrap();
    assert_ne!(applied(&etcd).digest, 0);
    assert_eq!(applied(&etcd).digest, unknown_digest_until(16_380, 16_390));
}

#[test]
fn applied_requests_to_the_v2_store_are_not_kept_for_followers() {
    let mut etcd = member(&without(rows(13, 2), b"storageVersion"));
    etcd.snapshot(5, 2);
    let data = b"\x12\x04SYNC"[..].into();
    etcd.log.entry(&Entry {
        data,
        ..entry(11, 2)
    });
    etcd.append(12..=14, 2);
    etcd.flush();
    assert_eq!(extent(&etcd.take_over().unwrap())[..3], [11, 14, 13]);
}

/// A v2 store with one member.
const STORE: &str = r#"{"Root":{"Children":{"0":{"Children":{"members":{"Children":{"a":
    {"Children":{"raftAttributes":{"Value":"{\"peerURLs\":[\"http://a:1\"]}"}}}}}}}}}}"#;

#[test]
fn members_of_a_newer_backup_that_etcd_3_4_has_restored_come_from_the_snapshot_file() {
    let backup = without(rows(1, 7), b"a");
    let backup = set(backup, Table::Members, "b", r#"{"id":11}"#);
    let mut etcd = SimulatedEtcd::new();
    etcd.append(1..=1, 1);
    etcd.commit(1, 1);
    etcd.snapshot(1, 1);
    etcd.flush();
    etcd.write_database("db", &backup);
    let mark = SnapshotMark { index: 1, term: 1 };
    let file = snapshot_file::encode(mark, ConfState::default(), STORE.into());
    etcd.write(&etcd.dirs.snap.join(snapshot_file::name(mark)), file);
    let plan = Plan::read(&etcd.disk, &etcd.dirs, None).unwrap().unwrap();
    let ids: Vec<_> = plan.state.members.iter().map(|member| member.id).collect();
    assert_eq!((ids, plan.is_new_history), (vec![10], true));
}

/// Returns a member of etcd 3.5 with a snapshot file at 2 and the committed entries up to 10. Its v2 store has one member.
fn member_of_3_5(applied_index: u64, has_stale_member: bool) -> SimulatedEtcd {
    let mut database = without(rows(applied_index, 2), b"storageVersion");
    database = set(database, Table::Cluster, "clusterVersion", "3.5.0");
    if has_stale_member {
        database = set(database, Table::Members, "b", r#"{"id":11}"#);
    }
    let mut etcd = member(&database);
    etcd.snapshot(2, 2);
    etcd.commit(10, 2);
    etcd.flush();
    let mark = SnapshotMark { index: 2, term: 2 };
    let file = snapshot_file::encode(mark, ConfState::default(), STORE.into());
    etcd.write(&etcd.dirs.snap.join(snapshot_file::name(mark)), file);
    etcd
}

#[test]
fn database_of_etcd_3_5_that_is_ahead_of_the_log_must_have_its_members() {
    assert!(
        rejection(&member_of_3_5(12, true))
            .contains("member list differs from the WAL's; start etcd")
    );
    let log = member_of_3_5(12, false).take_over().unwrap();
    assert_eq!(extent(&log)[..3], [12, 12, 12]);
}

#[test]
fn members_of_etcd_3_5_come_from_an_older_snapshot_if_the_newest_has_no_file() {
    let mut etcd = member_of_3_5(9, true);
    etcd.snapshot(8, 2);
    etcd.flush();
    let plan = Plan::read(&etcd.disk, &etcd.dirs, None).unwrap().unwrap();
    let ids: Vec<_> = plan.state.members.iter().map(|member| member.id).collect();
    assert_eq!((ids, plan.mark.index), (vec![10], 8));
}

#[test]
fn database_may_be_far_ahead_of_the_log_only_after_a_received_snapshot() {
    let unsaved = |etcd: &SimulatedEtcd| {
        let plan = Plan::read(&etcd.disk, &etcd.dirs, None);
        plan.unwrap().unwrap().unsaved_entries
    };
    assert_eq!(unsaved(&member(&rows(8, 2))), 0);
    assert_eq!(unsaved(&member(&rows(65_546, 2))), UNSAVED_ENTRIES_MAX);
    let mut etcd = member(&rows(65_547, 2));
    etcd.snapshot(5, 2);
    etcd.flush();
    assert!(rejection(&etcd).contains("lacks the entries 11 to 65547;"));

    let mut etcd = member(&rows(100_050, 2));
    etcd.snapshot(50, 2);
    etcd.commit(50, 2);
    etcd.flush();
    assert_eq!(unsaved(&etcd), 100_000);
}

#[test]
fn lease_keeps_the_remaining_time_of_its_checkpoint() {
    let mut database = rows(3, 2);
    for (id, remaining_ttl) in [(1, 70), (2, 0)] {
        let lease = Lease {
            id,
            ttl: 600,
            remaining_ttl,
        };
        database.insert(
            (Table::Lease, id.to_be_bytes().into()),
            lease.encode_to_vec(),
        );
    }
    let etcd = member(&database);
    etcd.take_over().unwrap();
    let mut lessor = Lessor::restore(&backend(&etcd), quorate_lease::Options::default()).unwrap();
    lessor.promote(0, 0);
    let times = [1, 2].map(|id| lessor.time_to_live(LeaseId(id), 0).unwrap());
    assert_eq!(
        times.map(|time| (time.granted_s, time.remaining_s)),
        [(600, 70), (600, 600)]
    );
}
