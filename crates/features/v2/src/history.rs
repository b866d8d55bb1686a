//! Changes of the tree, as found in the revisions of the store.
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use quorate_mvcc::{EventKind, LogRead, Reader, Revision, RevisionEvents};

use crate::form::decimal;
use crate::layout::{Indexes, Part, decode};
use crate::{Action, Error, ErrorCode, Event, KeyPath, Layout, Tree, Watch};

/// Number of changes that a watch can go back.
///
/// Source: etcd v3.4.16 etcdserver/api/v2store/store.go `newStore`.
pub const HISTORY_CHANGES_MAX: i64 = 1_000;

/// Maximum number of revisions that are searched one by one. With more, only the writes of the v2 API are searched.
const SCAN_REVISIONS_MAX: i64 = 4_096;

/// Maximum size of the revisions that one watch searches, in bytes. Beyond it the history counts as cleared.
const SCAN_BYTES_MAX: usize = 64 << 20;

/// Maximum number and size of the revisions that are read at once.
const BATCH_REVISIONS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 512 * 1024;

/// Memory for the past changes of one stream, in bytes. A stream with more ends after those that fit.
const PAST_BYTES_MAX: usize = 256 * 1024;

/// Change of one node. The store has its details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) revision: i64,
    pub(crate) action: Action,
    pub(crate) path: KeyPath,
    pub(crate) is_dir: bool,
}

impl Change {
    /// Returns true if the changed node is `path`, or, with `is_recursive`, a descendant of it that is not hidden.
    pub(crate) fn is_at_or_below(&self, path: &KeyPath, is_recursive: bool) -> bool {
        let is_visible = || self.path.below(path).is_some() && !self.path.is_hidden_from(path);
        self.path == *path || (is_recursive && is_visible())
    }

    /// Returns true if this past change matches the watch, or removes a directory above the watched node.
    fn is_seen_by(&self, watch: &Watch) -> bool {
        self.is_at_or_below(&watch.path, watch.is_recursive)
            || (self.removes_directory() && watch.path.below(&self.path).is_some())
    }

    pub(crate) fn removes_directory(&self) -> bool {
        self.is_dir && self.action.is_removal()
    }
}

/// Search for the past changes of a watch in short steps, so that the thread can do other work between them.
///
/// [`WatchHub::add_searched`](crate::WatchHub::add_searched) takes the result.
#[derive(Debug)]
pub struct HistorySearch<'a> {
    pub(crate) watch: &'a Watch,
    /// `None` before the first step, and after an error.
    past: Option<Past>,
}

/// Past changes of a watch, and the state of the search for them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Past {
    pub(crate) changes: Vec<Change>,
    /// True if the watch takes no more changes.
    pub(crate) is_full: bool,
    /// First revision after those that are searched or in `spans`.
    pub(crate) end: i64,
    /// Half-open ranges of the revisions that remain to be searched, the oldest first.
    spans: VecDeque<(i64, i64)>,
    indexes: Indexes,
    changes_bytes: usize,
    searched_bytes: usize,
}

impl<'a> HistorySearch<'a> {
    /// Creates a search that has not begun.
    pub fn new(watch: &'a Watch) -> Self {
        Self { watch, past: None }
    }

    /// Searches one batch of revisions. Returns true if there are more.
    ///
    /// # Errors
    /// [`ErrorCode::EventIndexCleared`], or the store fails. The next step begins the search again.
    pub fn advance(&mut self, tree: &Tree<'_>) -> Result<bool, Error> {
        let mut past = self.resume(tree, tree.revision + 1)?;
        past.step(tree, self.watch)?;
        let has_more = !past.spans.is_empty();
        self.past = Some(past);
        Ok(has_more)
    }

    /// Searches all remaining revisions before `end`, and returns the changes found.
    pub(crate) fn finish(&mut self, tree: &Tree<'_>, end: i64) -> Result<Past, Error> {
        let mut past = self.resume(tree, end)?;
        past.extend(tree, end)?;
        while !past.spans.is_empty() {
            past.step(tree, self.watch)?;
        }
        Ok(past)
    }

    /// Takes the saved state of the search. If there is none, or an import has changed the indexes since, begins a new
    /// search of the revisions before `end`.
    fn resume(&mut self, tree: &Tree<'_>, end: i64) -> Result<Past, Error> {
        if let Some(past) = self.past.take()
            && past.indexes == tree.indexes
        {
            return Ok(past);
        }
        let mut past = Past {
            end: tree.start_revision(self.watch)?,
            indexes: tree.indexes,
            ..Past::default()
        };
        past.extend(tree, end)?;
        Ok(past)
    }
}

