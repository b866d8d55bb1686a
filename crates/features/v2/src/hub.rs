//! Watchers, and the delivery of events to them.
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, Range};
use std::sync::Arc;

use bytes::Bytes;
use quorate_mvcc::{Reader, RevisionEvents};

use crate::history::{Change, changes_of, is_import, read_revisions};
use crate::layout::Indexes;
use crate::{Error, HistorySearch, KeyPath, Layout, Tree, Watch};

/// Maximum number of changes that wait for one stream. A stream that is further behind ends after them.
const QUEUE_CHANGES_MAX: usize = 2_048;

/// Maximum number and size of the encoded events that are kept for other watchers.
const CACHE_EVENTS_MAX: usize = 1_024;
const CACHE_BYTES_MAX: usize = 16 << 20;

/// Id of a watcher of one [`WatchHub`]. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatcherId(u64);

/// Next output of a watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchOutput {
    /// An event as a line of JSON.
    Event(Bytes),
    /// Nothing, until [`WatchHub::take_ready`] names the watcher.
    Pending,
    /// The end: after the event of a long poll, or because events would be lost. The client then asks again from its index.
    End,
}

/// Event whose nodes a memory-only reader cannot read.
#[derive(Clone, Debug)]
pub struct UnreadEvent(Arc<Change>);

impl UnreadEvent {
    /// Returns the event as a line of JSON; `None` if its change has no event.
    ///
    /// # Errors
    /// The store fails.
    pub fn read(&self, now_ns: i64, tree: &Tree<'_>) -> Result<Option<Bytes>, Error> {
        Ok(tree
            .event(now_ns, &self.0)?
            .map(|event| event.to_json().into()))
    }
}

/// Watchers of one thread. They share one cursor in the store, and one encoding of each event.
#[derive(Debug, Default)]
pub struct WatchHub {
    /// Revision up to which all watchers have got their changes.
    revision: i64,
    watchers: BTreeMap<WatcherId, Watcher>,
    /// Watchers that take more changes.
    by_path: BTreeMap<KeyPath, BTreeSet<WatcherId>>,
    /// **Limit:** each watcher at most twice.
    ready: Vec<WatcherId>,
    next_id: u64,
    encoded: BTreeMap<(i64, KeyPath), Bytes>,
    encoded_bytes: usize,
}

#[derive(Debug)]
struct Watcher {
    watch: Watch,
    start_revision: i64,
    queue: VecDeque<Arc<Change>>,
    /// True if the watcher ends after its queue.
    is_closed: bool,
}

impl WatchHub {
    /// Returns the number of watchers.
    pub fn len(&self) -> usize {
        self.watchers.len()
    }

    /// Returns true if there are no watchers. The hub then needs no [`WatchHub::advance`].
    pub fn is_empty(&self) -> bool {
        self.watchers.is_empty()
    }

    /// Adds a watcher, and immediately queues the past changes that match it.
    ///
    /// # Errors
    /// [`ErrorCode::EventIndexCleared`](crate::ErrorCode::EventIndexCleared), or the store fails.
    pub fn add(&mut self, tree: &Tree<'_>, watch: &Watch) -> Result<WatcherId, Error> {
        self.add_searched(tree, &mut HistorySearch::new(watch))
    }

    /// Adds a watcher as [`WatchHub::add`] does, but reads only the revisions that the search has not read. A watcher
    /// whose past changes already end it, such as a long poll with one change, gets no new ones.
    ///
    /// # Errors
    /// Those of [`WatchHub::add`].
    pub fn add_searched(
        &mut self,
        tree: &Tree<'_>,
        search: &mut HistorySearch<'_>,
    ) -> Result<WatcherId, Error> {
        if self.by_path.is_empty() {
            // The hub's revision is stale, because it does not advance while no watcher takes changes.
            self.revision = tree.revision;
        }
        let watch = search.watch;
        let past = search.finish(tree, self.revision + 1)?;
        let mut watcher = Watcher {
            watch: watch.clone(),
            start_revision: past.end,
            queue: VecDeque::new(),
            is_closed: false,
        };
        for change in past.changes {
            watcher.push(&Arc::new(change));
        }
        watcher.is_closed |= past.is_full;
        self.next_id += 1;
        let id = WatcherId(self.next_id);
        if !watcher.is_closed {
            self.by_path
                .entry(watch.path.clone())
                .or_default()
                .insert(id);
        }
        self.watchers.insert(id, watcher);
        Ok(id)
    }

