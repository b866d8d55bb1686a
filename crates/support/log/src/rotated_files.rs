//! Rotated log files: their names, their removal and their compression.
//!
//! Source: lumberjack v2 `backupName`, `millRunOnce`, `compressLogFile`.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_disk::{Disk, RealDisk};
use quorate_go_std::time::push_rfc3339_micros;

use crate::Rotation;
use crate::local_time::to_local_micros;

pub(crate) const MICROS_PER_DAY: u64 = 86_400_000_000;
/// Length of the time in a file name: `2026-01-02T15-04-05.123`.
const TIME_BYTES: usize = 23;
const COMPRESSED_SUFFIX: &str = ".gz";

/// The rotated files of a log file.
#[derive(Clone)]
pub(crate) struct Backups {
    /// Path of the current log file.
    pub(crate) path: PathBuf,
    pub(crate) rotation: Rotation,
    pub(crate) uses_local_time: bool,
    pub(crate) now_micros: fn() -> u64,
}

impl Backups {
    /// Returns the path for a file that is rotated now.
    pub(crate) fn next_path(&self) -> PathBuf {
        let (before, after) = self.prefix_and_suffix();
        let time = self.time_text((self.now_micros)());
        self.directory().join(format!("{before}{time}{after}"))
    }

    /// Removes the rotated files that exceed the limits of number or age. For either, 0 means unlimited.
    pub(crate) fn prune(&self) -> io::Result<()> {
        let count_max = match self.rotation.max_backups {
            0 => usize::MAX,
            count => count,
        };
        // The texts of times sort like the times, and the empty text sorts before all of them.
        let oldest_kept_time = match self.rotation.max_age_days.saturating_mul(MICROS_PER_DAY) {
            0 => String::new(),
            age => self.time_text((self.now_micros)().saturating_sub(age)),
        };
        for (newer_count, (time, paths)) in self.list()?.iter().rev().enumerate() {
            if newer_count >= count_max || *time < oldest_kept_time {
                for path in paths {
                    RealDisk.remove_file(path)?;
                }
            }
        }
        Ok(())
    }

    /// Starts a thread that prunes and compresses the rotated files: once now, and again after each message to the
    /// returned sender.
    ///
    /// Compressing a file takes seconds, during which the log's own thread would drop lines.
    pub(crate) fn start_compressor(self) -> io::Result<SyncSender<()>> {
        let (sender, rotations) = sync_channel(1);
        thread::Builder::new()
            .name("log-gzip".to_owned())
            .spawn(move || {
                self.prune_and_compress();
                for () in rotations {
                    self.prune_and_compress();
                }
            })?;
        Ok(sender)
    }

    /// Prunes the rotated files, and compresses the others even if that has failed. Logs the first error.
    fn prune_and_compress(&self) {
        let pruned = self.prune();
        let compressed = self.compress_all();
        if let Err(error) = pruned.and(compressed) {
            tracing::warn!(error = %error, "failed to compress or remove rotated log files");
        }
    }

    /// Compresses each rotated file that is not compressed yet. Tries all, and returns the first error.
    fn compress_all(&self) -> io::Result<()> {
        let (_, suffix) = self.prefix_and_suffix();
        let mut result = Ok(());
        for (time, paths) in self.list()? {
            let uncompressed_end = format!("{time}{suffix}");
            for path in paths {
                if path.to_string_lossy().ends_with(&uncompressed_end) {
                    let compressed = compress(&path);
                    result = result.and(compressed);
                }
            }
        }
        result
    }

    /// Returns the rotated files by the time in their names. A time has two files if their compression was interrupted.
    fn list(&self) -> io::Result<BTreeMap<String, Vec<PathBuf>>> {
        let mut files: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
        let directory = self.directory();
        for name in RealDisk.read_dir(&directory)? {
            if let Some(time) = name.to_str().and_then(|name| self.time_of(name)) {
                files.entry(time).or_default().push(directory.join(name));
            }
        }
        Ok(files)
    }

    fn directory(&self) -> PathBuf {
        let parent = self
            .path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        parent.unwrap_or(Path::new(".")).to_owned()
    }

    /// Returns the parts before and after the time in the names of rotated files.
    fn prefix_and_suffix(&self) -> (String, String) {
        let text = |part: Option<&OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let extension = match text(self.path.extension()) {
            extension if extension.is_empty() => extension,
            extension => format!(".{extension}"),
        };
        (format!("{}-", text(self.path.file_stem())), extension)
    }