/// State of a [`HistorySearch`] that can move to another thread. A step leaves it unchanged, so it can be repeated.
#[derive(Clone, Debug, Default)]
pub struct SearchState {
    past: Option<Past>,
    /// Revision of the tree at the last step.
    revision: i64,
}

impl SearchState {
    /// Returns the state after one more batch of revisions.
    ///
    /// # Errors
    /// Those of [`HistorySearch::advance`].
    pub fn step(&self, tree: &Tree<'_>, watch: &Watch) -> Result<Self, Error> {
        let revision = tree.revision;
        let mut search = HistorySearch {
            watch,
            past: self.past.clone(),
        };
        let mut past = search.resume(tree, revision + 1)?;
        if past.spans.is_empty() {
            // Continue with the revisions that have been written since the search began.
            past.extend(tree, revision + 1)?;
        }
        past.step(tree, watch)?;
        Ok(Self {
            past: Some(past),
            revision,
        })
    }

    /// Returns the finished search and the current tree, without reading the file. Returns `None` if more steps are needed:
    /// revisions remain to be searched, or an import has happened since the last step.
    pub fn finished<'a>(
        &self,
        layout: &'a Layout,
        reader: &'a Reader,
        watch: &'a Watch,
    ) -> Option<(HistorySearch<'a>, Tree<'a>)> {
        let past = self.past.as_ref()?;
        if !past.spans.is_empty() {
            return None;
        }
        let revision = reader.current_revision();
        let import_state_at =
            |revision: i64| reader.key_state(&layout.import, Revision::new(revision + 1, 0));
        if import_state_at(self.revision) != import_state_at(revision) {
            return None;
        }
        let tree = Tree {
            layout,
            reader,
            revision,
            indexes: past.indexes,
        };
        let search = HistorySearch {
            watch,
            past: Some(past.clone()),
        };
        Some((search, tree))
    }
}

impl Past {
    /// Adds the revisions before `end` to those that are to be searched.
    fn extend(&mut self, tree: &Tree<'_>, end: i64) -> Result<(), Error> {
        if self.end < end && !self.is_full {
            self.spans.extend(tree.spans_to_search(self.end, end)?);
            self.end = end;
        }
        Ok(())
    }

    /// Reads one batch of the remaining revisions, and collects the changes that the watch sees. Ends the search, and
    /// sets `is_full`, after the first change for a long poll or `PAST_BYTES_MAX` for a stream. Fails with "history
    /// cleared" once more than `SCAN_BYTES_MAX` were searched.
    fn step(&mut self, tree: &Tree<'_>, watch: &Watch) -> Result<(), Error> {
        let Some((from, to)) = self.spans.pop_front() else {
            return Ok(());
        };
        let revisions = read_revisions(tree.reader, from, to)?;
        let next = revisions.last().map_or(to, |last| last.main + 1);
        if next < to {
            self.spans.push_front((next, to));
        }
        for revision in revisions {
            let changes = changes_of(tree.layout, &revision)?.into_iter();
            for change in changes.filter(|change| change.is_seen_by(watch)) {
                self.changes_bytes += size_of::<Change>() + change.path.as_bytes().len();
                self.changes.push(change);
                // A long poll takes only one change.
                if !watch.is_stream || self.changes_bytes > PAST_BYTES_MAX {
                    self.is_full = true;
                    self.spans.clear();
                    return Ok(());
                }
            }
            let sizes = revision.events.iter().map(|event| event.record.len());
            self.searched_bytes += sizes.sum::<usize>();
            if self.searched_bytes > SCAN_BYTES_MAX {
                return Err(tree.cleared(tree.index().saturating_add(1), watch.wait_index));
            }
        }
        Ok(())
    }
}

/// Reads one batch of the revisions `from..to`, at least the first: from the event log, or else from the backend.
///
/// # Errors
/// The store fails.
pub fn read_revisions(
    reader: &Reader,
    from: i64,
    to: i64,
) -> Result<Vec<Arc<RevisionEvents>>, Error> {
    let mut revisions = Vec::new();
    let log = reader.event_log();
    let read = log.read(
        from,
        to,
        BATCH_REVISIONS_MAX,
        BATCH_BYTES_MAX,
        &mut revisions,
    );
    if read == LogRead::Forgotten || revisions.is_empty() {
        revisions = reader.history(from, to, BATCH_REVISIONS_MAX, BATCH_BYTES_MAX)?;
    }
    Ok(revisions)
}

