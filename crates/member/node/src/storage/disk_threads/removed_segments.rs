//! Frees the space of removed log segments in steps. A disk that is told of 64 MiB of free blocks at once delays the next sync.
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_disk::File;
use quorate_disk::removed_file::{STEP_PAUSE, may_shorten, shorten};

/// Most files that wait. Further ones are freed at once.
pub(crate) const FILES_MAX: usize = 8;

/// Open files without a name.
#[derive(Default)]
pub(super) struct RemovedSegments {
    files: VecDeque<Box<dyn File>>,
    stepped: Option<Instant>,
}

impl RemovedSegments {
    /// Adds files, except for those that still have a name or a reader, such as a backup job.
    pub(super) fn add(&mut self, files: Vec<Box<dyn File>>) {
        let unused = files.into_iter().filter(|file| may_shorten(&**file));
        self.files.extend(unused);
        self.files.truncate(FILES_MAX);
    }

    /// Returns the time until the next step, if there is one.
    pub(super) fn pause(&self) -> Option<Duration> {
        let since = self.stepped.map_or(STEP_PAUSE, |at| at.elapsed());
        self.files.front().map(|_| STEP_PAUSE.saturating_sub(since))
    }

    /// Cuts off a part of the oldest file. Closes it if little is left, or that fails.
    pub(super) fn step_when_due(&mut self) {
        if self.pause() == Some(Duration::ZERO) {
            self.files.pop_front_if(|file| !shorten(&**file));
            self.stepped = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_disk::removed_file::STEP_BYTES;
    use quorate_disk::{Disk as _, OpenMode, RealDisk};

    use super::*;

    #[test]
    fn file_shrinks_only_if_nobody_else_can_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let [alone, linked, read] = ["alone", "linked", "read"].map(|name| dir.path().join(name));
        let files = [&alone, &linked, &read]
            .map(|path| RealDisk.open(path, OpenMode::CreateOrOpen).unwrap());
        files
            .iter()
            .for_each(|file| file.set_len(3 * STEP_BYTES).unwrap());
        std::fs::hard_link(&linked, dir.path().join("backup")).unwrap();
        let _reader = std::fs::File::open(&read).unwrap();
        [alone, linked, read]
            .iter()
            .for_each(|path| std::fs::remove_file(path).unwrap());
        let mut removed = RemovedSegments::default();
        removed.add(files.into());
        removed.step_when_due();
        assert!(
            removed
                .files
                .iter()
                .map(|file| file.len().unwrap())
                .eq([2 * STEP_BYTES])
        );
    }
}
