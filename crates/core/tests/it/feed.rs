//! Tests of the feed of committed entries, and of applying them without raft.
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use quorate_backend::{Backend, Table};
use quorate_core::{
    Applier, ApplyError, BboltEncoder, CommittedEntry, FEEDS_MAX, FeedError, FeedId, IncomingImage,
    Member, MemberChange, Request, Sequential, Stores, Submission, SubmitResult, install_image,
};
use quorate_disk::{CrashPolicy, Disk, SimDisk};
use quorate_proto::raftpb::{self, MessageType};
use quorate_proto::{MemberId, etcdserverpb as pb};
use quorate_wal::{LogReader, Wal};

use crate::following::{LEADER, follower, from_leader};
use crate::harness::{Harness, MEMBER, config, put, restore};

const NO_LIMIT: u64 = u64::MAX;
/// Size of a value of which a few fill a segment of the log, in bytes.
const LARGE_BYTES: usize = 10_000;

/// Reader of a feed.
struct Feed {
    id: FeedId,
    next: u64,
    log: LogReader,
    /// Last index up to which the member has released its log during a read.
    released: Option<u64>,
}

impl Feed {
    fn open(harness: &mut Harness, first: u64, lag_bytes_max: u64) -> Self {
        Self {
            id: harness.member.open_feed(first, lag_bytes_max).unwrap(),
            next: first,
            released: None,
            log: LogReader::new(Arc::new(harness.disk.clone()), Path::new("/d/wal")),
        }
    }

    /// Returns the entries of one reply; none if there is no reply yet.
    fn read(&mut self, member: &mut Member) -> Result<Vec<CommittedEntry>, FeedError> {
        member.request_feed(self.id, self.next);
        let mut output = member.take_output();
        self.released = output.release_log.or(self.released);
        let Some((id, reply)) = output.feed_replies.pop() else {
            return Ok(Vec::new());
        };
        assert_eq!(id, self.id);
        let entries = reply?.into_entries(&mut self.log)?;
        assert_eq!(entries[0].entry.index, self.next);
        self.next += entries.len() as u64;
        Ok(entries)
    }

    /// Returns all applied entries that were not read yet.
    fn read_all(&mut self, member: &mut Member) -> Vec<CommittedEntry> {
        let replies = std::iter::repeat_with(|| self.read(member).unwrap());
        replies
            .take_while(|entries| !entries.is_empty())
            .flatten()
            .collect()
    }
}

fn serving() -> Harness {
    let mut config = config();
    config.thresholds.trim_entries = 1;
    let mut harness = Harness::with(config);
    harness.run_ms(3_000);
    harness
}

fn applied(harness: &Harness) -> u64 {
    harness.member.status().applied()
}

fn segment_count(harness: &Harness) -> usize {
    let names = harness.disk.list(Path::new("/d/wal")).unwrap();
    let is_segment = |name: &&std::ffi::OsString| name.to_string_lossy().ends_with(".wal");
    names.iter().filter(is_segment).count()
}

/// Puts large values, and gives the member the time for a snapshot of its log.
fn put_large(harness: &mut Harness, count: usize) {
    for number in 0..count {
        harness.put(&format!("large-{}", number % 7), &"v".repeat(LARGE_BYTES));
    }
    harness.run_ms(1_200);
}

/// Sends an image of the member's state to another disk, and returns an applier on it.
fn copy_of(harness: &Harness) -> Applier {
    let state = harness.member.stores().backend.read().unwrap();
    let index = state.applied().index;
    let mut bytes = Vec::new();
    let mut encoder = BboltEncoder::open_for_member(state).unwrap();
    encoder.read_to_end(&mut bytes).unwrap();
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(2));
    let dir = Path::new("/");
    let mut image = IncomingImage::begin(&disk, dir, 0).unwrap();
    image.append(&bytes).unwrap();
    image.persist(index).unwrap();
    let backend = install_image(&disk, dir, index, Default::default(), &mut Sequential).unwrap();
    Applier::new(restore(&backend), false)
}

fn assert_same_state(copy: &Stores, original: &Stores) {
    assert_eq!(copy.backend.applied(), original.backend.applied());
    let keys = copy.kv.reader();
    let original_keys = original.kv.reader();
    assert_eq!(keys.hash_kv(0).unwrap(), original_keys.hash_kv(0).unwrap());
    assert_eq!(keys.hash().unwrap(), original_keys.hash().unwrap());
    for table in Table::ALL {
        let rows = |stores: &Stores| {
            let txn = stores.backend.read().unwrap();
            txn.scan(table, std::ops::Bound::Unbounded, 10_000).unwrap()
        };
        assert!(rows(copy) == rows(original), "{table:?}");
    }
}

