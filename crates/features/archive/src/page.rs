//! Pages of a listing, by which a directory of any size is read in order with bounded memory.
use std::collections::BinaryHeap;

/// The first objects of a listing.
#[derive(Debug, Default)]
pub struct Page {
    /// Their names and sizes in bytes, in order.
    pub objects: Vec<(String, u64)>,
    /// Name after which the next page begins, if there may be one.
    pub next_after: Option<String>,
}

/// Collects the first objects of a listing, which may come in any order.
#[derive(Debug)]
pub struct PageBuilder {
    count: usize,
    first: BinaryHeap<(String, u64)>,
    is_in_order: bool,
    has_more: bool,
}

impl PageBuilder {
    /// Begins a page of at most `count` objects, and at least one.
    #[must_use]
    pub fn new(count: usize) -> Self {
        Self {
            count: count.max(1),
            first: BinaryHeap::new(),
            is_in_order: true,
            has_more: false,
        }
    }

    /// Takes in an object of the listing.
    pub fn add(&mut self, name: &str, size_bytes: u64) {
        let is_last = self.first.peek().is_none_or(|(last, _)| **last < *name);
        self.is_in_order &= is_last;
        if self.first.len() < self.count {
            return self.first.push((name.to_owned(), size_bytes));
        }
        self.has_more = true;
        if !is_last && let Some(mut last) = self.first.peek_mut() {
            name.clone_into(&mut last.0);
            last.1 = size_bytes;
        }
    }

    /// Returns true if the listing has been in order, and has passed the end of the page.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_in_order && self.has_more
    }

    /// Returns the page.
    #[must_use]
    pub fn finish(self) -> Page {
        let objects = self.first.into_sorted_vec();
        let last = objects.last().filter(|_| self.has_more);
        Page {
            next_after: last.map(|(name, _)| name.clone()),
            objects,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_has_the_first_names_of_any_order() {
        for (names, first, next_after, is_complete) in [
            ("ba", "ab", None, false),
            ("abc", "ab", Some("b"), true),
            ("dbca", "ab", Some("b"), false),
        ] {
            let mut builder = PageBuilder::new(2);
            for name in names.chars() {
                builder.add(&name.to_string(), 0);
            }
            assert_eq!(builder.is_complete(), is_complete, "{names}");
            let page = builder.finish();
            let listed = String::from_iter(page.objects.into_iter().map(|(name, _)| name));
            assert_eq!((&*listed, page.next_after.as_deref()), (first, next_after));
        }
    }
}
