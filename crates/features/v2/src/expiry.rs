//! The nodes with a TTL, in the order in which they expire.
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_mvcc::{EventKind, LogRead, Reader};
use quorate_proto::etcdserverpb::RangeRequest;

use crate::layout::{Part, decode, parse_ttl};
use crate::request::NANOS_PER_SECOND;
use crate::{Error, KeyPath, Layout};

/// Number of keys or revisions that one step reads.
const STEP_ITEMS: u16 = 1_024;

/// Time by which a follower lets the leader go first.
const FOLLOWER_DELAY_NS: i64 = NANOS_PER_SECOND;

/// Maximum time for which a follower assumes that its own clock is ahead.
const CLOCK_SKEW_NS_MAX: i64 = 60 * NANOS_PER_SECOND;

/// The nodes with a TTL, in the order in which one member should remove them.
///
/// The leader removes a node at its expiration. A follower does so too, since the leader may not serve the v2 API. It waits a
/// second longer, and until the whole TTL has passed on its own clock, so that a clock that is ahead does no harm.
#[derive(Debug)]
pub struct ExpiryQueue {
    is_leader: bool,
    /// Revision up to which changes are included; `None` before the first step.
    revision: Option<i64>,
    /// Next key to read while the queue is loaded from the store.
    next_key: Option<Bytes>,
    times: BTreeMap<KeyPath, Times>,
    by_time: BTreeSet<(i64, KeyPath)>,
}

#[derive(Clone, Copy, Debug)]
struct Times {
    expiration_ns: i64,
    due_ns: i64,
}

impl ExpiryQueue {
    /// Creates an empty queue for a leader or a follower. [`ExpiryQueue::advance`] loads it.
    pub fn new(is_leader: bool) -> Self {
        Self {
            is_leader,
            revision: None,
            next_key: None,
            times: BTreeMap::new(),
            by_time: BTreeSet::new(),
        }
    }

    /// Returns true if it is the queue of a leader.
    pub fn is_leader(&self) -> bool {
        self.is_leader
    }

    /// Updates the queue by one bounded step: loads a page of `ttl` keys at first, and later applies new revisions.
    /// Returns true if the queue is not up to date yet.
    ///
    /// # Errors
    /// The store fails. The step can be repeated.
    pub fn advance(
        &mut self,
        now_ns: i64,
        layout: &Layout,
        reader: &Reader,
    ) -> Result<bool, Error> {
        let log = reader.event_log();
        let Some(revision) = self.revision else {
            // Changes during the load are read from the log afterwards.
            self.revision = Some(log.last_revision());
            let (first_key, _) = layout.all_of("/ttl");
            self.next_key = Some(first_key);
            return Ok(true);
        };
        if let Some(key) = self.next_key.clone() {
            self.load(now_ns, layout, reader, key)?;
            return Ok(true);
        }
        let mut revisions = Vec::new();
        let read = log.read(
            revision + 1,
            i64::MAX,
            STEP_ITEMS.into(),
            usize::MAX,
            &mut revisions,
        );
        if read == LogRead::Forgotten {
            // The event log no longer has the next revision, so the queue is loaded again.
            self.revision = None;
            return Ok(true);
        }
        for event in revisions.iter().flat_map(|revision| &revision.events) {
            match layout.parse(Part::Ttl, &event.key) {
                Some((path, _)) if event.kind == EventKind::Put => {
                    self.insert(now_ns, &path, &decode(&event.record)?.value);
                }
                Some((path, _)) => self.remove(&path),
                None => {}
            }
        }
        self.revision = Some(revisions.last().map_or(revision, |last| last.main));
        Ok(revisions.len() == usize::from(STEP_ITEMS))
    }

    /// Returns the nodes that are due, the oldest first. They stay in the queue until the store shows their removal.
    pub fn due(&self, now_ns: i64) -> impl Iterator<Item = &KeyPath> {
        let due = self
            .by_time
            .iter()
            .take_while(move |(due_ns, _)| *due_ns <= now_ns);
        due.map(|(_, path)| path)
    }

    /// Removes a node from the queue only, for example one for which [`Tree::plan_expiry`](crate::Tree::plan_expiry) has found
    /// nothing to do.
    pub fn remove(&mut self, path: &KeyPath) {
        if let Some(times) = self.times.remove(path) {
            self.by_time.remove(&(times.due_ns, path.clone()));
        }
    }

    /// Makes a node due at a later time, so that a removal that fails does not hold up the others.
    pub fn postpone(&mut self, path: &KeyPath, due_ns: i64) {
        if let Some(times) = self.times.get(path).copied() {
            self.schedule(path, Times { due_ns, ..times });
        }
    }

    /// Reads one page of `ttl` keys from `key` on into the queue, and notes where the next page begins.
    fn load(
        &mut self,
        now_ns: i64,
        layout: &Layout,
        reader: &Reader,
        key: Bytes,
    ) -> Result<(), Error> {
        let (_, range_end) = layout.all_of("/ttl");
        let request = RangeRequest {
            key,
            range_end,
            limit: STEP_ITEMS.into(),
            ..RangeRequest::default()
        };
        let page = reader.range(&request)?;
        let mut last_key = Bytes::new();
        for record in &page.kvs {
            let record = decode(record)?;
            if let Some((path, _)) = layout.parse(Part::Ttl, &record.key) {
                self.insert(now_ns, &path, &record.value);
            }
            last_key = record.key;
        }
        // The next page starts at the smallest key after the last one.
        self.next_key = page.more.then(|| [&last_key[..], b"\0"].concat().into());
        Ok(())
    }

    /// Schedules a node from `value`, the value of its `ttl` key, with an extra delay on a follower. If the value is
    /// invalid, the node is removed from the queue.
    fn insert(&mut self, now_ns: i64, path: &KeyPath, value: &[u8]) {
        let Some((expiration_ns, ttl_s)) = parse_ttl(value) else {
            return self.remove(path);
        };
        // The same key is seen again when the queue is reloaded. That must not restart the wait of a follower.
        let known = self.times.get(path);
        if known.is_some_and(|known| known.expiration_ns == expiration_ns) {
            return;
        }
        let mut due_ns = expiration_ns;
        if !self.is_leader {
            // This member's clock may be ahead, so the whole TTL must also pass on it, within the assumed skew.
            let ttl_ns = i64::try_from(ttl_s)
                .unwrap_or(i64::MAX)
                .saturating_mul(NANOS_PER_SECOND);
            let latest_ns = expiration_ns.saturating_add(CLOCK_SKEW_NS_MAX);
            let local_expiration_ns = now_ns
                .saturating_add(ttl_ns)
                .clamp(expiration_ns, latest_ns);
            due_ns = local_expiration_ns.saturating_add(FOLLOWER_DELAY_NS);
        }
        self.schedule(
            path,
            Times {
                expiration_ns,
                due_ns,
            },
        );
    }

    fn schedule(&mut self, path: &KeyPath, times: Times) {
        self.remove(path);
        let path = path.detached();
        self.times.insert(path.clone(), times);
        self.by_time.insert((times.due_ns, path));
    }
}
