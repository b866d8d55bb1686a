//! Returns the free pages of a closed file to the disk: as holes, or by moving the others to its start.
//!
//! redb moves pages in commits without its map of free pages. After a crash, the next opening reads the whole file to rebuild it.

use super::RedbFile;
use crate::error::Error;
use crate::options::Options;
use crate::paged_file::{PAGE_BYTES, PAGE_LEN, PagedFile, io_error};
use crate::redb_storage::RedbStorage;
use parking_lot::Mutex;
use redb::StorageBackend;
use std::io;
use std::sync::Arc;

impl RedbFile {
    /// Turns all free pages into holes, which returns their space to the file system. redb may write to a hole although
    /// it has free pages with allocated space, so without this a full disk can stop it.
    pub(crate) fn discard_free_pages(pages: PagedFile, options: &Options) -> Result<(), Error> {
        let (file, state) = RedbFile::open_and_read_all(pages, options)?;
        // Closing the database would commit, and use pages that count as free here. So its storage rejects all I/O
        // first.
        state.lock().is_closed = true;
        let pages = file.close();
        let is_used = std::mem::take(&mut state.lock().is_used);
        pages
            .discard(&is_used)
            .map_err(|source| io_error(pages.path(), source))
    }

    /// Opens a file, and reads each page that the last commit has, for its data or for redb itself. In the returned
    /// state, `is_used` marks these pages.
    fn open_and_read_all(
        pages: PagedFile,
        options: &Options,
    ) -> Result<(RedbFile, Arc<Mutex<State>>), Error> {
        let is_used = vec![false; page_at(pages.len())];
        let state = Arc::new(Mutex::new(State {
            is_used,
            ..State::default()
        }));
        let storage = RedbStorage::new(Arc::new(pages));
        let observed = ShrinkStorage {
            storage: storage.clone(),
            state: Arc::clone(&state),
        };
        let file = RedbFile::with_storage(storage, observed, options)?;
        // redb visits all pages for its statistics.
        let read = || -> Result<_, redb::Error> { Ok(file.database.begin_write()?.stats()?) };
        read().map_err(|error| file.storage.convert_error(error))?;
        Ok((file, state))
    }

    /// Shrinks a file by moving its pages to the front. All pages are read first: if one is damaged, nothing is moved,
    /// since redb could not rebuild its map of free pages after a crash.
    pub(crate) fn shrink(pages: PagedFile, options: &Options) -> Result<(), Error> {
        let (mut file, _) = RedbFile::open_and_read_all(pages, options)?;
        file.database
            .compact()
            .map_err(|error| file.storage.convert_error(error))?;
        // An empty commit stores the map of free pages again, so that the next opening need not rebuild it.
        file.write(|_| Ok(()))
    }
}

/// Storage that notes the pages in use, and writes redb's header only after the pages are durable.
///
/// redb commits the moved pages with a single sync, and would find a torn commit by reading it. A [`PagedFile`] takes such pages
/// for damage.
#[derive(Debug)]
struct ShrinkStorage {
    storage: RedbStorage,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// True for each page that redb has read or written.
    is_used: Vec<bool>,
    /// The header that waits for the next sync.
    header: Option<Vec<u8>>,
    is_closed: bool,
}

impl ShrinkStorage {
    /// Notes that redb uses some bytes, and returns the storage unless it is closed.
    fn access(&self, offset: u64, len: usize) -> io::Result<&RedbStorage> {
        let mut state = self.state.lock();
        let from_offset = state.is_used.iter_mut().skip(page_at(offset));
        for is_used in from_offset.take(len.div_ceil(PAGE_LEN)) {
            *is_used = true;
        }
        if state.is_closed {
            return Err(io::ErrorKind::NotConnected.into());
        }
        Ok(&self.storage)
    }
}

impl StorageBackend for ShrinkStorage {
    fn len(&self) -> io::Result<u64> {
        self.storage.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.access(offset, out.len())?.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.access(0, 0)?.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        let storage = self.access(0, 0)?;
        if let Some(header) = self.state.lock().header.take() {
            // The pages must be durable before the header that refers to them is written.
            storage.sync_data()?;
            storage.write(0, &header)?;
        }
        storage.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if offset != 0 {
            return self.access(offset, data.len())?.write(offset, data);
        }
        // The header waits for the next sync.
        self.state.lock().header = Some(data.to_vec());
        Ok(())
    }
}

fn page_at(offset: u64) -> usize {
    usize::try_from(offset / PAGE_BYTES).expect("a file's pages can be counted")
}
