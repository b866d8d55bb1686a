//! The simulated disk and its files.

use super::fault::{FailureEffect, Fault, FaultEvent, Operation, OperationKind};
use super::file::Content;
use super::state::{CrashPolicy, State, Unsynced, flip_bit, io_error};
use super::tree::{NodeId, Tree};
use crate::{Disk, File, FreeSpace, Mapped, OpenMode};
use parking_lot::Mutex;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Largest simulated file, in bytes.
const FILE_BYTES_MAX: u64 = 4 << 30;

/// A disk in memory that tracks which data is synced, and can fail at any operation.
///
/// Clones share the disk. All paths start at one root. Operations are numbered from 0. A [`Fault`] is planned for an operation
/// number, for the next operation of a kind, or at random with a given rate. [`SimDisk::crash`] returns a new disk with the state
/// after a power loss. The old disk does not change, so that one state can be crashed in many ways.
#[derive(Debug, Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

impl SimDisk {
    /// Creates an empty disk. All random choices derive from the seed.
    #[must_use]
    pub fn new(seed: u64) -> SimDisk {
        SimDisk::from_state(State::new(seed, Tree::new()))
    }

    fn from_state(state: State) -> SimDisk {
        SimDisk {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Empties the page cache, so that [`File::read_cached_at`] fails until the bytes are read again.
    pub fn drop_page_cache(&self) {
        self.state.lock().tree.drop_page_cache();
    }

    /// Blocks every operation until the result is dropped.
    #[must_use]
    pub fn hang(&self) -> impl Sized {
        self.state.lock()
    }

    /// Returns the number of operations so far, which is also the number of the next one.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state.lock().operations
    }

    /// Returns the number of open file handles.
    #[must_use]
    pub fn handles(&self) -> u64 {
        let state = self.state.lock();
        state.tree.files().map(|(_, file)| file.handles).sum()
    }

    /// Plans a fault for the first operation from number `at` on to which this fault can happen.
    pub fn inject(&self, at: u64, fault: Fault) {
        self.state.lock().plan.add(at, None, Path::new(""), fault);
    }

    /// Plans a fault for the next operation of a kind. Several calls plan faults for the operations that follow.
    pub fn inject_next(&self, kind: OperationKind, fault: Fault) {
        self.inject_next_in(Path::new(""), kind, fault);
    }

    /// Plans a fault for the next operation of a kind on a directory or on anything in it. Several calls plan faults for the
    /// operations that follow.
    pub fn inject_next_in(&self, dir: &Path, kind: OperationKind, fault: Fault) {
        self.state.lock().plan.add(0, Some(kind), dir, fault);
    }

    /// Injects a fault at random into operations of a kind, at this rate per million operations. A rate of 0 stops it.
    pub fn set_rate(&self, kind: OperationKind, fault: Fault, per_million: u32) {
        self.state.lock().plan.set_rate(kind, fault, per_million);
    }

    /// Sets the effect of the renames, removals and directory syncs that fail from now on.
    pub fn set_failure_effect(&self, effect: FailureEffect) {
        self.state.lock().failure_effect = effect;
    }

    /// Makes each rename over an open file remove that file and fail, as on SMB. This outlasts a crash.
    pub fn refuse_to_replace_open_files(&self) {
        self.state.lock().replaces_open_files = false;
    }

    /// Lets this number of reads succeed, and refuses all further ones with `EACCES`. `None` ends that.
    pub fn refuse_reads_after(&self, reads: Option<u64>) {
        self.state.lock().reads_until_refusal = reads;
    }

    /// Removes all planned faults and rates.
    pub fn clear_faults(&self) {
        self.state.lock().plan.clear();
    }

    /// Cuts the power before the operation with this number. That operation and all later ones fail and do nothing.
    pub fn power_off_at(&self, operation: u64) {
        let mut state = self.state.lock();
        state.power_off_at = Some(operation);
        state.power_off_before = None;
    }

    /// Lets `spared` more operations of a kind run, and cuts the power before the next one of that kind.
    pub fn power_off_before(&self, kind: OperationKind, spared: u64) {
        self.state.lock().power_off_before = Some((kind, spared));
    }

    /// Returns false if the power is off, or if `power_off_at` cuts it before the next operation. A cut that `power_off_before`
    /// has planned counts only after it has happened.
    #[must_use]
    pub fn is_powered(&self) -> bool {
        let state = self.state.lock();
        state.power_off_at.is_none_or(|at| state.operations < at)
    }

    /// Limits the space for file contents, in bytes. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity_bytes = bytes;
    }