/// Returns true if an import has written the revision.
pub(crate) fn is_import(layout: &Layout, revision: &RevisionEvents) -> bool {
    revision
        .events
        .iter()
        .any(|event| event.key == layout.import)
}

/// Returns the changes of a revision that watches see: at most one for a write of the v2 API, and one for each node that a v3
/// client has changed.
pub(crate) fn changes_of(layout: &Layout, revision: &RevisionEvents) -> Result<Vec<Change>, Error> {
    let changes = revision.events.iter().filter_map(|event| {
        let (path, is_dir) = layout.parse(Part::Node, &event.key)?;
        let is_put = event.kind == EventKind::Put;
        Some(Change {
            revision: revision.main,
            action: if is_put { Action::Set } else { Action::Delete },
            path,
            is_dir,
        })
    });
    let action_put = revision
        .events
        .iter()
        .rfind(|event| event.kind == EventKind::Put && event.key == layout.action);
    // Only the writes of the v2 API record their action.
    let Some(action_put) = action_put else {
        return Ok(changes_of_v3_write(changes.collect()));
    };
    let Some(action) = Action::from_name(&decode(&action_put.record)?.value) else {
        // The action is `refresh` or an unknown one, which no watch sees.
        return Ok(Vec::new());
    };
    // The write's own node has the longest path of a put, or the shortest of a removal. The other keys are its new ancestors,
    // or its removed descendants.
    let candidates = changes.filter(|change| change.action.is_removal() == action.is_removal());
    let path_len = |change: &Change| change.path.as_bytes().len();
    let written = if action.is_removal() {
        candidates.min_by_key(path_len)
    } else {
        candidates.max_by_key(path_len)
    };
    let Some(written) = written else {
        return Ok(Vec::new());
    };
    Ok(vec![Change {
        action,
        path: written.path.detached(),
        ..written
    }])
}

/// Turns the node changes of a v3 client's write into those that watches see: the removal of a directory stands for the
/// removals of its children. Also copies each path, so that it does not keep the store's record in memory.
fn changes_of_v3_write(mut changes: Vec<Change>) -> Vec<Change> {
    let removed_dirs: BTreeSet<KeyPath> = changes
        .iter()
        .filter(|change| change.removes_directory())
        .map(|change| change.path.clone())
        .collect();
    changes.retain(|change| {
        let is_removed_with_parent =
            change.action.is_removal() && removed_dirs.contains(&change.path.parent());
        !is_removed_with_parent
    });
    for change in &mut changes {
        change.path = change.path.detached();
    }
    changes
}

