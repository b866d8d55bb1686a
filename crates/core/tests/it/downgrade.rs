//! Tests of a lower cluster version, and its effects on the log and the storage version.
use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use quorate_auth::Identity;
use quorate_backend::Backend;
use quorate_core::{
    Member, MemberChange, Proposal, RecoveredLog, Request, Settings, Submission, Token,
};
use quorate_disk::{CrashPolicy, Disk};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};
use quorate_proto::raftpb::{ConfState, Entry, EntryType, Message, MessageType};
use quorate_wal::Wal;

use crate::harness::{DATABASE, Harness, MEMBER, config, restore};

/// Settings with which snapshots are saved only when forced.
fn config_with_rare_snapshots() -> Settings {
    Settings {
        snapshot_count: 100_000,
        ..config()
    }
}

fn started() -> Harness {
    let mut harness = Harness::with(config_with_rare_snapshots());
    harness.sync();
    harness.run_ms(500);
    harness.sync();
    harness.put("a", "1");
    assert_eq!(versions(&harness), ("3.7.0".into(), "3.7.0".into()));
    harness
}

fn versions(harness: &Harness) -> (String, String) {
    let view = harness.member.status();
    let cluster = view.cluster_version();
    let storage = view.storage_version();
    (cluster.to_string(), storage.to_string())
}

fn downgrade(harness: &mut Harness, enabled: bool, version: &str) {
    let ver = version.to_owned();
    harness.call(Request::DowngradeInfoSet(DowngradeInfoSetRequest {
        enabled,
        ver,
    }));
    for _ in 0..100 {
        harness.run_ms(100);
        harness.sync();
    }
}

/// Appends the entry of etcd's downgrade test, as a proposal of another member.
fn append_downgrade_test_entry(harness: &mut Harness, version: &str) {
    let request = pb::InternalRaftRequest {
        downgrade_version_test: Some(pb::DowngradeVersionTestRequest {
            ver: version.to_owned(),
        }),
        ..pb::InternalRaftRequest::default()
    };
    let entry = Entry {
        r#type: Some(EntryType::EntryNormal.into()),
        data: Some(request.encode_to_vec().into()),
        ..Entry::default()
    };
    let message = Message {
        r#type: Some(MessageType::MsgProp.into()),
        to: Some(MEMBER),
        from: Some(0x77),
        entries: vec![entry],
        ..Message::default()
    };
    let before = harness.member.status().applied();
    harness.member.handle_messages(vec![message]);
    harness.run_actions();
    harness.sync();
    assert_eq!(harness.member.status().applied(), before + 1);
}

#[test]
fn only_lower_cluster_version_forces_snapshot() {
    let mut harness = started();
    assert!(harness.saved_snapshots.is_empty());
    let before = harness.member.status().applied();
    downgrade(&mut harness, true, "3.6.0");
    assert_eq!(versions(&harness), ("3.6.0".into(), "3.6.0".into()));
    assert_eq!(harness.saved_snapshots.len(), 1, "one, and no more");
    assert!(harness.saved_snapshots[0] > before);
    downgrade(&mut harness, false, "");
    assert_eq!(versions(&harness), ("3.7.0".into(), "3.7.0".into()));
    assert_eq!(harness.saved_snapshots.len(), 1);
}

/// Otherwise, a member of an older version would continue in a cluster that it cannot serve.
#[test]
fn version_change_in_batch_with_member_change_forces_snapshot() {
    let mut harness = started();
    let set_version = Submission::Propose(Proposal {
        token: Token(1_001),
        request: Request::ClusterVersionSet(ClusterVersionSetRequest {
            ver: "3.6.0".to_owned(),
        }),
        raw: None,
        identity: Identity::NONE,
        added_bytes: 0,
    });
    let add = Submission::ChangeMembers {
        token: Token(1_002),
        change: MemberChange::Add {
            peer_urls: vec!["http://other:1".to_owned()],
            is_learner: true,
        },
    };
    harness.member.handle_submissions(vec![set_version, add]);
    harness.run_actions();
    harness.sync();
    assert_eq!(versions(&harness).0, "3.6.0");
    harness.tick();
    assert_eq!(harness.saved_snapshots.len(), 1, "its log is saved");
}