    /// Sets [`File::block_bytes`] of files that are opened with [`Disk::open_direct`] from now on. The default is 1.
    pub fn set_block_bytes(&self, bytes: u64) {
        self.state.lock().block_bytes = bytes;
    }

    /// Returns the total delay of stalled operations since the last call, in milliseconds, for the caller's clock.
    #[must_use]
    pub fn take_stalled_ms(&self) -> u64 {
        std::mem::take(&mut self.state.lock().stalled_ms)
    }

    /// Returns the faults that have happened since the last call, in order; at most the first 1024.
    #[must_use]
    pub fn take_fault_events(&self) -> Vec<FaultEvent> {
        std::mem::take(&mut self.state.lock().fault_events)
    }

    /// Starts a new, empty recording of operations.
    pub fn start_trace(&self) {
        self.state.lock().trace = Some(Vec::new());
    }

    /// Returns the operations recorded since the last call, and continues to record.
    #[must_use]
    pub fn take_trace(&self) -> Vec<Operation> {
        let mut state = self.state.lock();
        state.trace.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Lists the items that a power loss keeps or loses independently: names first, then for each file its size and its sectors.
    #[must_use]
    pub fn unsynced(&self) -> Vec<Unsynced> {
        self.state.lock().unsynced()
    }

    /// Returns the disk after a power loss at this moment. No faults are planned, no locks are held, and operations are numbered
    /// from 0.
    #[must_use]
    pub fn crash(&self, policy: &CrashPolicy) -> SimDisk {
        SimDisk::from_state(self.state.lock().after_power_loss(policy))
    }

    /// Returns the disk after its process was killed. No faults are planned, no locks are held, and operations are numbered from
    /// 0. The operating system still has all written data. Data that was not synced is still not durable, so a power loss may
    /// lose it.
    #[must_use]
    pub fn kill(&self) -> SimDisk {
        SimDisk::from_state(self.state.lock().after_kill())
    }

    /// Returns the content of a file. Does not count as an operation.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn peek(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.state.lock();
        let id = state.tree.find(path)?;
        Ok(state.tree.file(id)?.content.bytes().to_vec())
    }

    /// Lists the names in a directory, sorted. Does not count as an operation.
    ///
    /// # Errors
    /// The directory does not exist.
    pub fn list(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.state.lock().tree.names(path)
    }

    /// Sets the content of a file, durable at once, and creates the file if needed; a new name is not durable yet. Does not
    /// count as an operation. Tests use this to damage files.
    ///
    /// # Errors
    /// The directory does not exist, or the path is a directory.
    pub fn poke(&self, path: &Path, bytes: Vec<u8>) -> io::Result<()> {
        let mut state = self.state.lock();
        let content = Content::durable(bytes);
        match state.tree.find(path) {
            Ok(id) => state.tree.file_mut(id)?.content = content,
            Err(_) => {
                state.tree.create_file(path, content)?;
            }
        }
        Ok(())
    }

    /// Makes a sector of a file unreadable; sectors are numbered from 0. Reads and maps that touch it fail until it is written
    /// again, even after a power loss. Does not count as an operation.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn make_sector_unreadable(&self, path: &Path, sector: usize) -> io::Result<()> {
        let mut state = self.state.lock();
        let id = state.tree.find(path)?;
        state.tree.file_mut(id)?.content.make_unreadable(sector);
        Ok(())
    }

    /// Counts an operation, and fails it if the power is off or a fault hits it.
    fn begin(&self, kind: OperationKind, path: &Path) -> io::Result<()> {
        self.state.lock().begin(kind, path).map(|_| ())
    }
}

