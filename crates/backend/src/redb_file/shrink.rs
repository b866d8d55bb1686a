//! Moves the pages of a closed file to its start, and cuts off the rest.
//!
//! redb does this in commits without its map of free pages. After a crash, the next opening reads the whole file to rebuild it.

use super::RedbFile;
use crate::error::Error;
use crate::options::Options;
use crate::paged_file::PagedFile;
use crate::redb_storage::RedbStorage;
use parking_lot::Mutex;
use redb::StorageBackend;
use std::io;
use std::sync::Arc;

impl RedbFile {
    /// Shrinks a file. Fails before it moves a page if one is damaged, since the map could not be rebuilt then.
    pub(crate) fn shrink(pages: PagedFile, options: &Options) -> Result<(), Error> {
        let storage = RedbStorage::new(Arc::new(pages));
        let ordered = HeaderLast {
            storage: storage.clone(),
            header: Mutex::default(),
        };
        let mut file = RedbFile::with_storage(storage, ordered, options)?;
        let database = &mut file.database;
        let mut compact = || -> Result<bool, redb::Error> {
            // The statistics read every page.
            database.begin_write()?.stats()?;
            Ok(database.compact()?)
        };
        compact().map_err(|error| file.storage.convert_error(error))?;
        // This stores the map again.
        file.write(|_| Ok(()))
    }
}

/// Storage that writes redb's header only after the pages are durable.
///
/// redb commits the moved pages with a single sync, and would find a torn commit by reading it. A [`PagedFile`] takes such pages
/// for damage.
#[derive(Debug)]
struct HeaderLast {
    storage: RedbStorage,
    header: Mutex<Option<Vec<u8>>>,
}

impl StorageBackend for HeaderLast {
    fn len(&self) -> io::Result<u64> {
        self.storage.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.storage.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.storage.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        if let Some(header) = self.header.lock().take() {
            self.storage.sync_data()?;
            self.storage.write(0, &header)?;
        }
        self.storage.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if offset != 0 {
            return self.storage.write(offset, data);
        }
        *self.header.lock() = Some(data.to_vec());
        Ok(())
    }
}