#[test]
fn storage_version_is_lowered_after_snapshot_covers_newer_entries() {
    for crash in [false, true] {
        let mut harness = started();
        append_downgrade_test_entry(&mut harness, "3.7.0");
        if crash {
            harness = harness.crash(&CrashPolicy::KeepAll, config_with_rare_snapshots());
            harness.sync();
            harness.run_ms(500);
            harness.sync();
        }
        downgrade(&mut harness, true, "3.6.0");
        assert_eq!(versions(&harness), ("3.6.0".into(), "3.7.0".into()));
        assert_eq!(harness.saved_snapshots.len(), 1);
        harness.put("a", "2");
        assert_eq!(versions(&harness), ("3.6.0".into(), "3.6.0".into()));
    }
}

#[test]
fn entries_known_to_lower_version_do_not_delay_downgrade() {
    let mut harness = started();
    append_downgrade_test_entry(&mut harness, "3.6.0");
    downgrade(&mut harness, true, "3.6.0");
    assert_eq!(versions(&harness), ("3.6.0".into(), "3.6.0".into()));
}

#[test]
fn completed_downgrade_is_cleared_at_next_periodic_check() {
    for (check_ms, ends) in [(2_000, true), (0, false)] {
        let mut harness = started();
        downgrade(&mut harness, true, "3.6.0");
        let target = |harness: &Harness| harness.member.status().downgrade_target();
        assert_eq!(target(&harness).as_deref(), Some("3.6.0"));
        // The server is replaced by one of the previous version.
        let older = Settings {
            cluster_version: "3.6.0".to_owned(),
            downgrade_check_ms: check_ms,
            ..config_with_rare_snapshots()
        };
        harness = harness.crash(&CrashPolicy::KeepAll, older);
        harness.sync();
        let before = harness.now_ms;
        let is_over = |harness: &Harness| target(harness).is_none();
        while !is_over(&harness) && harness.now_ms < before + 20_000 {
            harness.run_ms(100);
            harness.sync();
        }
        assert_eq!(is_over(&harness), ends);
        let took_ms = harness.now_ms - before;
        assert!(took_ms >= 1_800, "looked after {took_ms} ms");
        assert_eq!(versions(&harness), ("3.6.0".into(), "3.6.0".into()));
    }
}

/// Its status must not show a higher applied index than commit index.
#[test]
fn member_that_fails_at_start_reports_applied_and_commit_index() {
    let harness = started();
    let applied = harness.member.status().applied();
    let disk: Arc<dyn Disk> = Arc::new(harness.disk.crash(&CrashPolicy::KeepAll));
    let options = quorate_wal::Options::default();
    let (_wal, recovered) = Wal::open(disk.clone(), Path::new("/d/wal"), options).unwrap();
    let options = quorate_backend::Options::default();
    let backend = Backend::open(disk, Path::new(DATABASE), options).unwrap();
    let log = RecoveredLog {
        snapshot: recovered.snapshot.unwrap_or_default(),
        entries: recovered.entries,
        hard_state: recovered.hard_state,
        conf_state: ConfState {
            voters: vec![MEMBER],
            ..ConfState::default()
        },
    };
    let older = Settings {
        cluster_version: "3.6.0".to_owned(),
        ..config_with_rare_snapshots()
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut member = Member::start(older, log, restore(&backend), &logger, 0).unwrap();
    let why = member.take_output().fatal.unwrap();
    assert!(why.contains("3.6.0"), "{why}");
    let view = member.status();
    assert!(view.applied() > 0 && view.applied() <= applied);
    assert!(view.committed() >= view.applied());
}
