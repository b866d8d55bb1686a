//! The threads of this process.
use std::collections::BTreeSet;
use std::{fs, io};

use crate::profile::{Kind, Profile, Stack};

const THREADS_DIR: &str = "/proc/self/task";

/// Returns the number of threads for each name, without their stacks.
///
/// # Errors
///
/// Returns an error if `/proc` cannot be read.
pub fn thread_profile() -> io::Result<Profile> {
    let mut profile = Profile::new(Kind::Threads);
    for name in thread_ids()?.into_iter().filter_map(thread_name) {
        let thread = Some(name);
        let addresses = Vec::new();
        profile.add(Stack { thread, addresses }, &[1]);
    }
    Ok(profile)
}

pub(crate) fn thread_ids() -> io::Result<BTreeSet<i32>> {
    let entries = fs::read_dir(THREADS_DIR).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot read {THREADS_DIR}: {error}"))
    })?;
    let id = |entry: io::Result<fs::DirEntry>| entry.ok()?.file_name().to_str()?.parse().ok();
    Ok(entries.filter_map(id).collect())
}

/// Returns the name of a thread; `None` if it has ended.
pub(crate) fn thread_name(id: i32) -> Option<String> {
    let name = fs::read(format!("{THREADS_DIR}/{id}/comm")).ok()?;
    Some(String::from_utf8_lossy(name.trim_ascii_end()).into_owned())
}