    /// Removes a watcher.
    pub fn remove(&mut self, id: WatcherId) {
        self.close(id);
        self.watchers.remove(&id);
        if self.watchers.is_empty() {
            self.encoded.clear();
            self.encoded_bytes = 0;
        }
    }

    /// Reads one batch of new revisions, and queues their changes for the watchers. Returns true if more revisions remain.
    /// After an import or an error of the store, it closes all watchers.
    pub fn advance(&mut self, layout: &Layout, reader: &Reader) -> bool {
        let Some(unread) = self.unread_revisions(reader) else {
            return false;
        };
        let read = read_revisions(reader, unread.start, unread.end);
        self.advance_with(layout, reader, unread, read)
    }

    /// Returns the revision up to which the hub has read the store, or `None` if no watcher takes more changes.
    pub fn cursor(&self) -> Option<i64> {
        (!self.by_path.is_empty()).then_some(self.revision)
    }

    /// Skips the revisions up to `revision`, which must not change a key of the [`Layout`].
    pub fn skip_to(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
    }

    /// Returns the revisions that the hub needs next.
    pub fn unread_revisions(&self, reader: &Reader) -> Option<Range<i64>> {
        let unread = self.revision + 1..reader.event_log().last_revision() + 1;
        (!self.by_path.is_empty() && !unread.is_empty()).then_some(unread)
    }

    /// Does the same as [`WatchHub::advance`], but the caller has done the reading, so that this does not block on the
    /// file. The range is that from [`WatchHub::unread_revisions`], and `read` has a batch of its first revisions.
    ///
    /// Returns true if more revisions remain. Closes all watchers if `read` has failed or contains an import.
    pub fn advance_with(
        &mut self,
        layout: &Layout,
        reader: &Reader,
        Range { start, end }: Range<i64>,
        read: Result<Vec<Arc<RevisionEvents>>, Error>,
    ) -> bool {
        if start != self.revision + 1 {
            // The cursor has moved during the read, so the caller must read again.
            return true;
        }
        let distributed = read.and_then(|read| self.distribute(layout, reader, read, end));
        let can_continue = matches!(distributed, Ok(true));
        if !can_continue {
            // A client that watches again learns the reason: cleared history, new indexes, or the error of the store.
            let open_ids: Vec<WatcherId> = self.by_path.values().flatten().copied().collect();
            for id in &open_ids {
                self.close(*id);
            }
            self.ready.extend(open_ids);
            return false;
        }
        self.revision + 1 < end
    }

    /// Returns the watchers that have got output since the last call.
    pub fn take_ready(&mut self) -> Vec<WatcherId> {
        std::mem::take(&mut self.ready)
    }

    /// Takes the next output of a watcher. An unknown watcher gives `End`, and so does one whose event cannot be read from the
    /// store; that one is removed.
    pub fn take(
        &mut self,
        now_ns: i64,
        layout: &Layout,
        reader: &Reader,
        id: WatcherId,
    ) -> WatchOutput {
        self.try_take(now_ns, layout, reader, id)
            .unwrap_or(WatchOutput::End)
    }

    /// Does the same as [`WatchHub::take`] with a memory-only reader.
    ///
    /// # Errors
    /// The next event needs the file. The caller must read and send it.
    pub fn try_take(
        &mut self,
        now_ns: i64,
        layout: &Layout,
        reader: &Reader,
        id: WatcherId,
    ) -> Result<WatchOutput, UnreadEvent> {
        while let Some(watcher) = self.watchers.get_mut(&id) {
            let Some(change) = watcher.queue.pop_front() else {
                return Ok(if watcher.is_closed {
                    WatchOutput::End
                } else {
                    WatchOutput::Pending
                });
            };
            if let Some(line) = self.encoded.get(&(change.revision, change.path.clone())) {
                return Ok(WatchOutput::Event(line.clone()));
            }
            let event = UnreadEvent(change);
            match Tree::read(layout, reader, |tree| event.read(now_ns, tree)) {
                Ok(Some(line)) => return Ok(WatchOutput::Event(self.share(&event, line))),
                // This change has no event, so try the next one.
                Ok(None) => {}
                Err(Error::Store(error)) if error.would_block() => return Err(event),
                // Any other error removes the watcher, which ends this loop.
                Err(_) => self.remove(id),
            }
        }
        Ok(WatchOutput::End)
    }

