//! Disks that fill up or stall.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use crate::failure::{Failure, Outcome};

/// Source of a helper program that delays the syncs of another program. It is compiled on first use.
const SLOW_DISK_SOURCE: &str = include_str!("slow_disk.c");
/// Number of bytes per write of the file that fills a disk.
const BALLAST_CHUNK: usize = 256 * 1_024;

/// Separate file system that is small enough to be filled. It is in memory, and is unmounted when it is dropped.
#[derive(Debug)]
pub struct SmallDisk {
    dir: PathBuf,
}

impl SmallDisk {
    /// Returns true if this process may mount one.
    pub(super) fn is_supported() -> bool {
        static POSSIBLE: OnceLock<bool> = OnceLock::new();
        *POSSIBLE.get_or_init(|| {
            let Ok(dir) = tempfile::tempdir() else {
                return false;
            };
            SmallDisk::mount(dir.path(), 1).is_ok()
        })
    }

    /// Mounts a file system of `mib` MiB on a directory.
    ///
    /// # Errors
    /// This process may not mount one.
    pub fn mount(dir: &Path, mib: u64) -> Outcome<SmallDisk> {
        let mut mount = Command::new("mount");
        mount
            .args(["-t", "tmpfs", "-o"])
            .arg(format!("size={mib}m"));
        mount.arg("quorate-it").arg(dir);
        run(&mut mount)?;
        Ok(SmallDisk {
            dir: dir.to_path_buf(),
        })
    }

    fn filler_path(&self) -> PathBuf {
        self.dir.join("ballast")
    }

    /// Fills the disk, also the space that was freed since the last call.
    pub(super) fn fill(&self) -> Outcome {
        let mut ballast = File::options()
            .create(true)
            .append(true)
            .open(self.filler_path())?;
        // The last bytes are written in single blocks.
        for len in [BALLAST_CHUNK, 4_096] {
            while ballast.write_all(&vec![1; len]).is_ok() {}
        }
        Ok(())
    }

    /// Fills the disk until `free_bytes` are left.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn fill_up_to(&self, free_bytes: u64) -> Outcome {
        let mut ballast = File::options()
            .create(true)
            .append(true)
            .open(self.filler_path())?;
        let space = rustix::fs::statvfs(&self.dir).map_err(io::Error::from)?;
        let bytes = (space.f_bavail * space.f_frsize).saturating_sub(free_bytes);
        // The member may take some of that space first.
        let _ = io::copy(&mut io::repeat(1).take(bytes), &mut ballast);
        Ok(())
    }

    /// Frees the space again.
    ///
    /// # Errors
    /// It is not filled.
    pub fn free(&self) -> Outcome {
        Ok(fs::remove_file(self.filler_path())?)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A killed process may still use the mount, so it is detached lazily.
        let _ = run(Command::new("umount").arg("-l").arg(&self.dir));
    }
}

/// Control file for delaying the syncs of a process.
#[derive(Debug)]
pub(super) struct SlowDisk {
    control: PathBuf,
}

/// Effect on the syncs of a process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stall {
    /// True if no sync returns.
    pub hold: bool,
    /// Additional time per sync, in milliseconds.
    pub delay_ms: u32,
    /// Error code that each sync returns, or 0.
    pub error: u32,
}

impl Stall {
    /// Syncs return as usual.
    pub const FREE: Stall = Stall::slow(0);

    /// No sync returns.
    pub const HELD: Stall = Stall {
        hold: true,
        ..Stall::FREE
    };

    /// Returns a stall that delays each sync.
    #[must_use]
    pub const fn slow(delay_ms: u32) -> Stall {
        Stall {
            hold: false,
            delay_ms,
            error: 0,
        }
    }
}

impl SlowDisk {
    /// Returns true if the helper program can be compiled and works on this machine.
    pub(super) fn is_supported() -> bool {
        let Ok(dir) = tempfile::tempdir() else {
            return false;
        };
        let Ok(disk) = SlowDisk::new(&dir.path().join("control")) else {
            return false;
        };
        disk.command(Path::new("true"))
            .is_ok_and(|mut command| run(&mut command).is_ok())
    }

    /// Creates a disk without delays.
    pub(super) fn new(control: &Path) -> Outcome<SlowDisk> {
        File::create(control)?.write_all(&[0; 12])?;
        Ok(SlowDisk {
            control: control.to_path_buf(),
        })
    }

    /// Returns the command that runs a program on this disk.
    pub(super) fn command(&self, program: &Path) -> Outcome<Command> {
        let mut command = Command::new(helper()?);
        let program = match program.components().count() {
            1 => PathBuf::from("/bin").join(program),
            _ => program.to_path_buf(),
        };
        command.arg(&self.control).arg(program);
        Ok(command)
    }

    /// Changes the effect immediately.
    #[expect(
        clippy::host_endian_bytes,
        reason = "the helper is a program of this machine, which maps the file"
    )]
    pub(super) fn set(&self, stall: Stall) -> Outcome {
        let mut control = OpenOptions::new().write(true).open(&self.control)?;
        // `hold` is written last, so that released syncs see the error.
        for (place, number) in [
            (8, stall.error),
            (4, stall.delay_ms),
            (0, u32::from(stall.hold)),
        ] {
            control.seek(SeekFrom::Start(place))?;
            control.write_all(&number.to_ne_bytes())?;
        }
        Ok(())
    }
}

/// Returns the helper program. This process compiles it once, in the directory of its own executable.
fn helper() -> Outcome<PathBuf> {
    static HELPER: OnceLock<Outcome<PathBuf>> = OnceLock::new();
    let built = HELPER.get_or_init(|| {
        let own = std::env::current_exe()?;
        let exe_dir = own.parent().ok_or_else(|| Failure::new("no directory"))?;
        let dir = tempfile::tempdir_in(exe_dir)?;
        let source = dir.path().join("slow_disk.c");
        let program = dir.path().join("slow_disk");
        fs::write(&source, SLOW_DISK_SOURCE)?;
        run(Command::new("cc")
            .arg("-O1")
            .arg("-o")
            .arg(&program)
            .arg(&source))?;
        // Another process may do the same at this moment.
        let place = exe_dir.join("slow_disk");
        fs::rename(&program, &place)?;
        Ok(place)
    });
    built.clone()
}

/// Runs a program, and fails with its error output.
pub(super) fn run(command: &mut Command) -> Outcome {
    run_with_input(command, Stdio::null())
}

/// Does the same as [`run`] with a standard input.
pub(super) fn run_with_input(command: &mut Command, input: Stdio) -> Outcome {
    let output = command.stdin(input).output()?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(Failure::new(format!(
        "{command:?} ended with {}: {text}",
        output.status
    )))
}
