//! Reads of a file whose lock is mandatory.
//!
//! On SMB, only the handle that has locked a file can read it, even within one process. So a refused read is repeated through that
//! handle. The locks stay on the files where etcd and earlier releases look for them. Source: flock(2), "CIFS details".

use crate::direct::is_rejected;
use crate::system;
use parking_lot::Mutex;
use rustix::fs::fstat;
use std::fs::File;
use std::io;
use std::sync::{Arc, Weak};

/// The open handles that have asked for a lock. It is global because the locks exclude all other handles of the process, whichever
/// disk has opened them. Never locked during a system call.
static LOCKING_HANDLES: Mutex<Vec<Weak<File>>> = Mutex::new(Vec::new());

/// Records a handle that is about to lock its file.
pub(crate) fn register(handle: &Arc<File>) {
    let handle = Arc::downgrade(handle);
    let mut handles = LOCKING_HANDLES.lock();
    handles.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&handle));
    handles.push(handle);
}

/// Runs `read` on `handle`. If that is refused, runs it on the handle with which this process has locked the file.
pub(crate) fn read_despite_lock<T>(
    handle: &File,
    mut read: impl FnMut(&File) -> io::Result<T>,
) -> io::Result<T> {
    let result = read(handle);
    if !is_refused(&result) {
        return result;
    }
    for holder in locking_handles_of(handle)? {
        let mut result = read(&holder);
        // The holder may use direct I/O, which SMB accepts as a flag and then rejects.
        if result.as_ref().is_err_and(is_rejected) {
            system::set_direct_io(&holder, false)?;
            result = read(&holder);
        }
        if !is_refused(&result) {
            return result;
        }
    }
    // The lock may have been released meanwhile.
    read(handle).map_err(crate::error_hints::explain_read)
}

/// Returns the handles that may hold the lock of the file that `handle` has open.
fn locking_handles_of(handle: &File) -> io::Result<Vec<Arc<File>>> {
    let wanted = fstat(handle)?;
    let is_same_file = |other: &Arc<File>| {
        let stat = fstat(&**other);
        stat.is_ok_and(|stat| (stat.st_dev, stat.st_ino) == (wanted.st_dev, wanted.st_ino))
    };
    let handles = LOCKING_HANDLES.lock().clone();
    let open_handles = handles.iter().filter_map(Weak::upgrade);
    Ok(open_handles.filter(is_same_file).collect())
}

fn is_refused<T>(result: &io::Result<T>) -> bool {
    matches!(result, Err(error) if error.kind() == io::ErrorKind::PermissionDenied)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsRawFd as _;

    #[test]
    fn refused_read_is_repeated_only_through_a_handle_of_the_same_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let reader = file.reopen().unwrap();
        let read = || {
            read_despite_lock(&reader, |handle| match handle.as_raw_fd() {
                number if number == reader.as_raw_fd() => Err(rustix::io::Errno::ACCESS.into()),
                number => Ok(number),
            })
        };
        let other_file = Arc::new(tempfile::tempfile().unwrap());
        register(&other_file);
        let error = read().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
        assert!(error.to_string().contains("lock"), "{error}");

        let holder = Arc::new(file.reopen().unwrap());
        register(&holder);
        assert_eq!(read().unwrap(), holder.as_raw_fd());
        drop(holder);
        read().unwrap_err();
    }
}
