//! Damage that reads of the file have found.
//!
//! A wrong checksum is remembered for the life of the file. An I/O error may pass, so it counts only until its pages can be read.

use crate::error::Error;
use crate::revision::Revision;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io};

/// Most damaged values that are remembered. Further ones are found again by each read.
const VALUES_MAX: usize = 256;
/// Most revisions that are remembered as unreadable. Further ones are found again by each read.
const ROWS_MAX: usize = 4_096;
/// Most failed reads that are remembered. Further ones are found again by each read.
const UNREADABLE_MAX: usize = 256;
/// Most bytes of a key that a message shows.
const SHOWN_KEY_BYTES_MAX: usize = 256;

/// Advice for damage that a member cannot get around.
pub(crate) const REMEDY: &str = "follow \"A file is corrupt\" in the manual (`quoratectl data salvage` is the last resort, and can lose writes)";

/// Advice for a damaged value.
const VALUE_REMEDY: &str = "follow \"A file is corrupt\" in the manual to salvage the value, or put or delete the key and compact";

/// A page whose content does not match its checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PageDamage {
    pub(crate) offset: u64,
    pub(crate) expected: u32,
    pub(crate) found: u32,
    pub(crate) kind: DamageKind,
}

/// The check that a page has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DamageKind {
    /// It differs from its page checksum.
    Checksum,
    /// It matches its page checksum, but not the checksum in its parent.
    Stale,
    /// It cannot be read.
    Unreadable,
}

/// The pages of one read, in redb's positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Extent {
    pub(crate) offset: u64,
    pub(crate) len: usize,
}

/// A large value that cannot be read. All other rows stay usable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedValue {
    /// Revision that wrote the value.
    pub revision: Revision,
    /// Its key.
    pub key: Bytes,
    pub(crate) page: PageDamage,
}

/// All that is known about the damage of one file.
#[derive(Default)]
pub(crate) struct Damage {
    /// True once any read has failed. Transactions from before that get only errors.
    has_failed_read: AtomicBool,
    /// True while [`Findings::unreadable`] has an entry.
    has_unreadable: AtomicBool,
    /// True once a checksum was wrong, or a write has repeatedly failed to read. From then on the chunks are not written: redb would
    /// have to read the damaged page to delete it, and also to change its neighbours. Only a copy of the file gets rid of that page.
    is_found: AtomicBool,
    /// True if the file does not record all damage yet.
    is_unsaved: AtomicBool,
    /// True if the file cannot be opened again after a failed read.
    is_fatal: AtomicBool,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    values: BTreeMap<Revision, DamagedValue>,
    /// Text of the first failed read that no damaged value explains.
    page: Option<String>,
    /// Revisions whose rows could not be read, each with the position of its page and the cause. Each further attempt would make
    /// the backend open the file again.
    rows: BTreeMap<Revision, (Option<u64>, String)>,
    /// Reads that have ended with an I/O error, each with its text.
    unreadable: BTreeMap<Extent, String>,
    /// Revisions that these reads were for.
    unreadable_rows: BTreeMap<Revision, Extent>,
    /// Texts for the operator that nobody has taken yet, at most [`VALUES_MAX`].
    reports: Vec<String>,
    /// Text of the error that set `is_fatal`.
    fatal: Option<String>,
}

impl Damage {
    pub(crate) fn is_found(&self) -> bool {
        self.is_found.load(Ordering::Acquire)
    }

    pub(crate) fn set_found(&self) {
        self.is_found.store(true, Ordering::Release);
    }

    /// Returns true if the file is damaged, or has pages that cannot be read at present.
    pub(crate) fn is_present(&self) -> bool {
        self.is_found() || self.has_unreadable.load(Ordering::Acquire)
    }

    pub(crate) fn has_failed_read(&self) -> bool {
        self.has_failed_read.load(Ordering::Acquire)
    }

    pub(crate) fn set_failed_read(&self) {
        self.has_failed_read.store(true, Ordering::Release);
    }

    /// Records the I/O error of a reader, and reports it if no other one is recorded. `wanted` is the revision that the
    /// reader has looked for.
    pub(crate) fn add_unreadable(&self, extent: Extent, error: &Error, wanted: Option<Revision>) {
        let mut findings = self.findings.lock();
        if findings.unreadable.is_empty() {
            findings.report(error);
        }
        if findings.unreadable.len() < UNREADABLE_MAX {
            findings.unreadable.insert(extent, error.to_string());
            self.has_unreadable.store(true, Ordering::Release);
        }
        if let Some(revision) = wanted
            && findings.unreadable_rows.len() < ROWS_MAX
        {
            findings.unreadable_rows.insert(revision, extent);
        }
    }

    /// Returns the reads that have ended with an I/O error.
    pub(crate) fn unreadable(&self) -> Vec<Extent> {
        self.findings.lock().unreadable.keys().copied().collect()
    }

    /// Returns the read that has ended with an I/O error when the row of a revision was wanted.
    pub(crate) fn unreadable_row(&self, revision: Revision) -> Option<Extent> {
        if !self.is_present() {
            return None;
        }
        self.findings.lock().unreadable_rows.get(&revision).copied()
    }

    /// Forgets an I/O error that has passed.
    pub(crate) fn remove_unreadable(&self, extent: Extent) {
        let mut findings = self.findings.lock();
        findings.unreadable.remove(&extent);
        findings
            .unreadable_rows
            .retain(|_, row_extent| *row_extent != extent);
        let has_unreadable = !findings.unreadable.is_empty();
        self.has_unreadable.store(has_unreadable, Ordering::Release);
    }

