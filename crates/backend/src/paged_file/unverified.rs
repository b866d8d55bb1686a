//! Verifies each node that was in the file before it was opened against its link, when redb first reads it.
//!
//! A slow copy of a file in use has pages of several commits, each with a valid page checksum. redb would panic on them, or return
//! wrong rows. It reaches a node only through its parent, so the link is always known by then, and the check needs no further read.

use super::{PAGE_BYTES, PAGE_LEN, page_offset};
use crate::damage::{DamageKind, PageDamage};
use crate::tree::{Commit, Link};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The nodes whose parents have been read, and that have not been read or overwritten themselves.
pub(super) struct UnverifiedNodes {
    commit: Commit,
    /// Links by their first page.
    links: Mutex<BTreeMap<u32, Link>>,
}

impl UnverifiedNodes {
    /// Begins with the roots in redb's header.
    pub(super) fn new(header: &[u8]) -> UnverifiedNodes {
        let commit = Commit::decode(header).unwrap_or_default();
        let roots = commit.tables.into_iter().chain(commit.system_tables);
        let links = Mutex::new(roots.map(|link| (link.page, link)).collect());
        UnverifiedNodes { commit, links }
    }

    /// Checks the pages that were read at a logical offset against their link, if they are an unverified node. Its children then
    /// become unverified nodes.
    pub(super) fn verify(&self, offset: u64, bytes: &[u8]) -> Result<(), PageDamage> {
        let Ok(page) = u32::try_from(offset / PAGE_BYTES) else {
            return Ok(());
        };
        let Some(link) = self.links.lock().get(&page).copied() else {
            return Ok(());
        };
        if !link.matches(bytes) {
            return Err(stale_node(link, bytes));
        }
        let children = self.commit.links(link.node(bytes));
        let mut links = self.links.lock();
        // If another thread was faster, the children may have been overwritten since.
        if links.remove(&link.page).is_some() {
            links.extend(children.into_iter().map(|child| (child.page, child)));
        }
        Ok(())
    }

    /// Forgets the nodes that a write of `len` bytes at a logical offset replaces.
    pub(super) fn overwrite(&self, offset: u64, len: usize) {
        let mut links = self.links.lock();
        let pages = (offset / PAGE_BYTES..).take(len / PAGE_LEN);
        for page in pages.flat_map(u32::try_from) {
            links.remove(&page);
        }
    }
}

/// Describes intact pages that do not match their link.
#[expect(clippy::cast_possible_truncation, reason = "no message shows these")]
pub(crate) fn stale_node(link: Link, bytes: &[u8]) -> PageDamage {
    PageDamage {
        offset: page_offset(link.page.into()),
        expected: link.checksum as u32,
        found: link.node(bytes).checksum().unwrap_or(0) as u32,
        kind: DamageKind::Stale,
    }
}
