//! Calls that only Linux has.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;

use rustix::fs::{
    Advice, FallocateFlags, OFlags, SeekFrom, fadvise, fallocate, fcntl_getfl, fcntl_setfl, seek,
};
use rustix::io::{ReadWriteFlags, preadv2};

/// Flag of a handle that only stands for a name, and needs no permission to read.
pub(crate) const HANDLE_ONLY: OFlags = OFlags::PATH;

/// Source: Linux `include/uapi/asm-generic/fcntl.h`.
const F_SETSIG: libc::c_int = 10;

/// Returns true if no other handle of this or another process has the file open. Linux grants a write lease only then.
///
/// # Errors
/// The file system has no leases, or the file belongs to another user.
#[expect(unsafe_code, reason = "only `fcntl` takes a lease")]
pub(crate) fn is_only_handle(file: &File) -> io::Result<bool> {
    let fcntl = |command: libc::c_int, argument: libc::c_int| {
        // SAFETY: the descriptor is open, and these commands take a number and touch no memory.
        match unsafe { libc::fcntl(file.as_raw_fd(), command, argument) } {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(()),
        }
    };
    // If another process opens the file during the lease, the kernel signals this one. The default `SIGIO` would
    // end the process, so `SIGURG` is chosen, which is ignored.
    fcntl(F_SETSIG, libc::SIGURG)?;
    match fcntl(libc::F_SETLEASE, libc::F_WRLCK) {
        Ok(()) => fcntl(libc::F_SETLEASE, libc::F_UNLCK).map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
        Err(error) => Err(error),
    }
}

/// Turns direct I/O on or off.
pub(crate) fn set_direct_io(file: &File, is_on: bool) -> io::Result<()> {
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, is_on);
    Ok(fcntl_setfl(file, flags)?)
}

/// Returns the first position from `from` on that is not in a hole. Fails if there is none.
pub(crate) fn next_data(file: &File, from: u64) -> io::Result<u64> {
    Ok(seek(file, SeekFrom::Data(from))?)
}

/// Begins to read bytes into the page cache.
pub(crate) fn will_need(file: &File, bytes: Range<u64>) -> io::Result<()> {
    let len = std::num::NonZeroU64::new(bytes.end - bytes.start);
    Ok(fadvise(file, bytes.start, len, Advice::WillNeed)?)
}

/// Reads as many bytes as the page cache has from `offset` on. Fails if it has none, and on some file systems, such as overlayfs.
pub(crate) fn read_without_wait(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    // For `preadv2`, an offset of -1 means the handle's current position, so it must not be passed on.
    if offset == u64::MAX {
        return Ok(0);
    }
    let bufs = &mut [io::IoSliceMut::new(buf)];
    Ok(preadv2(file, bufs, offset, ReadWriteFlags::NOWAIT)?)
}

/// Reads all pages of a map. Fails where an access would cause `SIGBUS`.
pub(crate) fn populate(map: &memmap2::Mmap) -> io::Result<()> {
    map.advise(memmap2::Advice::PopulateRead)
}

pub(crate) fn punch_hole(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(fallocate(file, flags, offset, len)?)
}

/// Reserves the blocks for the first `len` bytes, and extends the file to these.
pub(crate) fn reserve(file: &File, len: u64) -> rustix::io::Result<()> {
    fallocate(file, FallocateFlags::empty(), 0, len)
}