fn succeed(harness: &mut Harness, requests: impl IntoIterator<Item = Request>) {
    for request in requests {
        let result = harness.call(request);
        assert!(matches!(result, SubmitResult::Applied(_)), "{result:?}");
    }
}

fn change_members(harness: &mut Harness, change: MemberChange) -> MemberId {
    let token = harness.send(|token| Submission::ChangeMembers { token, change });
    harness.sync();
    match harness.reply(token) {
        Some(SubmitResult::Members { id, .. }) => id,
        other => panic!("{other:?}"),
    }
}

fn add_learner(harness: &mut Harness, url: &str) -> MemberId {
    let peer_urls = vec![url.to_owned()];
    let is_learner = true;
    change_members(
        harness,
        MemberChange::Add {
            peer_urls,
            is_learner,
        },
    )
}

fn grant(id: i64, ttl: i64) -> Request {
    Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl })
}

fn compact(revision: i64) -> Request {
    Request::Compaction(pb::CompactionRequest {
        revision,
        physical: true,
    })
}

/// Returns the requests that add a user with a role.
fn add_user(name: &str) -> [Request; 3] {
    let name = || name.to_owned();
    [
        Request::AuthUserAdd(pb::AuthUserAddRequest {
            name: name(),
            options: Some(quorate_proto::authpb::UserAddOptions { no_password: true }),
            ..Default::default()
        }),
        Request::AuthRoleAdd(pb::AuthRoleAddRequest { name: name() }),
        Request::AuthUserGrantRole(pb::AuthUserGrantRoleRequest {
            user: name(),
            role: name(),
        }),
    ]
}

#[test]
fn an_image_and_the_feed_rebuild_the_state_of_a_member() {
    let mut harness = serving();
    succeed(
        &mut harness,
        [grant(1, 600), put("a", "1", 1), put("b", "1", 0)],
    );
    let mut copy = copy_of(&harness);
    let first = copy.applied().index + 1;

    let _holds_the_log = Feed::open(&mut harness, first, NO_LIMIT);
    succeed(
        &mut harness,
        [grant(2, 1), put("expires", "1", 2), put("c", "1", 1)],
    );
    succeed(&mut harness, add_user("alice"));
    let id = add_learner(&mut harness, "http://p:2");
    change_members(&mut harness, MemberChange::Remove { id });
    put_large(&mut harness, 30);
    succeed(&mut harness, [compact(10)]);
    let rejected = harness.call(put("d", "1", 99));
    assert!(matches!(rejected, SubmitResult::Failed(_)));
    harness.run_ms(6_000);
    assert_eq!(harness.value("expires"), None);
    let digests = first..=applied(&harness);
    let digests: Vec<_> = digests
        .map(|i| harness.member.digest_at(i).unwrap())
        .collect();

    let mut harness = harness.crash(&CrashPolicy::KeepAll, config());
    let mut feed = Feed::open(&mut harness, first, NO_LIMIT);
    harness.run_ms(3_000);
    succeed(
        &mut harness,
        [Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 })],
    );
    succeed(&mut harness, [grant(3, 600), put("e", "1", 3), compact(20)]);
    add_learner(&mut harness, "http://p:3");
    succeed(&mut harness, add_user("root"));
    succeed(
        &mut harness,
        [Request::AuthEnable(pb::AuthEnableRequest {})],
    );
    assert!(matches!(
        harness.call(put("f", "1", 0)),
        SubmitResult::Failed(_)
    ));

    // The digests from before the restart are lost, so they are compared here. The applier compares the later ones.
    let operations = harness.disk.operations();
    let entries = feed.read_all(&mut harness.member);
    assert!(
        harness.disk.operations() > operations,
        "the files were read"
    );
    let (before, after) = entries.split_at(digests.len());
    for (entry, digest) in before.iter().zip(digests) {
        copy.apply(0, std::slice::from_ref(entry)).unwrap();
        assert_eq!(copy.applied().digest, digest);
        assert!(entry.digest.is_none_or(|known| known == digest));
    }
    assert!(after.iter().all(|entry| entry.digest.is_some()));
    copy.apply(0, after).unwrap();
    assert_same_state(copy.stores(), harness.member.stores());
    assert_eq!(copy.stores().cluster.members().count(), 2);
    copy.flush().unwrap();
    assert_eq!(copy.stores().backend.durable(), copy.applied());
    assert_same_state(&restore(&copy.stores().backend), harness.member.stores());
}

