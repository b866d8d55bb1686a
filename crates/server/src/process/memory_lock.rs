//! Keeps the member's memory and its database file in RAM, for `--memory-mlock`.
//!
//! Source: etcd v3.7.1 server/storage/backend/backend.go `Mlock`. Differs from etcd: it locks only its mapping of the
//! database file. Here the newest rows, the caches and the key index are on the heap, so the whole process is locked too.
#![expect(
    unsafe_code,
    reason = "locking and mapping memory are calls of the C library"
)]
use std::ffi::{c_int, c_void};
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, ptr, thread};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Time between two checks whether the database file has grown or was replaced.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of the file in one mapping. Other threads may wait for new memory while one mapping is being locked.
const MAPPING_BYTES: usize = 16 << 20;

/// Locks each page of the process from its first use on. First raises the limit of locked memory to its maximum. Linux before 4.4
/// cannot lock pages on use, so it only logs a warning there.
///
/// # Errors
/// Returns an error if the locked memory of the process is limited. Reserved addresses count against the limit, so any
/// limit would later make an allocation fail, which ends the process.
pub(crate) fn lock_process() -> Result<(), String> {
    let maximum = getrlimit(Resource::Memlock).maximum;
    // If raising the limit fails, the check below uses the old limit.
    let _ = setrlimit(
        Resource::Memlock,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
    let limit = getrlimit(Resource::Memlock).current;
    let flags = libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT;
    // SAFETY: the call takes only flags, and does not change the contents of any memory.
    let mut result = check(unsafe { libc::mlockall(flags) });
    if matches!(&result, Err(error) if error.raw_os_error() == Some(libc::EINVAL)) {
        tracing::warn!(
            "--memory-mlock locks only the database file, because locking the process needs Linux 4.4"
        );
        return Ok(());
    }
    if result.is_ok()
        && let Some(limit_bytes) = limit
    {
        result = check_limit_is_ignored(limit_bytes);
    }
    let Err(error) = result else {
        return Ok(());
    };
    // SAFETY: as above.
    unsafe { libc::munlockall() };
    Err(match limit {
        None => format!("--memory-mlock: cannot lock memory: {error}"),
        Some(bytes) => format!(
            "--memory-mlock: cannot lock memory: RLIMIT_MEMLOCK is {bytes} bytes and must be unlimited; raise it \
             (LimitMEMLOCK=infinity under systemd, `ulimit -l unlimited` in a shell)"
        ),
    })
}

/// Checks that the process may lock more than `limit_bytes`, by reserving more addresses than that. This succeeds only
/// with `CAP_IPC_LOCK`.
fn check_limit_is_ignored(limit_bytes: u64) -> io::Result<()> {
    let len = usize::try_from(limit_bytes)
        .unwrap_or(usize::MAX)
        .saturating_add(1);
    match Mapping::new(
        len,
        libc::PROT_NONE,
        libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
        -1,
        0,
    ) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(error),
        // Another error means that the limit is larger than the address space.
        _ => Ok(()),
    }
}

/// Starts a thread that keeps the database file in RAM, also after it has grown or was replaced.
///
/// # Errors
/// Returns an error if the system cannot start the thread.
pub(crate) fn lock_database(path: PathBuf) -> io::Result<()> {
    thread::Builder::new().name("mlock".to_owned()).spawn(move || {
        let mut locked = LockedFile::default();
        let mut has_failed = false;
        loop {
            let result = locked.update(&path);
            if !has_failed && let Err(error) = &result {
                tracing::warn!(path = %path.display(), error = %error, "failed to lock the database file in memory");
            }
            has_failed = result.is_err();
            thread::sleep(CHECK_INTERVAL);
        }
    })?;
    Ok(())
}

/// Locked mappings of a file. Reads of the file then find all its pages in the kernel's cache.
#[derive(Default)]
struct LockedFile {
    inode: u64,
    /// Length of the file when all of it was locked; `None` after a failure.
    len: Option<u64>,
    mappings: Vec<Mapping>,
}