    pub(crate) fn is_fatal(&self) -> bool {
        self.is_fatal.load(Ordering::Acquire)
    }

    /// Records an error after which the file is not read any more.
    pub(crate) fn set_fatal(&self, error: &Error) {
        let mut findings = self.findings.lock();
        findings.fatal.get_or_insert_with(|| error.to_string());
        self.is_fatal.store(true, Ordering::Release);
    }

    pub(crate) fn fatal(&self) -> Option<String> {
        self.findings.lock().fatal.clone()
    }

    /// Records a damaged value of the file at `path`, and reports it if it is new.
    pub(crate) fn add_value(&self, path: &Path, value: &DamagedValue) {
        let mut findings = self.findings.lock();
        if findings.values.len() < VALUES_MAX && !findings.values.contains_key(&value.revision) {
            findings.values.insert(value.revision, value.clone());
            self.is_unsaved.store(true, Ordering::Release);
            findings.report(&value.to_error(path));
        }
    }

    /// Records the failed read of a page with rows, and reports it if it is the first. `wanted` is the revision that
    /// was looked for; `check_row` fails for it from now on.
    pub(crate) fn add_page(&self, error: &Error, wanted: Option<Revision>) {
        let mut findings = self.findings.lock();
        if findings.page.is_none() {
            findings.page = Some(error.to_string());
            findings.report(error);
        }
        if let Some(revision) = wanted
            && findings.rows.len() < ROWS_MAX
        {
            let cause = match error {
                Error::Corrupt { offset, what, .. } => (*offset, what.clone()),
                other => (None, other.to_string()),
            };
            findings.rows.insert(revision, cause);
        }
    }

    pub(crate) fn page(&self) -> Option<String> {
        let findings = self.findings.lock();
        let unreadable = findings.unreadable.values().next();
        findings.page.as_ref().or(unreadable).cloned()
    }

    /// Fails if the row of a revision could not be read from the file at `path` before.
    pub(crate) fn check_row(&self, path: &Path, revision: Revision) -> Result<(), Error> {
        if !self.is_found() {
            return Ok(());
        }
        match self.findings.lock().rows.get(&revision).cloned() {
            None => Ok(()),
            Some((offset, what)) => Err(Error::Corrupt {
                path: path.to_owned(),
                offset,
                what,
            }),
        }
    }

    /// Returns the value of a revision if it is known to be damaged.
    pub(crate) fn value(&self, revision: Revision) -> Option<DamagedValue> {
        self.findings.lock().values.get(&revision).cloned()
    }

    /// Returns the damaged values, ordered by revision.
    pub(crate) fn values(&self) -> Vec<DamagedValue> {
        self.findings.lock().values.values().cloned().collect()
    }

    /// Forgets a value whose row was deleted.
    pub(crate) fn remove_value(&self, revision: Revision) {
        self.findings.lock().values.remove(&revision);
    }

    pub(crate) fn is_unsaved(&self) -> bool {
        self.is_unsaved.load(Ordering::Acquire)
    }

    /// Returns the revisions of the damaged values, which the caller must store in the file.
    pub(crate) fn take_unsaved(&self) -> Vec<Revision> {
        let findings = self.findings.lock();
        self.is_unsaved.store(false, Ordering::Release);
        findings.values.keys().copied().collect()
    }

    /// Reports the failed read that has interrupted a write or a relocation, unless a damaged value may explain it.
    /// Unlike `add_page`, it records no damaged page. If damage is known, notes that the file must still record that.
    pub(crate) fn report_page(&self, error: &Error) {
        let mut findings = self.findings.lock();
        if findings.values.is_empty() {
            findings.report(error);
        }
        if self.is_found() {
            self.is_unsaved.store(true, Ordering::Release);
        }
    }

    pub(crate) fn take_reports(&self) -> Vec<String> {
        std::mem::take(&mut self.findings.lock().reports)
    }
}

impl Findings {
    fn report(&mut self, error: &Error) {
        let text = error.to_string();
        if self.reports.len() < VALUES_MAX && !self.reports.contains(&text) {
            self.reports.push(text);
        }
    }
}

impl DamagedValue {
    /// Returns the error that a read of this value gets from the file at `path`.
    #[must_use]
    pub fn to_error(&self, path: &Path) -> Error {
        Error::Corrupt {
            path: path.to_owned(),
            offset: Some(self.page.offset),
            what: format!("{self}; {VALUE_REMEDY}"),
        }
    }
}

/// Returns the cause that an error of redb carries from the failed read, if it has this type.
pub(crate) fn cause<T: std::error::Error + 'static>(error: &redb::Error) -> Option<&T> {
    match error {
        redb::Error::Io(source) => io::Error::get_ref(source)?.downcast_ref(),
        _ => None,
    }
}

impl fmt::Display for PageDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = self.found;
        let expected = self.expected;
        match self.kind {
            DamageKind::Checksum => {
                write!(f, "page has checksum {found:08x}, expected {expected:08x}")
            }
            DamageKind::Stale => f.write_str(
                "page belongs to another commit, as in a copy that was taken while the member was running",
            ),
            DamageKind::Unreadable => f.write_str("page is unreadable or missing"),
        }
    }
}

impl std::error::Error for PageDamage {}

impl fmt::Display for DamagedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = &self.key[..self.key.len().min(SHOWN_KEY_BYTES_MAX)];
        let ellipsis = if shown.len() < self.key.len() {
            "..."
        } else {
            ""
        };
        write!(
            f,
            "{}, in the value of key \"{}{ellipsis}\" at revision {}",
            self.page,
            shown.escape_ascii(),
            self.revision.main
        )
    }
}

impl std::error::Error for DamagedValue {}
