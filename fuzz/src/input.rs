//! Structure of the inputs that stand for several files or messages.

use std::path::Path;
use std::sync::Arc;

use quorate_disk::{Disk as _, SimDisk};

/// Bytes between two parts of an input.
const SEPARATOR: &[u8] = b"\n~~\n";
/// Largest number of parts. Each may become a file or a page.
const PARTS_MAX: usize = 64;

/// Splits an input into its parts. A part can grow or shrink without an effect on the others.
pub(crate) fn parts(input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    let mut start = 0;
    for end in memchr::memmem::find_iter(input, SEPARATOR).take(PARTS_MAX - 1) {
        parts.push(&input[start..end]);
        start = end + SEPARATOR.len();
    }
    parts.push(&input[start..]);
    parts
}

/// Splits off a field that begins with its length in one byte.
pub(crate) fn short_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*len))
}

/// Returns a simulated disk with these directories.
pub(crate) fn disk_with(dirs: &[&str]) -> Arc<SimDisk> {
    let disk = SimDisk::new(0);
    for dir in dirs {
        let created = disk.create_dir_all(Path::new(dir));
        created.expect("the disk has no faults");
    }
    Arc::new(disk)
}

/// Puts a file on a simulated disk.
pub(crate) fn write(disk: &SimDisk, path: &str, bytes: Vec<u8>) {
    let written = disk.poke(Path::new(path), bytes);
    written.expect("the disk has no faults");
}