impl LockedFile {
    /// Maps and locks the whole file at `path` in RAM, unless it is the same file with the same length as last time.
    /// The mappings of a file that has only changed its length are reused.
    fn update(&mut self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        if (self.inode, self.len) == (metadata.ino(), Some(metadata.len())) {
            return Ok(());
        }
        let len = usize::try_from(metadata.len()).map_err(io::Error::other)?;
        let is_same_file = self.inode == metadata.ino();
        let kept_mappings = if is_same_file {
            len.div_ceil(MAPPING_BYTES)
        } else {
            0
        };
        self.mappings.truncate(kept_mappings);
        self.inode = metadata.ino();
        self.len = None;
        for (index, offset) in (0..len).step_by(MAPPING_BYTES).enumerate() {
            if index == self.mappings.len() {
                let fd = file.as_raw_fd();
                self.mappings.push(Mapping::new(
                    MAPPING_BYTES,
                    libc::PROT_READ,
                    libc::MAP_SHARED,
                    fd,
                    offset,
                )?);
            }
            match self.mappings[index].lock(len - offset) {
                // The file has shrunk meanwhile. The next check has its new length.
                Err(_) if file.metadata()?.len() < metadata.len() => return Ok(()),
                result => result?,
            }
        }
        self.len = Some(metadata.len());
        Ok(())
    }
}

/// Range of addresses that this program never reads or writes. So a file behind it may change or shrink.
struct Mapping {
    start: *mut c_void,
    len: usize,
}

impl Mapping {
    /// Creates a mapping at an address that the kernel chooses. The parameters are those of `mmap`.
    fn new(
        len: usize,
        protection: c_int,
        flags: c_int,
        fd: c_int,
        offset: usize,
    ) -> io::Result<Self> {
        let offset = offset.try_into().map_err(io::Error::other)?;
        // SAFETY: the kernel chooses unused addresses, so no existing memory changes.
        let start = unsafe { libc::mmap(ptr::null_mut(), len, protection, flags, fd, offset) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { start, len })
    }

    /// Loads and locks the first `len` bytes, or all if they are fewer.
    fn lock(&self, len: usize) -> io::Result<()> {
        // SAFETY: the range is inside this mapping. A page beyond the end of the file is an error, not a signal.
        check(unsafe { libc::mlock(self.start, len.min(self.len)) })
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the range is this mapping, and nothing refers to it.
        unsafe { libc::munmap(self.start, self.len) };
    }
}

/// Converts the return value of a C function to a result: anything but 0 is the error in `errno`.
fn check(result: c_int) -> io::Result<()> {
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns the locked kibibytes of all mappings of files whose path contains `path`.
    fn locked_kib(path: &Path) -> u64 {
        let mut is_of_file = false;
        let mut sum = 0;
        for line in fs::read_to_string("/proc/self/smaps").unwrap().lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words[0] {
                "Locked:" if is_of_file => sum += words[1].parse::<u64>().unwrap(),
                range if !range.ends_with(':') => {
                    is_of_file = line.contains(path.to_str().unwrap())
                }
                _ => {}
            }
        }
        sum
    }

    /// The sizes are within the smallest usual limit of locked memory, 64 KiB.
    #[test]
    fn file_stays_locked_when_it_grows_shrinks_or_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let mut locked = LockedFile::default();
        let mut expect = |file: &File, kib: u64| {
            file.set_len(kib << 10).unwrap();
            locked.update(&path).unwrap();
            assert_eq!(locked_kib(&path), kib);
        };
        let file = File::create(&path).unwrap();
        for kib in [0, 16, 48, 32] {
            expect(&file, kib);
        }
        fs::remove_file(&path).unwrap();
        expect(&File::create(&path).unwrap(), 32);
    }
}