#[test]
fn the_feed_alone_rebuilds_the_state_from_the_first_entry() {
    let mut harness = serving();
    harness.put("a", "1");
    let entries = Feed::open(&mut harness, 1, NO_LIMIT).read_all(&mut harness.member);
    let backend = Backend::open(
        Arc::new(SimDisk::new(2)),
        Path::new("/db"),
        Default::default(),
    );
    let mut copy = Applier::new(restore(&backend.unwrap()), false);
    copy.apply(0, &entries).unwrap();
    assert_same_state(copy.stores(), harness.member.stores());
}

#[test]
fn an_applier_finishes_the_compaction_in_its_image() {
    let mut harness = serving();
    put_large(&mut harness, 20);
    harness.drops_compactions = true;
    harness.submit(compact(20));
    harness.sync();
    let mut copy = copy_of(&harness);
    copy.flush().unwrap();
    let mut harness = harness.crash(&CrashPolicy::KeepAll, config());
    assert_eq!(harness.finished_compactions, 1);
    let entries =
        Feed::open(&mut harness, copy.applied().index + 1, NO_LIMIT).read_all(&mut harness.member);
    copy.apply(0, &entries).unwrap();
    assert_same_state(copy.stores(), harness.member.stores());
}

#[test]
fn an_applier_refuses_a_gap_and_another_history() {
    let mut harness = serving();
    let mut other = serving();
    harness.put("a", "1");
    other.put("a", "2");
    let mut copy = copy_of(&other);
    let before = copy.applied();
    harness.put("b", "1");
    harness.put("c", "1");
    let entries =
        Feed::open(&mut harness, before.index + 1, NO_LIMIT).read_all(&mut harness.member);
    assert!(matches!(
        copy.apply(0, &entries[1..]),
        Err(ApplyError::OutOfOrder { .. })
    ));
    let result = copy.apply(0, &entries);
    assert!(matches!(result, Err(ApplyError::Diverged { index, .. }) if index == before.index + 1));
    assert_eq!(copy.applied(), before);
    assert!(matches!(copy.apply(0, &entries), Err(ApplyError::Poisoned)));
}

#[test]
fn the_log_is_held_until_the_reader_has_moved_on_or_left() {
    let mut harness = serving();
    let first = applied(&harness) + 1;
    let mut feed = Feed::open(&mut harness, first, NO_LIMIT);
    let slower = Feed::open(&mut harness, first + 30, NO_LIMIT);
    put_large(&mut harness, 60);
    let snapshot = *harness.saved_snapshots.last().unwrap();
    let segments = segment_count(&harness);
    assert!(snapshot >= first + 50 && segments > 8);
    assert_eq!(harness.released, first - 1);

    let entries = feed.read_all(&mut harness.member);
    assert!(entries.len() >= 60 && entries.iter().all(|entry| entry.digest.is_some()));
    assert_eq!(feed.released, Some(first + 29));
    harness.member.close_feed(slower.id);
    harness.run_actions();
    assert_eq!((harness.released, segment_count(&harness)), (snapshot, 1));

    let error = Feed::open(&mut harness, first, NO_LIMIT)
        .read(&mut harness.member)
        .unwrap_err();
    assert!(matches!(error, FeedError::Unavailable { index } if index == first));
    assert!(error.needs_image());
}

#[test]
fn a_reader_beyond_its_limit_goes_on_with_a_new_image() {
    let limit = 45 * LARGE_BYTES as u64;
    let mut harness = serving();
    let first = applied(&harness) + 1;
    let mut feed = Feed::open(&mut harness, first, limit);
    // The limit is on the lag, not on the total.
    for _ in 0..2 {
        put_large(&mut harness, 40);
        assert_eq!(feed.read_all(&mut harness.member).len(), 40);
    }
    put_large(&mut harness, 40);
    assert_eq!(harness.released, feed.next - 1);
    put_large(&mut harness, 5);
    assert_eq!(Some(&harness.released), harness.saved_snapshots.last());
    for _ in 0..2 {
        let error = feed.read(&mut harness.member).unwrap_err();
        assert!(
            matches!(error, FeedError::TooFarBehind { lag_bytes_max } if lag_bytes_max == limit)
        );
        assert!(error.needs_image());
    }

    let mut copy = copy_of(&harness);
    let mut feed = Feed::open(&mut harness, copy.applied().index + 1, limit);
    put_large(&mut harness, 10);
    copy.apply(0, &feed.read_all(&mut harness.member)).unwrap();
    assert_same_state(copy.stores(), harness.member.stores());
}

