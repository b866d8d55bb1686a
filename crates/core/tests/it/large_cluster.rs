//! Tests of the start of a cluster with very many initial members.
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use prost::Message as _;
use quorate_backend::Backend;
use quorate_core::{Cluster, ClusterMember, LogEvent, Member, RecoveredLog};
use quorate_disk::SimDisk;
use quorate_proto::raftpb::{ConfChange, ConfState};
use quorate_wal::{Entry, HardState};

use crate::harness::{config, restore};

const MEMBERS: u64 = 1_000;

/// Counts the configurations that raft has switched to. Raft visits all members for each of them.
struct SwitchCounter(Arc<AtomicUsize>);

impl slog::Drain for SwitchCounter {
    type Ok = ();
    type Err = slog::Never;

    fn log(&self, record: &slog::Record<'_>, _: &slog::OwnedKVList) -> Result<(), slog::Never> {
        let is_switch = record.msg().to_string() == "switched to configuration";
        self.0.fetch_add(usize::from(is_switch), Ordering::Relaxed);
        Ok(())
    }
}

/// Returns the entry that adds an initial member.
fn initial_entry(id: u64) -> Entry {
    let member = ClusterMember {
        id,
        peer_urls: vec![format!("http://p{id}:1")],
        ..ClusterMember::default()
    };
    let change = ConfChange {
        id: None,
        r#type: Some(0),
        node_id: Some(id),
        context: Some(Cluster::member_context(&member)),
    };
    Entry {
        term: 1,
        index: id,
        kind: 1,
        data: change.encode_to_vec().into(),
    }
}

/// Work on the whole configuration for each member takes minutes with ten thousand of them, and a stop waits for it.
#[test]
fn start_handles_the_configuration_once_per_batch_and_not_per_member() {
    let options = quorate_backend::Options::default();
    let backend = Backend::open(Arc::new(SimDisk::new(1)), Path::new("db"), options).unwrap();
    let log = RecoveredLog {
        entries: (1..=MEMBERS).map(initial_entry).collect(),
        hard_state: HardState {
            term: 1,
            vote: 0,
            commit: MEMBERS,
        },
        conf_state: ConfState {
            voters: (1..=MEMBERS).collect(),
            ..ConfState::default()
        },
        ..RecoveredLog::default()
    };
    let switches = Arc::new(AtomicUsize::new(0));
    let logger = slog::Logger::root(SwitchCounter(Arc::clone(&switches)), slog::o!());
    let mut member = Member::start(config(), log, restore(&backend), &logger, 0).unwrap();
    member.handle_tick(100);
    assert_eq!(member.status().members().len() as u64, MEMBERS);
    let switches = switches.load(Ordering::Relaxed);
    assert!((1..10).contains(&switches), "{switches} switches of raft");
    let notices = member.take_output().notices;
    let is_stored = |n: &&LogEvent| matches!(n, LogEvent::ConfigurationChanged { .. });
    let stored = notices.iter().filter(is_stored).count();
    assert!((1..10).contains(&stored), "{stored} stored configurations");
}
