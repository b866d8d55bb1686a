//! Tests of the time at which a member campaigns.
use std::path::Path;
use std::sync::Arc;

use quorate_backend::Backend;
use quorate_core::{Member, RecoveredLog, Settings};
use quorate_disk::{Disk, SimDisk};
use quorate_proto::MemberId;
use quorate_proto::raftpb::{ConfState, Message, MessageType};
use quorate_wal::HardState;

use crate::harness::{Harness, MEMBER, config, restore};

const OTHERS: [u64; 2] = [2, 3];

/// Number of connections to other members that become active, and the tick at which they do.
type LinksUp = (usize, u64);

/// Returns the ticks at which a member sends pre-vote requests. The others always reject them.
fn pre_vote_ticks_with(config: Settings, links_up: Option<LinksUp>) -> Vec<u64> {
    let tick_ms = config.tick_ms;
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    disk.create_dir_all(Path::new("/d")).unwrap();
    let options = quorate_backend::Options::default();
    let backend = Backend::open(disk, Path::new("/d/db"), options).unwrap();
    let hard_state = HardState {
        term: 1,
        ..HardState::default()
    };
    let log = RecoveredLog {
        snapshot: quorate_wal::SnapshotMark::default(),
        entries: Vec::new(),
        hard_state,
        conf_state: ConfState {
            voters: vec![MEMBER, OTHERS[0], OTHERS[1]],
            ..ConfState::default()
        },
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut member = Member::start(config, log, restore(&backend), &logger, 0).unwrap();
    let mut ticks = Vec::new();
    for tick in 1..2_000 {
        if let Some((count, at)) = links_up
            && tick == at
        {
            let up = OTHERS.map(|id| (MemberId(id), tick * tick_ms));
            member.set_active_peers(up.into_iter().take(count).collect());
        }
        member.handle_tick(tick * tick_ms);
        let sent = member.take_output().send;
        let asks = |m: &Message| m.r#type() == MessageType::MsgPreVote;
        if !sent.iter().any(asks) {
            continue;
        }
        ticks.push(tick);
        let rejection = |from| Message {
            r#type: Some(MessageType::MsgPreVoteResp.into()),
            to: Some(MEMBER),
            from: Some(from),
            term: Some(1),
            reject: Some(true),
            ..Message::default()
        };
        member.handle_messages(OTHERS.map(rejection).into());
    }
    ticks
}

fn pre_vote_ticks(seed: u64) -> Vec<u64> {
    pre_vote_ticks_with(Settings { seed, ..config() }, None)
}

/// Raft draws a new timeout after each failed pre-vote, from a generator without a seed.
#[test]
fn election_timeouts_are_derived_from_seed() {
    let first = pre_vote_ticks(7);
    assert!(first.len() > 50, "{first:?}");
    assert_eq!(pre_vote_ticks(7), first);
    assert_ne!(pre_vote_ticks(8), first);
    let gaps = first.windows(2).map(|pair| pair[1] - pair[0]);
    let gaps: std::collections::BTreeSet<u64> = gaps.collect();
    assert!(gaps.iter().all(|gap| (10..20).contains(gap)), "{gaps:?}");
    assert!(gaps.len() > 5, "{gaps:?}");
}

/// Source: etcd v3.7.1 server/etcdserver/server.go adjustTicks.
#[test]
fn first_election_is_earlier_if_quorum_is_connected_in_time() {
    for seed in 0..test_size::pick(2, 20) {
        let config = Settings { seed, ..config() };
        let ticks = config.election_ticks as u64 - 2;
        let usual = pre_vote_ticks_with(config.clone(), None);
        let advanced = pre_vote_ticks_with(config.clone(), Some((2, 1)));
        let earlier: Vec<u64> = usual.iter().map(|tick| tick - ticks).collect();
        assert_eq!(advanced[..50], earlier[..50]);
        // With one connection, there is no quorum. After five seconds, the member no longer waits for connections.
        assert_eq!(pre_vote_ticks_with(config.clone(), Some((1, 1))), usual);
        assert_eq!(pre_vote_ticks_with(config.clone(), Some((2, 51))), usual);
        let config = Settings {
            initial_election_tick_advance: false,
            ..config
        };
        assert_eq!(pre_vote_ticks_with(config, Some((2, 1))), usual);
    }
}

/// Source: etcd v3.7.1 server/etcdserver/server.go adjustTicks, which reads the setting only if there are other members.
#[test]
fn single_member_starts_election_at_once() {
    let config = Settings {
        initial_election_tick_advance: false,
        ..config()
    };
    let mut harness = Harness::with(config);
    harness.sync();
    assert!(harness.member.leads());
}