#[test]
fn a_stop_keeps_the_log_that_a_reader_needs() {
    let mut harness = serving();
    let first = applied(&harness) + 1;
    let _feed = Feed::open(&mut harness, first, NO_LIMIT);
    put_large(&mut harness, 60);
    assert!(harness.saved_snapshots.last() > Some(&first));
    harness.member.stop();
    harness.run_actions();
    assert_eq!(harness.released, first - 1);
}

#[test]
fn a_nearly_full_disk_lowers_the_limit() {
    let mut harness = serving();
    let mut feed = Feed::open(&mut harness, 1, NO_LIMIT);
    harness.member.status().driver().set_disk_room(8 << 20);
    for _ in 0..3 {
        harness.put("a", &"v".repeat(800_000));
    }
    let result = feed.read(&mut harness.member);
    assert!(
        matches!(result, Err(FeedError::TooFarBehind { lag_bytes_max }) if lag_bytes_max == 2 << 20)
    );
}

#[test]
fn feeds_are_limited_in_number_and_end_with_their_member() {
    let mut harness = serving();
    let next = applied(&harness) + 1;
    let member = &mut harness.member;
    let ids: Vec<_> = (0..FEEDS_MAX)
        .map(|_| member.open_feed(next, NO_LIMIT).unwrap())
        .collect();
    assert!(matches!(
        member.open_feed(next, NO_LIMIT),
        Err(FeedError::TooMany)
    ));
    member.close_feed(ids[0]);
    let id = member.open_feed(next, NO_LIMIT).unwrap();
    member.request_feed(id, next);
    assert!(member.take_output().feed_replies.is_empty());
    member.stop();
    assert!(
        matches!(member.take_output().feed_replies.pop(), Some((of, Err(FeedError::Stopped))) if of == id)
    );
    assert!(member.take_output().feed_replies.is_empty());
}

/// Passes a message to a follower, and writes what follows from it to its log.
fn step(member: &mut Member, wal: &mut Wal, message: raftpb::Message) {
    member.handle_messages(vec![message]);
    let mut actions = member.take_output();
    for snapshot in actions.save_snapshots {
        member.handle_snapshot_saved(snapshot.index, snapshot.term);
        actions.persist.extend(member.take_output().persist);
    }
    member.handle_synced(&wal.append(&actions.persist).unwrap());
}

/// Returns the message of a leader of `term` that appends empty entries after the one at `index`, of term 1.
fn append(term: u64, index: u64, count: u64, commit: u64) -> raftpb::Message {
    let entry = |index| raftpb::Entry {
        term: Some(term),
        index: Some(index),
        ..Default::default()
    };
    raftpb::Message {
        term: Some(term),
        index: Some(index),
        log_term: Some(index.min(1)),
        entries: (index + 1..=index + count).map(entry).collect(),
        commit: Some(commit),
        ..from_leader(MessageType::MsgApp)
    }
}

#[test]
fn a_follower_hands_out_no_entry_that_may_be_overwritten_or_that_a_snapshot_skips() {
    let (mut member, mut wal) = follower();
    let no_log = LogReader::new(Arc::new(SimDisk::new(2)), Path::new("/"));
    let id = member.open_feed(1, NO_LIMIT).unwrap();
    let mut feed = Feed {
        id,
        next: 1,
        released: None,
        log: no_log,
    };
    let mut terms = |member: &mut Member| -> Vec<u64> {
        feed.read_all(member)
            .iter()
            .map(|committed| committed.entry.term)
            .collect()
    };
    step(&mut member, &mut wal, append(1, 0, 5, 2));
    assert_eq!(terms(&mut member), [1, 1]);
    step(&mut member, &mut wal, append(2, 3, 4, 5));
    assert_eq!(terms(&mut member), [1, 2, 2]);

    let metadata = raftpb::SnapshotMetadata {
        conf_state: Some(raftpb::ConfState {
            voters: vec![MEMBER, LEADER, 3],
            ..Default::default()
        }),
        index: Some(9),
        term: Some(3),
    };
    let message = raftpb::Message {
        term: Some(3),
        snapshot: Some(raftpb::Snapshot {
            data: None,
            metadata: Some(metadata),
        }),
        ..from_leader(MessageType::MsgSnap)
    };
    step(&mut member, &mut wal, message);
    assert!(member.take_output().install.is_some() && terms(&mut member).is_empty());
    let backend = Backend::open(
        Arc::new(SimDisk::new(3)),
        Path::new("/db"),
        Default::default(),
    )
    .unwrap();
    backend.begin_apply(9, 3).commit(0);
    member.handle_installed(restore(&backend));
    assert!(matches!(
        feed.read(&mut member),
        Err(FeedError::Unavailable { index: 6 })
    ));
    assert_eq!(feed.released, Some(9));
}
