//! An atomic write to the file, which redb may get in several parts.
//!
//! redb computes the checksums of a transaction's pages at its commit. It must read back the pages that its write buffer has evicted
//! by then, and writes them again. A commit without durability finishes the pages so far, and leaves the header as it is.

use redb::{Database, Durability, WriteTransaction};
use std::ops::Deref;

/// The running write. After a crash, the file has all of its parts or none.
pub(super) struct FileTxn<'a> {
    database: &'a Database,
    /// `None` after [`end_part`](Self::end_part) has failed.
    part: Option<WriteTransaction>,
}

impl<'a> FileTxn<'a> {
    pub(super) fn begin(database: &'a Database) -> Result<Self, redb::Error> {
        let part = Some(database.begin_write()?);
        Ok(FileTxn { database, part })
    }

    /// Commits the changes so far without durability, and begins the next part. If the write then fails, the caller
    /// must block all further commits, because any of them would make this part durable.
    pub(super) fn end_part(&mut self) -> Result<(), redb::Error> {
        let mut part = self.part.take().expect("a failed write does not continue");
        part.set_durability(Durability::None)?;
        part.commit()?;
        self.part = Some(self.database.begin_write()?);
        Ok(())
    }

    /// Makes all parts durable.
    pub(super) fn commit(self) -> Result<(), redb::Error> {
        let mut part = self.part.expect("a failed write does not continue");
        // Quick repair implies a two-phase commit: the header never refers to pages that are not synced.
        part.set_quick_repair(true);
        Ok(part.commit()?)
    }
}

impl Deref for FileTxn<'_> {
    type Target = WriteTransaction;

    fn deref(&self) -> &WriteTransaction {
        self.part
            .as_ref()
            .expect("a failed write does not continue")
    }
}
