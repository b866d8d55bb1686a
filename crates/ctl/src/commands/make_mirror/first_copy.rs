//! The first copy of a mirror.
//!
//! Each page is read at the current revision of the source, so that no compaction can end the copy. Changes are written
//! meanwhile, except those that a page contains. So no key of the destination goes back to an older value.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};

use crate::cli::invocation::Connected;
use crate::failure::Outcome;
use crate::range::prefix_range;
use crate::shared::retry;

/// Number of keys in one read of the source.
const PAGE_KEYS_MAX: i64 = 1000;

/// Keys of the source that have a prefix. There are none unless [`FirstCopy::begin`] is called.
pub(super) struct FirstCopy<'a> {
    source: &'a Connected,
    prefix: &'a [u8],
    pages: Pages,
}

impl<'a> FirstCopy<'a> {
    pub(super) fn new(source: &'a Connected, prefix: &'a [u8]) -> Self {
        Self {
            source,
            prefix,
            pages: Pages::default(),
        }
    }

    /// Reads the first page. Returns its revision, and the number of all keys at that revision.
    pub(super) async fn begin(&mut self) -> Outcome<(i64, i64)> {
        self.read_page(prefix_range(self.prefix).0).await
    }

    /// Returns the next key to write, or `None` if all are written.
    pub(super) async fn next(&mut self) -> Outcome<Option<KeyValue>> {
        while self.pages.unwritten.is_empty()
            && let Some(key) = self.pages.unread_from.clone()
        {
            self.read_page(key).await?;
        }
        Ok(self.pages.unwritten.pop_first().map(|(_, kv)| kv))
    }

    /// Returns true if the event must be written. It then takes the place of its key in the copy.
    pub(super) fn admit(&mut self, event: &Event) -> bool {
        self.pages.admit(event)
    }

    /// Returns the highest revision at which a key of the pages was changed.
    pub(super) fn newest_revision(&self) -> i64 {
        self.pages.newest_revision
    }

    /// Reads the page that begins at `key`. Returns its revision, and the number of keys from `key` on.
    async fn read_page(&mut self, key: Bytes) -> Outcome<(i64, i64)> {
        let request = RangeRequest {
            key: key.clone(),
            range_end: prefix_range(self.prefix).1,
            limit: PAGE_KEYS_MAX,
            ..RangeRequest::default()
        };
        let page = retry::call(&self.source.client, "KV/Range", &request).await;
        let page: RangeResponse = page?;
        let revision = page.header.map_or(0, |header| header.revision);
        self.pages.add(key, revision, page.kvs, page.more);
        Ok((revision, page.count))
    }
}

/// Pages that were read.
#[derive(Default)]
struct Pages {
    /// Revision of each page, by the key at which it begins.
    revisions: BTreeMap<Bytes, i64>,
    /// Keys of the last page that are not written yet.
    unwritten: BTreeMap<Bytes, KeyValue>,
    /// Key at which the next page begins, if there is one.
    unread_from: Option<Bytes>,
    newest_revision: i64,
}

impl Pages {
    /// Records a page that begins at the key `start` and was read at `revision`.
    fn add(&mut self, start: Bytes, revision: i64, kvs: Vec<KeyValue>, has_more: bool) {
        self.revisions.insert(start, revision);
        self.unread_from = match kvs.last() {
            // This is the smallest key after the last one.
            Some(last) if has_more => Some([&last.key[..], b"\0"].concat().into()),
            _ => None,
        };
        for kv in kvs {
            self.newest_revision = self.newest_revision.max(kv.mod_revision);
            self.unwritten.insert(kv.key.clone(), kv);
        }
    }

    /// Returns true if the pages do not contain the result of `event`, so that it must be written. An older copy of its
    /// key that is not written yet is then dropped.
    fn admit(&mut self, event: &Event) -> bool {
        let Some(kv) = &event.kv else {
            return false;
        };
        let is_unread = self.unread_from.as_ref().is_some_and(|from| kv.key >= from);
        if is_unread {
            // A put is skipped, since a later page will contain its result. A deletion is written, since no page can
            // remove a key that the destination still has from an earlier run.
            return event.r#type() == EventType::Delete;
        }
        let page_of_key = self.revisions.range::<Bytes, _>(..=&kv.key).next_back();
        let is_newer = match page_of_key {
            Some((_, &page_revision)) => kv.mod_revision > page_revision,
            None => true,
        };
        if is_newer {
            self.unwritten.remove(&kv.key);
        }
        is_newer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key: &'static str, mod_revision: i64) -> KeyValue {
        KeyValue {
            key: key.into(),
            mod_revision,
            ..KeyValue::default()
        }
    }

    #[test]
    fn only_changes_that_no_page_contains_are_written() {
        let event = |kind: EventType, key, revision| Event {
            r#type: kind.into(),
            kv: Some(kv(key, revision)),
            prev_kv: None,
        };
        let mut pages = Pages::default();
        pages.add("a".into(), 10, vec![kv("a", 2), kv("b", 3)], true);
        assert!(pages.admit(&event(EventType::Put, "b", 11)));
        assert_eq!(Vec::from_iter(pages.unwritten.keys()), ["a"]);
        assert!(!pages.admit(&event(EventType::Put, "c", 12)));
        assert!(pages.admit(&event(EventType::Delete, "d", 13)));

        pages.add("b\0".into(), 20, vec![kv("c", 20)], false);
        assert!(!pages.admit(&event(EventType::Delete, "c", 14)));
        assert!(pages.admit(&event(EventType::Put, "a", 15)));
        assert!(!pages.admit(&event(EventType::Put, "c", 20)));
        assert_eq!(Vec::from_iter(pages.unwritten.keys()), ["c"]);
        assert!(pages.admit(&event(EventType::Put, "z", 21)));
    }
}