impl Tree<'_> {
    /// Builds the event of a change from the tree before and after it; `None` if the node is not found there. `now_ns`
    /// is the event's time if the change has stored none.
    pub(crate) fn event(&self, now_ns: i64, change: &Change) -> Result<Option<Event>, Error> {
        let before = self.at(change.revision - 1);
        let after = self.at(change.revision);
        let prev_node = before.find(&change.path)?.map(|(node, _)| node);
        let node = if change.action.is_removal() {
            prev_node
                .as_ref()
                .map(|prev| prev.removed_at(after.index()))
        } else {
            after.find(&change.path)?.map(|(node, _)| node)
        };
        let stored_time_ns = match after.record(&self.layout.time)? {
            Some(time) if time.mod_revision == change.revision => {
                decimal(&time.value).and_then(|time_ns| i64::try_from(time_ns).ok())
            }
            _ => None,
        };
        let Some(mut node) = node else {
            return Ok(None);
        };
        // A directory keeps its index when it is updated, but the event has the new one.
        node.modified_index = after.index();
        Ok(Some(Event {
            action: change.action,
            node,
            prev_node,
            index: after.index(),
            time_ns: stored_time_ns.unwrap_or(now_ns),
        }))
    }

    /// Returns the first revision that a watch must search for its `wait_index`, or the next one if that is 0.
    ///
    /// Fails with "history cleared" if the index is from before an import, if more than `HISTORY_CHANGES_MAX` writes
    /// have followed it, or if a compaction has removed a change that the watch might need.
    fn start_revision(&self, watch: &Watch) -> Result<i64, Error> {
        let wait_index = watch.wait_index;
        if wait_index == 0 {
            return Ok(self.revision + 1);
        }
        if wait_index <= self.indexes.import_index {
            return Err(self.cleared(self.indexes.import_index.saturating_add(1), wait_index));
        }
        let requested = self
            .indexes
            .revision(wait_index)
            .max(self.indexes.import_revision + 1);
        // An event is built from the tree before its revision too, so the oldest usable revision follows the
        // compaction.
        let start = requested.max(self.reader.compact_revision() + 1);
        let is_requested_compacted = requested < start;
        if start > self.revision + 1 {
            if is_requested_compacted {
                // A compaction has overtaken this tree. The read is repeated with the current one.
                return Err(quorate_mvcc::Error::Compacted.into());
            }
            // The watch waits for a future index.
            return Ok(start);
        }

        // The history consists of the last `HISTORY_CHANGES_MAX` writes of the v2 API, which are numbered from 1.
        let before_start = self.at(start - 1);
        let (last_write_revision, writes_before_start) = before_start.last_change()?;
        let (_, writes_total) = self.last_change()?;
        let first_kept_write = writes_total - HISTORY_CHANGES_MAX + 1;
        let misses_compacted_write = last_write_revision >= requested;
        let is_too_old = writes_before_start + 1 < first_kept_write;
        if misses_compacted_write || is_too_old {
            let oldest = self.revision_of_write(first_kept_write, start)?;
            return Err(self.cleared(self.indexes.index(oldest), wait_index));
        }
        // No v2 write was compacted away, but a v3 client may have changed a watched node in the compacted revisions.
        if is_requested_compacted && before_start.has_compacted_change(watch, requested)? {
            return Err(self.cleared(self.indexes.index(start), wait_index));
        }
        Ok(start)
    }

    /// Returns the first revision from `start` on at which the v2 API has made `write_count` writes, by a binary search.
    fn revision_of_write(&self, write_count: i64, start: i64) -> Result<i64, Error> {
        let mut low = start;
        let mut high = self.revision;
        while low < high {
            let middle = low.midpoint(high);
            let (_, writes_at_middle) = self.at(middle).last_change()?;
            if writes_at_middle < write_count {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Returns true if the watch would miss a change because of a compaction at this tree's revision: the watched node
    /// was modified since the revision `from`, or this revision itself has a matching change.
    fn has_compacted_change(&self, watch: &Watch, from: i64) -> Result<bool, Error> {
        let watched = self.find(&watch.path)?;
        if watched.is_some_and(|(_, mod_revision)| mod_revision >= from) {
            return Ok(true);
        }
        for revision in read_revisions(self.reader, self.revision, self.revision + 1)? {
            let changes = changes_of(self.layout, &revision)?;
            if changes.iter().any(|change| change.is_seen_by(watch)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the error for a watch from the index `asked` when the history begins at the index `oldest`.
    fn cleared(&self, oldest: u64, asked: u64) -> Error {
        let cause = format!("the requested history has been cleared [{oldest}/{asked}]");
        self.error(ErrorCode::EventIndexCleared, cause)
    }

    /// Returns the revision of the last write of the v2 API, and the number of these writes. Each of them puts the
    /// action key, so these are its mod revision and its version.
    fn last_change(&self) -> Result<(i64, i64), Error> {
        let action = self.record(&self.layout.action)?;
        Ok(action.map_or((0, 0), |action| (action.mod_revision, action.version)))
    }

    /// Returns the half-open ranges of revisions in `from..to` to search, the oldest first: the whole range if it is short, or
    /// else only the writes of the v2 API.
    fn spans_to_search(&self, from: i64, to: i64) -> Result<Vec<(i64, i64)>, Error> {
        if to.saturating_sub(from) <= SCAN_REVISIONS_MAX {
            return Ok(vec![(from, to)]);
        }
        // The mod revision of the action key is that of the last v2 write, so reading it just before a write finds the
        // one before.
        let mut spans = Vec::new();
        let mut end = to;
        loop {
            let (write_revision, _) = self.at(end - 1).last_change()?;
            if write_revision < from {
                spans.reverse();
                return Ok(spans);
            }
            spans.push((write_revision, write_revision + 1));
            end = write_revision;
        }
    }
}
