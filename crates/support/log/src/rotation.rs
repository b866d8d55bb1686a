//! Rotates a log file: renames it when it has reached its largest size, and starts a new one.
//!
//! Source: the behaviour of lumberjack v2, which etcd v3.7.1 uses for `--enable-log-rotation`. The name of a rotated
//! file contains the time: `etcd.log` becomes `etcd-2026-01-02T15-04-05.123.log`. Only the owner can read a new file,
//! unless the previous file was readable for others.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;
use std::sync::mpsc::SyncSender;

use quorate_disk::{Disk, RealDisk};

use crate::logger::unix_micros;
use crate::options::OutputOptions;
use crate::rotated_files::Backups;

/// Mode of a new file, and mode of new directories above it.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o755;

/// Rules for the rotation of a file, and for keeping rotated files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rotation {
    /// Largest size of a file.
    pub max_bytes: u64,
    /// Number of rotated files that are kept; 0 means all.
    pub max_backups: usize,
    /// Days for which rotated files are kept; 0 means forever.
    pub max_age_days: u64,
}

/// The current log file.
pub struct RotatingFile {
    backups: Backups,
    /// Wakes the thread that compresses rotated files; `None` if they are not compressed.
    compressor: Option<SyncSender<()>>,
    file: File,
    len: u64,
    /// True if the file can be rotated. A pipe or a terminal cannot.
    is_regular_file: bool,
    follows_path: bool,
}

impl RotatingFile {
    /// Opens the file for appending. Creates the file and the directories above it if they are missing.
    ///
    /// # Errors
    /// Those of the system.
    pub fn open(path: &Path, rotation: &Rotation, options: &OutputOptions) -> io::Result<Self> {
        let mut file = Self::with_clock(path, rotation, unix_micros)?;
        file.backups.uses_local_time = options.uses_local_time;
        if options.compresses_backups && file.is_regular_file {
            file.compressor = Some(file.backups.clone().start_compressor()?);
        }
        Ok(file)
    }

    /// Makes each write open the path anew if another program has renamed or removed the file.
    #[must_use]
    pub fn following_path(self) -> Self {
        Self {
            follows_path: self.is_regular_file,
            ..self
        }
    }

    /// Opens the path again if it no longer leads to the open file.
    fn reopen_if_moved(&mut self) -> io::Result<()> {
        let open = self.file.metadata()?;
        let at_path = self.backups.path.metadata();
        let is_same_file =
            at_path.is_ok_and(|at_path| at_path.dev() == open.dev() && at_path.ino() == open.ino());
        if !is_same_file {
            self.file = open_for_append(&self.backups.path)?;
            self.len = self.file.metadata()?.len();
        }
        Ok(())
    }

    /// Opens the file for appending, without compression of rotated files. `now_micros` is the clock for their names
    /// and ages.
    fn with_clock(path: &Path, rotation: &Rotation, now_micros: fn() -> u64) -> io::Result<Self> {
        let file = open_for_append(path)?;
        let metadata = file.metadata()?;
        Ok(Self {
            backups: Backups {
                path: path.to_owned(),
                rotation: rotation.clone(),
                uses_local_time: false,
                now_micros,
            },
            compressor: None,
            len: metadata.len(),
            is_regular_file: metadata.is_file(),
            follows_path: false,
            file,
        })
    }