    /// Stops giving a watcher new changes. It ends after those in its queue.
    fn close(&mut self, id: WatcherId) {
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return;
        };
        watcher.is_closed = true;
        if let Some(ids) = self.by_path.get_mut(&watcher.watch.path) {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_path.remove(&watcher.watch.path);
            }
        }
    }

    /// Moves the hub's revision past a batch of `revisions`, or up to `end` if the batch is empty, and queues their
    /// changes for the watchers. Stops and returns false at an import, which changes the meaning of indexes.
    fn distribute(
        &mut self,
        layout: &Layout,
        reader: &Reader,
        revisions: Vec<Arc<RevisionEvents>>,
        end: i64,
    ) -> Result<bool, Error> {
        self.revision = revisions.last().map_or(end - 1, |last| last.main);
        for revision in revisions {
            if is_import(layout, &revision) {
                return Ok(false);
            }
            for change in changes_of(layout, &revision)? {
                let mut ids = self.watchers_at_or_above(&change);
                if change.removes_directory() {
                    // Watchers inside the directory see its removal too. Their nodes are looked up in the tree before
                    // the removal. That only tests which keys exist, so default indexes do.
                    let revision = change.revision - 1;
                    let indexes = Indexes::default();
                    let before = Tree {
                        layout,
                        reader,
                        revision,
                        indexes,
                    };
                    self.add_watchers_inside(&before, &change, &mut ids)?;
                }
                self.deliver(&Arc::new(change), ids);
            }
        }
        Ok(true)
    }

    /// Returns the watchers of the changed node, and the recursive watchers of its ancestors that see it.
    fn watchers_at_or_above(&self, change: &Change) -> Vec<WatcherId> {
        let root = KeyPath::default();
        let paths = [root, change.path.clone()];
        let mut ids = Vec::new();
        for path in paths.into_iter().chain(change.path.ancestors()) {
            let Some(ids_at_path) = self.by_path.get(&path) else {
                continue;
            };
            for id in ids_at_path {
                if let Some(Watcher { watch, .. }) = self.watchers.get(id)
                    && change.is_at_or_below(&watch.path, watch.is_recursive)
                {
                    ids.push(*id);
                }
            }
        }
        ids
    }

    /// Adds to `ids` the watchers of the nodes that existed inside the directory that `change` removes.
    fn add_watchers_inside(
        &self,
        before: &Tree<'_>,
        change: &Change,
        ids: &mut Vec<WatcherId>,
    ) -> Result<(), Error> {
        let (first, end) = change.path.descendant_range();
        let inside = (Bound::Included(&first[..]), Bound::Excluded(&end[..]));
        for (path, watchers) in self.by_path.range::<[u8], _>(inside) {
            let existed = before.has_node(path, false)? || before.has_node(path, true)?;
            if existed {
                ids.extend(watchers);
            }
        }
        Ok(())
    }

    /// Queues a change for those of the watchers `ids` that started at or before its revision, and marks them as ready.
    /// A watcher that ends with this change is taken out of `by_path`.
    fn deliver(&mut self, change: &Arc<Change>, ids: Vec<WatcherId>) {
        for id in ids {
            let Some(watcher) = self.watchers.get_mut(&id) else {
                continue;
            };
            if change.revision < watcher.start_revision {
                continue;
            }
            // A watcher with queued changes is already known to have output.
            if watcher.queue.is_empty() {
                self.ready.push(id);
            }
            watcher.push(change);
            if watcher.is_closed {
                self.close(id);
            }
        }
    }

    /// Caches the JSON line of an event, and returns the copy that all watchers share. Evicts the oldest events if the
    /// cache is full.
    pub fn share(&mut self, UnreadEvent(change): &UnreadEvent, line: Bytes) -> Bytes {
        let key = (change.revision, change.path.clone());
        if let Some(line) = self.encoded.get(&key) {
            return line.clone();
        }
        while self.encoded.len() >= CACHE_EVENTS_MAX || self.encoded_bytes > CACHE_BYTES_MAX {
            let Some((_, oldest)) = self.encoded.pop_first() else {
                break;
            };
            self.encoded_bytes -= oldest.len();
        }
        self.encoded_bytes += line.len();
        self.encoded.insert(key, line.clone());
        line
    }
}

impl Watcher {
    /// Queues a change unless the watcher is closed. A long poll closes after one change, a stream when its queue is
    /// full.
    fn push(&mut self, change: &Arc<Change>) {
        if !self.is_closed {
            self.queue.push_back(change.clone());
            self.is_closed = !self.watch.is_stream || self.queue.len() >= QUEUE_CHANGES_MAX;
        }
    }
}
