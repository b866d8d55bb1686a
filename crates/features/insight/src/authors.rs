//! The authors of the newest revisions that a member has proposed.
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use quorate_core::Author;

/// Most bytes of all entries. An author that several of them share counts for the first.
const BYTES_MAX: usize = 2 << 20;
/// Approximate memory of an author without its name.
const AUTHOR_BYTES: usize = 96;
/// Most authors that new entries can share.
const SHARED_MAX: usize = 1_024;

/// Authors by revision.
#[derive(Debug, Default)]
pub struct Authors {
    /// **Invariant:** the revisions ascend.
    entries: VecDeque<Entry>,
    bytes: usize,
    shared: BTreeMap<(Option<SocketAddr>, &'static str), Arc<Author>>,
}

#[derive(Debug)]
struct Entry {
    revision: i64,
    author: Arc<Author>,
    bytes: usize,
}

impl Authors {
    /// Records the author of `revision`, which must be above all recorded ones. Drops the oldest entries to stay within
    /// `BYTES_MAX`.
    pub fn add(&mut self, revision: i64, author: Author) {
        // Revisions from the same connection, method and user share one `Author`.
        let share_key = (author.remote, author.method);
        let mut bytes = size_of::<Entry>();
        let author = match self.shared.get(&share_key) {
            Some(shared) if shared.user == author.user => shared.clone(),
            _ => {
                if self.shared.len() >= SHARED_MAX {
                    self.shared.clear();
                }
                bytes += AUTHOR_BYTES + author.user.len();
                let author = Arc::new(author);
                self.shared.insert(share_key, author.clone());
                author
            }
        };
        self.bytes += bytes;
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes;
        }
        self.entries.push_back(Entry {
            revision,
            author,
            bytes,
        });
    }

    /// Returns the author of a revision, if it is kept.
    #[must_use]
    pub fn of(&self, revision: i64) -> Option<&Author> {
        let found = self.entries.binary_search_by_key(&revision, |e| e.revision);
        Some(&self.entries[found.ok()?].author)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_of_one_connection_are_told_apart_and_old_revisions_are_forgotten() {
        let mut authors = Authors::default();
        for revision in 1..=200_000 {
            let author = Author {
                user: (revision / 10_000).to_string(),
                ..Author::default()
            };
            authors.add(2 * revision, author);
        }
        let user = |revision| authors.of(revision).map(|author| &*author.user);
        let found = [2, 250_000, 399_998, 399_999, 400_000].map(user);
        assert_eq!(found, [None, Some("12"), Some("19"), None, Some("20")]);
    }
}