impl SimDisk {
    /// Opens or creates a file, and counts the new handle. `direct` only affects the block size that the file reports.
    fn open_with(&self, path: &Path, mode: OpenMode, direct: bool) -> io::Result<Box<dyn File>> {
        let mut state = self.state.lock();
        state.begin(OperationKind::Open, path)?;
        let id = match (state.tree.find(path), mode) {
            (Ok(_), OpenMode::Create) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Ok(id), _) => id,
            (Err(_), OpenMode::Create | OpenMode::CreateOrOpen) => {
                state.tree.create_file(path, Content::default())?
            }
            (Err(error), OpenMode::Read | OpenMode::ReadWrite) => return Err(error),
        };
        state.tree.file_mut(id)?.handles += 1;
        state.next_handle += 1;
        Ok(Box::new(SimFile {
            state: Arc::clone(&self.state),
            id,
            handle: state.next_handle,
            writable: mode != OpenMode::Read,
            block_bytes: if direct { state.block_bytes } else { 1 },
            path: path.to_owned(),
        }))
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.open_with(path, mode, false)
    }

    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.open_with(path, mode, true)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.begin(OperationKind::CreateDir, path)?;
        self.state.lock().tree.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.begin(OperationKind::ReadDir, path)?;
        self.state.lock().tree.names(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.begin(OperationKind::Exists, path)?;
        Ok(self.state.lock().tree.exists(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let fault = state.begin(OperationKind::Rename, from)?;
        state.rename(from, to, fault)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let fault = state.begin(OperationKind::Remove, path)?;
        state.change_names(fault, |tree| tree.remove_file(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let fault = state.begin(OperationKind::SyncDir, path)?;
        state.change_names(fault, |tree| tree.sync_dir(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let fault = state.begin(OperationKind::Remove, path)?;
        state.change_names(fault, |tree| tree.remove_dir(path))
    }

    /// Returns the capacity less the reserved sectors of all files, or `None` if no capacity is set.
    fn free_space(&self, path: &Path) -> io::Result<Option<FreeSpace>> {
        self.begin(OperationKind::Exists, path)?;
        let state = self.state.lock();
        // As on a real disk, the path must exist.
        state.tree.find(path)?;
        let files = state.tree.files();
        let sectors: usize = files.map(|(_, file)| file.content.reserved_sectors()).sum();
        let used = u64::try_from(sectors * super::SECTOR_BYTES).unwrap_or(u64::MAX);
        Ok(state.capacity_bytes.map(|capacity| FreeSpace {
            bytes: capacity.saturating_sub(used),
            device: 0,
        }))
    }
}

#[derive(Debug)]
struct SimFile {
    state: Arc<Mutex<State>>,
    id: NodeId,
    handle: u64,
    writable: bool,
    block_bytes: u64,
    path: PathBuf,
}

impl SimFile {
    fn check_writable(&self) -> io::Result<()> {
        if self.writable {
            Ok(())
        } else {
            Err(rustix::io::Errno::BADF.into())
        }
    }
}

impl File for SimFile {
    fn len(&self) -> io::Result<u64> {
        let mut state = self.state.lock();
        state.begin(OperationKind::Len, &self.path)?;
        let len = state.tree.file(self.id)?.content.len();
        Ok(u64::try_from(len).unwrap_or(u64::MAX))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut state = self.state.lock();
        state.begin(OperationKind::SetLen, &self.path)?;
        let len = memory_position(len)?;
        state.tree.file_mut(self.id)?.content.set_len(len);
        Ok(())
    }

    /// Reads from the current content, and simulates unreadable sectors, short reads and flipped bits. The bytes that
    /// were read count as cached afterwards.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let fault = state.begin(OperationKind::Read, &self.path)?;
        if let Some(reads) = &mut state.reads_until_refusal {
            *reads = reads.checked_sub(1).ok_or(rustix::io::Errno::ACCESS)?;
        }
        let content = &state.tree.file(self.id)?.content;
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        let available = content.bytes().get(start..).unwrap_or_default();
        let mut count = available.len().min(buf.len());
        if content.is_unreadable(start, start.saturating_add(count)) {
            state.record_fault_event(FaultEvent::Unreadable);
            return Err(io_error());
        }
        if fault == Some(Fault::ShortRead) && count > 1 {
            // A short read returns at least one byte, because 0 would mean the end of the file.
            count = 1 + state.random.index(count - 1);
        }
        buf[..count].copy_from_slice(&available[..count]);
        if fault == Some(Fault::FlipBit) {
            flip_bit(&mut buf[..count], &mut state.random);
        }
        let content = &mut state.tree.file_mut(self.id)?.content;
        content.cache(start, start.saturating_add(count));
        Ok(count)
    }

    /// Reads like `read_at` if all bytes are in the simulated page cache. Any other outcome is `WouldBlock`.
    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let start = memory_position(offset)?;
        let end = start.saturating_add(buf.len());
        // `SimDisk::hang` holds the lock, and this call must not wait for a disk that hangs.
        let is_cached = self.state.try_lock().is_some_and(|state| {
            let file = state.tree.file(self.id);
            file.is_ok_and(|file| file.content.is_cached(start, end))
        });
        if is_cached && self.read_at(buf, offset).ok() == Some(buf.len()) {
            return Ok(());
        }
        Err(io::ErrorKind::WouldBlock.into())
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_vectored_at(&[buf], offset)
    }

    fn write_all_vectored_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut state = self.state.lock();
        let fault = state.begin(OperationKind::Write, &self.path)?;
        let bytes = bufs.concat();
        let len = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        // The end of the write must be within the size limit too.
        memory_position(offset.saturating_add(len))?;
        state.write(self.id, &bytes, memory_position(offset)?, fault)
    }

    fn block_bytes(&self) -> u64 {
        self.block_bytes
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        let fault = state.begin(OperationKind::Sync, &self.path)?;
        state.sync(self.id, fault)
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut state = self.state.lock();
        state.begin(OperationKind::Allocate, &self.path)?;
        state.reserve(self.id, memory_position(len)?)
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut state = self.state.lock();
        state.begin(OperationKind::Allocate, &self.path)?;
        let bytes = memory_position(offset)?..memory_position(offset.saturating_add(len))?;
        state.tree.file_mut(self.id)?.content.punch_hole(bytes);
        Ok(())
    }

    /// Returns a copy of the content. Fails if any sector is unreadable, and may simulate a flipped bit.
    fn map(&self) -> io::Result<Mapped> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let fault = state.begin(OperationKind::Map, &self.path)?;
        let content = &state.tree.file(self.id)?.content;
        if content.is_unreadable(0, content.len()) {
            state.record_fault_event(FaultEvent::Unreadable);
            return Err(io_error());
        }
        let mut bytes = content.bytes().to_vec();
        if fault == Some(Fault::FlipBit) {
            flip_bit(&mut bytes, &mut state.random);
        }
        Ok(Mapped::from_bytes(bytes))
    }

    fn try_lock(&self) -> io::Result<bool> {
        let mut state = self.state.lock();
        state.begin(OperationKind::Lock, &self.path)?;
        let file = state.tree.file_mut(self.id)?;
        let holder = *file.locked_by.get_or_insert(self.handle);
        Ok(holder == self.handle)
    }
}

impl Drop for SimFile {
    /// Closes the handle, and releases the file's lock if this handle holds it.
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if let Ok(file) = state.tree.file_mut(self.id) {
            file.handles = file.handles.saturating_sub(1);
            if file.locked_by == Some(self.handle) {
                file.locked_by = None;
            }
        }
    }
}

/// Converts a file offset to `usize`. Fails above `FILE_BYTES_MAX`.
fn memory_position(position: u64) -> io::Result<usize> {
    if position > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    usize::try_from(position).map_err(|_| io::ErrorKind::FileTooLarge.into())
}
