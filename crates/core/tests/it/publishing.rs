//! Tests of the point at which a member knows that its name and URLs are published.
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{Backend, Table};
use quorate_core::{CONF_STATE_KEY, ClusterMember, Settings, Stores};
use quorate_disk::{CrashPolicy, Disk};
use quorate_proto::raftpb::{ConfState, Message, MessageType, Snapshot, SnapshotMetadata};

use crate::harness::{Harness, MEMBER, config, restore};

const LEADER: u64 = 0x22;
const INDEX: u64 = 50;
const TERM: u64 = 9;

/// Creates the stores of a received snapshot, in which this member has the given name and client URL.
fn stores(harness: &Harness, name: &str, client_url: &str) -> Stores {
    let disk: Arc<dyn Disk> = Arc::new(harness.disk.clone());
    let options = quorate_backend::Options::default();
    let backend = Backend::open(disk, Path::new("/d/received"), options).unwrap();
    let mut txn = backend.begin_apply(INDEX, TERM);
    for (id, name, client_url) in [(MEMBER, name, client_url), (LEADER, "m", "http://c:1")] {
        let member = ClusterMember {
            id,
            peer_urls: vec![format!("http://p:{id}")],
            name: name.to_owned(),
            client_urls: vec![client_url.to_owned()],
            ..ClusterMember::default()
        };
        let json = serde_json::to_vec(&member).unwrap();
        txn.put(Table::Members, format!("{id:x}").as_bytes(), json.into());
    }
    let conf_state = format!(r#"{{"voters":[{MEMBER},{LEADER}],"auto_leave":false}}"#);
    txn.put(Table::Meta, CONF_STATE_KEY, Bytes::from(conf_state));
    txn.commit(1);
    backend.freeze().unwrap().run().unwrap();
    restore(&backend)
}

fn snapshot() -> Message {
    let metadata = SnapshotMetadata {
        conf_state: Some(ConfState {
            voters: vec![MEMBER, LEADER],
            ..ConfState::default()
        }),
        index: Some(INDEX),
        term: Some(TERM),
    };
    Message {
        r#type: Some(MessageType::MsgSnap.into()),
        from: Some(LEADER),
        to: Some(MEMBER),
        term: Some(TERM),
        snapshot: Some(Snapshot {
            data: None,
            metadata: Some(metadata),
        }),
        ..Message::default()
    }
}

/// Creates a member that has published nothing yet, and installs a snapshot of another leader.
fn member_with_installed_snapshot(name: &str, client_url: &str) -> Harness {
    let mut harness = Harness::new();
    harness.member.handle_messages(vec![snapshot()]);
    harness.run_actions();
    harness.sync();
    assert_eq!(harness.install, Some(INDEX));
    assert!(!harness.ready);
    let stores = stores(&harness, name, client_url);
    drop(harness.member.handle_installed(stores));
    harness.run_actions();
    harness
}

#[test]
fn member_is_ready_if_snapshot_contains_its_attributes() {
    let config = config();
    let mut harness = member_with_installed_snapshot(&config.name, &config.client_urls[0]);
    assert!(harness.ready);
    assert_eq!(harness.unused_images, [INDEX], "what came of it twice goes");
    harness.ready = false;
    harness.run_ms(500);
    assert!(!harness.ready, "once");
}

#[test]
fn member_is_not_ready_if_snapshot_has_other_attributes_for_it() {
    let config = config();
    for (name, client_url) in [
        ("other", config.client_urls[0].as_str()),
        ("", &config.client_urls[0]),
        (&config.name, "http://c:2"),
    ] {
        let mut harness = member_with_installed_snapshot(name, client_url);
        harness.run_ms(500);
        assert!(!harness.ready, "{name} at {client_url}");
    }
}

/// A restarted member checks by a read of its own that it is published. Nobody waits for that read.
#[test]
fn member_that_stops_during_publishing_replies_to_nobody() {
    let mut harness = Harness::new();
    harness.sync();
    harness.run_ms(1_000);
    harness = harness.crash(&CrashPolicy::KeepAll, config());
    while !harness.member.leads() {
        harness.tick();
        harness.sync();
    }
    // Its read waits for the first entry of the term, which is not synced.
    harness.tick();
    assert!(!harness.ready);
    harness.member.stop();
    assert_eq!(harness.member.take_output().replies.len(), 0);
}

/// Members that have lost their data must not learn from a new entry what they lack.
#[test]
fn restarted_member_publishes_only_changed_attributes() {
    let mut harness = Harness::new();
    harness.sync();
    harness.run_ms(1_000);
    for (client_url, entries) in [("http://c:1", 1), ("http://c:2", 2), ("http://c:2", 1)] {
        let before = harness.member.stores().backend.applied().index;
        let config = Settings {
            client_urls: vec![client_url.to_owned()],
            ..config()
        };
        harness = harness.crash(&CrashPolicy::KeepAll, config);
        harness.sync();
        harness.run_ms(1_000);
        assert!(harness.ready);
        let own = harness.member.stores().cluster.member(MEMBER);
        assert_eq!(own.unwrap().client_urls, [client_url]);
        // The first is that of the new term.
        let after = harness.member.stores().backend.applied().index;
        assert_eq!(after - before, entries, "{client_url}");
    }
}