    /// Renames the file and starts a new one with the same owner and mode. Then removes old rotated files, or wakes the
    /// thread that removes and compresses them.
    fn rotate(&mut self) -> io::Result<()> {
        match RealDisk.rename(&self.backups.path, &self.backups.next_path()) {
            // Another program has removed or renamed the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        let file = open_for_append(&self.backups.path)?;
        let old_metadata = self.file.metadata()?;
        // Only root can change the owner of a file. A new file with another owner is better than none.
        let _ = fchown(&file, Some(old_metadata.uid()), Some(old_metadata.gid()));
        let _ = file.set_permissions(old_metadata.permissions());
        self.file = file;
        self.len = 0;
        if let Some(compressor) = &self.compressor {
            // If the channel is full, the compressor runs again anyway, and finds this file too.
            let _ = compressor.try_send(());
        } else {
            // An error is ignored: logging must continue even if old files cannot be removed.
            let _ = self.backups.prune();
        }
        Ok(())
    }
}

impl Write for RotatingFile {
    /// Appends bytes. Rotates the file first if they would exceed its size limit, unless it is still empty.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.follows_path {
            self.reopen_if_moved()?;
        }
        let is_full =
            self.len > 0 && self.len + bytes.len() as u64 > self.backups.rotation.max_bytes;
        if is_full && self.is_regular_file {
            // If rotation fails, the file grows beyond its limit, so that no lines are lost.
            let _ = self.rotate();
        }
        let written = self.file.write(bytes)?;
        self.len += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Opens a file for appending. Creates the file and the directories above it if they are missing.
fn open_for_append(path: &Path) -> io::Result<File> {
    let open = || {
        let mut options = OpenOptions::new();
        options.append(true).create(true).mode(FILE_MODE).open(path)
    };
    match (open(), path.parent()) {
        (Err(error), Some(directory)) if error.kind() == io::ErrorKind::NotFound => {
            DirBuilder::new()
                .recursive(true)
                .mode(DIRECTORY_MODE)
                .create(directory)?;
            open()
        }
        (opened, _) => opened,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Read as _;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::rotated_files::MICROS_PER_DAY;

    /// Returns a time that is a day later at each call.
    fn next_day() -> u64 {
        static DAY: AtomicU64 = AtomicU64::new(20_000);
        DAY.fetch_add(1, Ordering::Relaxed) * MICROS_PER_DAY
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn full_log_file_is_rotated_and_oldest_backups_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        File::create(dir.path().join("etcd-other.log")).unwrap();
        open_for_append(&path)
            .unwrap()
            .write_all(b"old line\n")
            .unwrap();
        let rotation = Rotation {
            max_bytes: 20,
            max_backups: 2,
            max_age_days: 0,
        };
        let mut file = RotatingFile::with_clock(&path, &rotation, next_day).unwrap();
        file.write_all(b"line 1\n").unwrap();
        assert_eq!(names(dir.path()).len(), 2, "there is room");
        for line in 2..6 {
            file.write_all(format!("a longer line {line}\n").as_bytes())
                .unwrap();
        }
        file.flush().unwrap();
        let names = names(dir.path());
        assert_eq!(names.len(), 4, "{names:?}");
        assert!(names.contains(&"etcd-other.log".to_owned()));
        assert_eq!(fs::read_to_string(&path).unwrap(), "a longer line 5\n");
        let newest = names
            .iter()
            .filter(|n| n.starts_with("etcd-2"))
            .max()
            .unwrap();
        let text = fs::read_to_string(dir.path().join(newest)).unwrap();
        assert_eq!(text, "a longer line 4\n");
    }

    #[test]
    fn missing_directories_are_created_and_rotation_keeps_file_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/dir/etcd.log");
        let rotation = Rotation {
            max_bytes: 4,
            max_backups: 0,
            max_age_days: 0,
        };
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        let mut file = RotatingFile::with_clock(&path, &rotation, next_day).unwrap();
        file.write_all(b"line 1\n").unwrap();
        assert_eq!(mode(&path), 0o600);
        file.write_all(b"line 2\n").unwrap();
        assert_eq!(mode(&path), 0o600);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        file.write_all(b"line 3\n").unwrap();
        assert_eq!(mode(&path), 0o640);
        let directory = path.parent().unwrap();
        assert_eq!(names(directory).len(), 3);
        for name in names(directory) {
            assert_eq!(mode(&directory.join(name)) & 0o007, 0);
        }
    }

    #[test]
    fn log_file_is_created_again_after_its_directory_was_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("logs/etcd.log");
        let rotation = Rotation {
            max_bytes: 4,
            max_backups: 0,
            max_age_days: 0,
        };
        let mut file = RotatingFile::with_clock(&path, &rotation, next_day).unwrap();
        file.write_all(b"line 1\n").unwrap();
        fs::remove_dir_all(dir.path().join("logs")).unwrap();
        file.write_all(b"line 2\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "line 2\n");
    }

    #[test]
    fn pipe_is_never_rotated() {
        let (mut reader, writer) = io::pipe().unwrap();
        let path = PathBuf::from(format!("/dev/fd/{}", writer.as_raw_fd()));
        let rotation = Rotation {
            max_bytes: 4,
            max_backups: 0,
            max_age_days: 0,
        };
        let mut file = RotatingFile::with_clock(&path, &rotation, next_day).unwrap();
        drop(writer);
        file.write_all(b"line 1\n").unwrap();
        file.write_all(b"line 2\n").unwrap();
        drop(file);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "line 1\nline 2\n");
    }

    #[test]
    fn expired_backups_are_removed_and_oversized_lines_are_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let rotation = Rotation {
            max_bytes: 4,
            max_backups: 0,
            max_age_days: 3,
        };
        let mut file = RotatingFile::with_clock(&path, &rotation, next_day).unwrap();
        for _ in 0..10 {
            file.write_all(b"a long line\n").unwrap();
        }
        let names = names(dir.path());
        assert!((2..6).contains(&names.len()), "{names:?}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "a long line\n");
    }

    #[test]
    fn rotated_file_is_compressed_in_background() {
        let dir = tempfile::tempdir().unwrap();
        let rotation = Rotation {
            max_bytes: 4,
            max_backups: 0,
            max_age_days: 0,
        };
        let options = OutputOptions {
            compresses_backups: true,
            ..OutputOptions::default()
        };
        let mut file = RotatingFile::open(&dir.path().join("log"), &rotation, &options).unwrap();
        file.write_all(b"line 1\n").unwrap();
        file.write_all(b"line 2\n").unwrap();
        // The channel holds one message, so the thread has handled the rotation when it has taken two more.
        for _ in 0..3 {
            file.compressor.as_ref().unwrap().send(()).unwrap();
        }
        let names = names(dir.path());
        assert!(names.len() == 2 && names[1].ends_with(".gz"), "{names:?}");
    }
}
