//! Values that are read again when their files change.
use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use crate::error::Error;
use crate::files::Files;
use crate::validity::since_epoch;

/// Time after a change in which another change may leave the same metadata, since file systems round times.
const TIME_RESOLUTION: Duration = Duration::from_secs(2);

type Parse<T> = Box<dyn Fn(&Files) -> Result<T, Error> + Send + Sync>;

/// A value that is parsed from files, and again when they change. If the changed files cannot be used, for example because one is
/// only half written, the previous value stays and a warning is logged.
pub struct Watched<T> {
    paths: Vec<PathBuf>,
    parse: Parse<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    /// Metadata from before the last read; `None` if it could hide a later change.
    metadata: Option<Vec<Option<Metadata>>>,
    /// Result of the last read, which may be newer than `value`.
    contents: Result<Files, Error>,
}

/// Metadata of a file that changes when it is written or replaced. Symbolic links are followed, so that swapping one counts too.
#[derive(PartialEq, Eq)]
struct Metadata {
    device: u64,
    inode: u64,
    len: u64,
    changed: (i64, i64),
}

impl<T> Watched<T> {
    /// Reads and parses the files.
    ///
    /// # Errors
    ///
    /// If a file cannot be read, or if `parse` fails.
    pub fn new(
        paths: Vec<PathBuf>,
        parse: impl Fn(&Files) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let files = Files::read(&paths)?;
        let state = State {
            value: Arc::new(parse(&files)?),
            metadata: None,
            contents: Ok(files),
        };
        Ok(Self {
            paths,
            parse: Box::new(parse),
            state: Mutex::new(state),
        })
    }

    /// Returns the value of the files as they are now. It is the same allocation until they change. Unchanged files cost one
    /// system call each.
    pub fn current(&self) -> Arc<T> {
        let metadata: Vec<_> = self.paths.iter().map(read_metadata).collect();
        let mut state = self.state.lock();
        if state.metadata.as_ref() != Some(&metadata) {
            // Timestamps are coarse, so a file that has just changed could change again without new metadata. Its
            // metadata is therefore not stored, and the next call reads it again.
            let is_settled = !metadata.iter().flatten().any(Metadata::is_recent);
            let contents = Files::read(&self.paths);
            // A read can fail without any change to the file, for example for lack of file descriptors. It is retried
            // too.
            state.metadata = (is_settled && contents.is_ok()).then_some(metadata);
            if contents != state.contents {
                self.reload(&mut state, contents);
            }
        }
        Arc::clone(&state.value)
    }

    /// Returns the value of the last successful read, without looking at the files.
    pub fn last(&self) -> Arc<T> {
        Arc::clone(&self.state.lock().value)
    }

    /// Parses changed contents and replaces the value. On an error it keeps the previous value and logs a warning.
    fn reload(&self, state: &mut State<T>, contents: Result<Files, Error>) {
        let names: Vec<_> = self
            .paths
            .iter()
            .map(|path| path.to_string_lossy())
            .collect();
        let files = names.join(", ");
        let parsed = match &contents {
            Ok(contents) => (self.parse)(contents),
            Err(error) => Err(error.clone()),
        };
        match parsed {
            Ok(value) => {
                state.value = Arc::new(value);
                tracing::info!(files, "reloaded changed files");
            }
            Err(error) => {
                tracing::warn!(files, error = %error, "failed to reload changed files; keeping their previous contents");
            }
        }
        state.contents = contents;
    }
}

impl<T> fmt::Debug for Watched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watched").field(&self.paths).finish()
    }
}

impl Metadata {
    /// Returns true if the file changed so recently that another change could leave the same timestamp.
    fn is_recent(&self) -> bool {
        let changed = Duration::from_secs(self.changed.0.try_into().unwrap_or(0));
        since_epoch(SystemTime::now()).abs_diff(changed) <= TIME_RESOLUTION
    }
}

/// Returns the metadata of a file, or `None` if it cannot be read.
fn read_metadata(path: &PathBuf) -> Option<Metadata> {
    let metadata = std::fs::metadata(path).ok()?;
    Some(Metadata {
        device: metadata.dev(),
        inode: metadata.ino(),
        len: metadata.len(),
        changed: (metadata.ctime(), metadata.ctime_nsec()),
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn value_follows_writes_and_swapped_links_and_survives_bad_contents() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("a"), "1").unwrap();
        symlink(path("a"), path("link")).unwrap();
        let link = path("link");
        let watched = Watched::new(vec![link.clone()], move |files| {
            let text = String::from_utf8_lossy(files.bytes(&link));
            text.parse::<u8>().map_err(|_| Error::new("no number"))
        });
        let watched = watched.unwrap();
        assert!(Arc::ptr_eq(&watched.current(), &watched.current()));
        fs::write(path("a"), "2").unwrap();
        assert_eq!((*watched.last(), *watched.current()), (1, 2));
        fs::write(path("a"), "").unwrap();
        assert_eq!(*watched.current(), 2);
        fs::remove_file(path("a")).unwrap();
        assert_eq!(*watched.current(), 2);
        fs::write(path("b"), "3").unwrap();
        symlink(path("b"), path("next")).unwrap();
        fs::rename(path("next"), path("link")).unwrap();
        assert_eq!(*watched.current(), 3);
    }
}
