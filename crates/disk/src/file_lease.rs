//! A check whether others have a file open.
#![expect(unsafe_code, reason = "only `fcntl` takes a lease")]

use std::io;
use std::os::fd::AsRawFd as _;

/// Source: Linux `include/uapi/asm-generic/fcntl.h`.
const F_SETSIG: libc::c_int = 10;

/// Returns true if no other handle of this or another process has the file open. Linux grants a write lease only then.
///
/// # Errors
/// The file system has no leases, or the file belongs to another user.
pub(crate) fn is_only_handle(file: &std::fs::File) -> io::Result<bool> {
    let fcntl = |command: libc::c_int, argument: libc::c_int| {
        // SAFETY: the descriptor is open, and these commands take a number and touch no memory.
        match unsafe { libc::fcntl(file.as_raw_fd(), command, argument) } {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(()),
        }
    };
    // Whoever opens the file during the lease causes a signal. The usual one would end the process; this one is ignored.
    fcntl(F_SETSIG, libc::SIGURG)?;
    match fcntl(libc::F_SETLEASE, libc::F_WRLCK) {
        Ok(()) => fcntl(libc::F_SETLEASE, libc::F_UNLCK).map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
        Err(error) => Err(error),
    }
}
