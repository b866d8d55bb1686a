//! A volume with a limited speed: a loop device, and a child of this process's `blkio` cgroup.
//!
//! The kernel limits reads and writes separately, and adds no latency. So a cloud volume with the same limits is slower.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, OnceLock};

use super::cgroup::Cgroup;
use super::disk::run;
use crate::{Failure, Outcome};

const SECTOR_BYTES: u64 = 512;

/// An ext4 file system on its own device. Dropping it removes the device and the cgroup, so end its processes first.
#[derive(Debug)]
pub struct Volume {
    dir: PathBuf,
    /// `MAJOR:MINOR`.
    device: String,
    cgroup: Arc<Cgroup>,
}

/// The work of a device so far.
#[derive(Clone, Copy, Debug)]
pub struct DeviceCounts {
    /// Number of read requests.
    pub reads: u64,
    /// Written bytes, with those of the file system's journal.
    pub written_bytes: u64,
}

impl DeviceCounts {
    /// Reads the counters of the device that stores a file. Source: Linux `Documentation/block/stat.rst`.
    ///
    /// # Errors
    /// The file system has no block device, as with tmpfs or overlayfs.
    pub fn of(path: &Path) -> Outcome<DeviceCounts> {
        let text = fs::read_to_string(format!("/sys/dev/block/{}/stat", device_of(path)?))?;
        match Vec::from_iter(text.split_whitespace().flat_map(str::parse::<u64>))[..] {
            [reads, _, _, _, _, _, sectors, ..] => Ok(DeviceCounts {
                reads,
                written_bytes: sectors * SECTOR_BYTES,
            }),
            _ => Err(Failure::new(format!("unexpected counters {text:?}"))),
        }
    }
}

/// Returns `MAJOR:MINOR` of the device that stores a file.
fn device_of(path: &Path) -> Outcome<String> {
    let device = fs::metadata(path)?.dev();
    let major = rustix::fs::major(device);
    let minor = rustix::fs::minor(device);
    Ok(format!("{major}:{minor}"))
}

impl Volume {
    /// Returns the reason why this process cannot create one, if there is one.
    #[must_use]
    pub fn missing_requirement() -> Option<&'static str> {
        static IS_POSSIBLE: OnceLock<bool> = OnceLock::new();
        let attempt = || -> Outcome {
            let dir = tempfile::tempdir()?;
            let volume = Volume::mount(dir.path(), 16 << 20)?;
            volume.limit(1_000, 100)
        };
        let is_possible = *IS_POSSIBLE.get_or_init(|| attempt().is_ok());
        (!is_possible).then_some(
            "it needs root, loop devices, mkfs.ext4 and the blkio controller of cgroup v1",
        )
    }

    /// Mounts a volume without a speed limit on an empty directory. Its image is a sparse file without a name.
    ///
    /// # Errors
    /// A [requirement](Self::missing_requirement) is missing.
    pub fn mount(dir: &Path, bytes: u64) -> Outcome<Volume> {
        let cgroup = Arc::new(Cgroup::create("blkio")?);
        let image = tempfile::NamedTempFile::new_in(dir.parent().unwrap_or(dir))?;
        File::set_len(image.as_file(), bytes)?;
        let options = [
            "-q",
            "-m0",
            "-b4096",
            "-Elazy_itable_init=0,lazy_journal_init=0",
        ];
        run(Command::new("mkfs.ext4").args(options).arg(image.path()))?;
        run(Command::new("mount")
            .arg("-oloop")
            .arg(image.path())
            .arg(dir))?;
        Ok(Volume {
            dir: dir.to_owned(),
            device: device_of(dir)?,
            cgroup,
        })
    }

    /// Returns the control group whose processes obey the limits.
    #[must_use]
    pub fn cgroup(&self) -> &Arc<Cgroup> {
        &self.cgroup
    }

    /// Sets the requests and the megabytes per second; 0 is no limit.
    ///
    /// # Errors
    /// The kernel has no such limits.
    pub fn limit(&self, iops: u64, mb_per_s: u64) -> Outcome {
        for way in ["read", "write"] {
            for (unit, limit) in [("iops", iops), ("bps", mb_per_s * 1_000_000)] {
                let setting = format!("blkio.throttle.{way}_{unit}_device");
                self.cgroup
                    .set(&setting, &format!("{} {limit}", self.device))?;
            }
        }
        Ok(())
    }

    /// Reads the counters of the device.
    ///
    /// # Errors
    /// They cannot be read.
    pub fn counts(&self) -> Outcome<DeviceCounts> {
        DeviceCounts::of(&self.dir)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // The loop device ends with its mount.
        let _ = run(Command::new("umount").arg("-l").arg(&self.dir));
    }
}