    /// Returns the time in the name of a rotated file; `None` for any other file.
    fn time_of(&self, name: &str) -> Option<String> {
        let (prefix, suffix) = self.prefix_and_suffix();
        let (time, after_time) = name.strip_prefix(&prefix)?.split_at_checked(TIME_BYTES)?;
        let is_time = time
            .bytes()
            .zip(*b"0000-00-00T00-00-00.000")
            .all(|(byte, pattern)| match pattern {
                b'0' => byte.is_ascii_digit(),
                separator => byte == separator,
            });
        let has_suffix = matches!(
            after_time.strip_prefix(&suffix),
            Some("" | COMPRESSED_SUFFIX)
        );
        (is_time && has_suffix).then(|| time.to_owned())
    }

    /// Formats a time for file names, which then sort by time.
    fn time_text(&self, unix_micros: u64) -> String {
        let micros = match self.uses_local_time {
            true => to_local_micros(unix_micros),
            false => unix_micros,
        };
        let mut text = String::new();
        push_rfc3339_micros(&mut text, micros);
        text.truncate(TIME_BYTES);
        text.replace(':', "-")
    }
}

/// Replaces a file by a compressed one with the same owner and mode. The file stays until the other one is on disk.
fn compress(path: &Path) -> io::Result<()> {
    let mut source = File::open(path)?;
    let metadata = source.metadata()?;
    let mut target_path = path.as_os_str().to_owned();
    target_path.push(COMPRESSED_SUFFIX);
    let mut options = OpenOptions::new();
    options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(metadata.mode());
    let target = options.open(&target_path)?;
    // Errors are ignored, because only root can change the owner of a file.
    let _ = fchown(&target, Some(metadata.uid()), Some(metadata.gid()));
    let _ = target.set_permissions(metadata.permissions());
    let mut gzip = GzEncoder::new(target, Compression::default());
    if let Err(error) = io::copy(&mut source, &mut gzip).and_then(|_| gzip.finish()?.sync_all()) {
        let _ = RealDisk.remove_file(Path::new(&target_path));
        return Err(error);
    }
    RealDisk.remove_file(path)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::Command;

    use super::*;

    fn backups(path: PathBuf) -> Backups {
        Backups {
            path,
            rotation: Rotation {
                max_bytes: 1,
                max_backups: 2,
                max_age_days: 0,
            },
            uses_local_time: false,
            now_micros: || 1_767_366_245_123_456,
        }
    }

    /// The C library reads the zone once, so the test starts itself again with one.
    #[test]
    fn names_have_time_in_utc_or_local_zone() {
        const ZONE: &str = "XYZ+11:30";
        let mut backups = backups("a/etcd.log".into());
        assert_eq!(
            backups.next_path(),
            Path::new("a/etcd-2026-01-02T15-04-05.123.log")
        );
        if std::env::var("TZ").is_ok_and(|zone| zone == ZONE) {
            backups.uses_local_time = true;
            return assert_eq!(
                backups.next_path(),
                Path::new("a/etcd-2026-01-02T03-34-05.123.log")
            );
        }
        let output = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "rotated_files::tests::names_have_time_in_utc_or_local_zone",
            ])
            .env("TZ", ZONE)
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("1 passed"), "{text}");
    }

    #[test]
    fn interrupted_compression_counts_once_and_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let path = |day: u8, suffix: &str| {
            dir.path()
                .join(format!("etcd-2026-01-0{day}T00-00-00.000.log{suffix}"))
        };
        for file in [
            path(1, ".gz"),
            path(2, ".gz"),
            path(3, ""),
            path(3, ".gz"),
            path(4, ".other"),
        ] {
            File::create(file).unwrap().write_all(b"lines").unwrap();
        }
        std::fs::set_permissions(path(3, ""), std::fs::Permissions::from_mode(0o600)).unwrap();
        let backups = backups(dir.path().join("etcd.log"));
        backups.prune().and(backups.compress_all()).unwrap();
        let left: Vec<PathBuf> = backups.list().unwrap().into_values().flatten().collect();
        assert_eq!(left, [path(2, ".gz"), path(3, ".gz")]);
        assert!(path(4, ".other").exists());
        let file = File::open(path(3, ".gz")).unwrap();
        let mut text = String::new();
        assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
        flate2::read::GzDecoder::new(file)
            .read_to_string(&mut text)
            .unwrap();
        assert_eq!(text, "lines");
    }
}
