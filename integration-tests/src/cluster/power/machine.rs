//! The mounts of one member between two power cuts.
//!
//! They exist only in a private mount namespace, and the loop devices detach with them. So the kernel removes all of that when this
//! process ends, also by SIGKILL. This process must never enter the namespace: it serves the disks, so it could not exit while one of
//! its own threads waits for them.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::{self, JoinHandle};

use super::fuse;
use super::supply::{Disk, PowerSupply};
use crate::cluster::disk::{run, run_with_input};
use crate::failure::{Failure, Outcome};

/// Size of a disk. XFS needs at least 300 MB.
pub(super) const DISK_BYTES: usize = 512 << 20;

/// File system of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileSystem {
    /// ext4 with `data=ordered`, its default.
    Ext4Ordered,
    /// ext4 with `data=writeback`, whose files may have stale blocks after a crash.
    Ext4Writeback,
    /// XFS.
    Xfs,
}

/// A disk with its file system and its mount point.
#[derive(Debug)]
pub(super) struct CachedVolume {
    pub(super) dir: PathBuf,
    disk: Disk,
    file_system: FileSystem,
    is_formatted: bool,
}

/// Mount namespace with mounted volumes. Its other processes must end before it is dropped.
#[derive(Debug)]
pub(super) struct Machine {
    /// Process that keeps the namespace. It exits when its standard input is closed.
    keeper: Child,
    fuse_servers: Vec<JoinHandle<io::Result<()>>>,
}

impl FileSystem {
    /// Formats and mounts a volume, to find out whether this process can do so.
    ///
    /// # Errors
    /// A right, a device or a program is missing.
    pub fn check_requirements(self) -> Outcome {
        let dir = tempfile::Builder::new().prefix("quorate-it-").tempdir()?;
        let disk = PowerSupply::default().add_disk(0, DISK_BYTES);
        let volume = CachedVolume::new(dir.path().join("volume"), disk, self);
        let booted = Machine::boot(&mut [volume]).and_then(Machine::shut_down);
        let needs = format!(
            "it needs root, FUSE, loop devices, util-linux and mkfs.{}",
            self.kind()
        );
        booted.map_err(|failure| failure.during(&needs))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            FileSystem::Ext4Ordered => "ext4, data=ordered",
            FileSystem::Ext4Writeback => "ext4, data=writeback",
            FileSystem::Xfs => "XFS",
        }
    }

    fn kind(self) -> &'static str {
        match self {
            FileSystem::Ext4Ordered | FileSystem::Ext4Writeback => "ext4",
            FileSystem::Xfs => "xfs",
        }
    }

    fn mkfs_options(self) -> &'static [&'static str] {
        match self {
            FileSystem::Ext4Ordered | FileSystem::Ext4Writeback => &[
                "-q",
                "-F",
                "-m0",
                "-b4096",
                "-N1024",
                "-Enodiscard,lazy_itable_init=0,lazy_journal_init=0",
            ],
            FileSystem::Xfs => &["-q", "-K"],
        }
    }

    fn mount_options(self) -> &'static str {
        match self {
            FileSystem::Ext4Ordered => "loop,data=ordered",
            FileSystem::Ext4Writeback => "loop,data=writeback",
            FileSystem::Xfs => "loop",
        }
    }
}

impl CachedVolume {
    /// Creates a volume that the first boot formats.
    pub(super) fn new(dir: PathBuf, disk: Disk, file_system: FileSystem) -> CachedVolume {
        CachedVolume {
            dir,
            disk,
            file_system,
            is_formatted: false,
        }
    }
}

impl Machine {
    /// Creates a namespace and mounts the volumes in it, which replays their journals.
    pub(super) fn boot(volumes: &mut [CachedVolume]) -> Outcome<Machine> {
        let keeper = Command::new("unshare")
            .args(["--mount", "--propagation=private", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let mut machine = Machine {
            keeper,
            fuse_servers: Vec::new(),
        };
        let entered = machine.wait_for_namespace();
        entered.map_err(|_| Failure::new("unshare cannot create a mount namespace"))?;
        for volume in volumes {
            machine.mount(volume)?;
        }
        Ok(machine)
    }

    /// Returns the words in front of a command that run it in the namespace, and kill it when the calling thread ends.
    pub(super) fn wrapper(&self) -> Vec<String> {
        let namespace = format!("--mount=/proc/{}/ns/mnt", self.keeper.id());
        let words = ["nsenter", &namespace, "setpriv", "--pdeathsig=KILL"];
        words.map(str::to_owned).to_vec()
    }

    /// Returns a command that runs in the namespace. Its paths must be absolute.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let wrapper = self.wrapper();
        let mut command = Command::new(&wrapper[0]);
        command.args(&wrapper[1..]).arg(program);
        command
    }

    /// Ends the namespace, and waits until the kernel has released the disks.
    pub(super) fn shut_down(mut self) -> Outcome {
        self.end_namespace()?;
        for server in self.fuse_servers.drain(..) {
            let served = server.join();
            served.map_err(|_| Failure::new("the FUSE server has panicked"))??;
        }
        Ok(())
    }

    /// Waits until the keeper echoes a byte. Before that, it may still be in the namespace of this process.
    fn wait_for_namespace(&mut self) -> io::Result<()> {
        let input = self.keeper.stdin.as_mut().expect("it is piped");
        input.write_all(b"\n")?;
        let output = self.keeper.stdout.as_mut().expect("it is piped");
        output.read_exact(&mut [0])
    }

    fn mount(&mut self, volume: &mut CachedVolume) -> Outcome {
        let image = volume.dir.with_extension("image");
        fs::create_dir_all(&volume.dir)?;
        File::create(&image)?;
        self.serve_disk(volume.disk.clone(), &image)?;
        let file_system = volume.file_system;
        if !volume.is_formatted {
            let mut mkfs = self.command(format!("mkfs.{}", file_system.kind()));
            run(mkfs.args(file_system.mkfs_options()).arg(&image))?;
            volume.disk.flush();
            volume.is_formatted = true;
        }
        run(self
            .command("mount")
            .args(["--no-mtab", "-t", file_system.kind()])
            .args(["-o", file_system.mount_options()])
            .args([&image, &volume.dir]))
    }

    /// Mounts the bytes of a disk on the file `image`.
    fn serve_disk(&mut self, disk: Disk, image: &Path) -> Outcome {
        let device = File::options().read(true).write(true).open("/dev/fuse")?;
        let mut mount = self.command("mount");
        mount.args(["--no-mtab", "--internal-only", "-t", "fuse"]);
        mount.args(["-o", fuse::MOUNT_OPTIONS, "quorate-it"]);
        run_with_input(mount.arg(image), device.try_clone()?.into())?;
        let server = thread::Builder::new().spawn(move || fuse::serve(device, &disk))?;
        self.fuse_servers.push(server);
        Ok(())
    }

    fn end_namespace(&mut self) -> io::Result<()> {
        drop(self.keeper.stdin.take());
        self.keeper.wait().map(drop)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // The FUSE servers end by themselves with the namespace.
        let _ = self.end_namespace();
    }
}
