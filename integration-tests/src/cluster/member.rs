//! Process of a member, with the settings that it keeps over restarts.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::Signal;
use test_kit::TlsFiles;

use super::disk::{SlowDisk, SmallDisk, Stall};
use super::volume::Volume;
use crate::binary::Binary;
use crate::failure::{Failure, Outcome};
use crate::launcher::{Launch, Server, read_from};

/// Number of log bytes in an error message.
const TAIL_BYTES: u64 = 3_000;
/// Size of a disk that will be filled, in MiB. It has space for a few preallocated log segments.
const SMALL_DISK_MIB: u64 = 320;
const VOLUME_BYTES: u64 = 4 << 30;

/// Kind of a member's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DiskKind {
    /// Disk of the temporary directory.
    #[default]
    Plain,
    /// Small file system that can be filled. Requires the permission to mount one.
    Small,
    /// Disk whose syncs can be delayed. Requires a C compiler.
    Slow,
    /// A [`Volume`], whose speed can be limited.
    Limited,
}

impl DiskKind {
    /// Returns the reason why this kind of disk is not available here, if it is not.
    #[must_use]
    pub fn missing_requirement(self) -> Option<&'static str> {
        match self {
            DiskKind::Plain => None,
            DiskKind::Small if SmallDisk::is_supported() => None,
            DiskKind::Small => Some("it needs the right to mount a file system"),
            DiskKind::Slow if SlowDisk::is_supported() => None,
            DiskKind::Slow => Some("it needs a C compiler and a system that shows system calls"),
            DiskKind::Limited => Volume::missing_requirement(),
        }
    }
}

/// Member of a cluster under test.
#[derive(Debug)]
pub struct Member {
    /// Name in the cluster. It is never reused.
    pub(super) name: String,
    /// Program of the member.
    pub(super) binary: Binary,
    /// Port for clients.
    pub(super) client_port: u16,
    /// Port on which it listens for other members.
    pub(super) peer_port: u16,
    /// Port to which other members connect.
    pub(super) proxy_port: u16,
    /// Additional arguments. Those of the form `NAME=value` become variables: etcd ignores a variable that it does not know,
    /// but no flag.
    pub(super) args: Vec<String>,
    /// Program and arguments that execute its program, if there are any.
    pub(super) wrapper: Vec<String>,
    /// Files with which it demands TLS of its clients.
    pub(super) client_tls: Option<TlsFiles>,
    /// Members of the cluster when it joined.
    pub(super) initial_cluster: String,
    /// True if it joined an existing cluster.
    pub(super) is_joining: bool,
    /// Status of the last process that a signal has ended which the harness does not send.
    pub(super) crash: Option<ExitStatus>,
    dir: PathBuf,
    /// It comes before the disks, so that the process is killed before they are removed.
    child: Option<Server>,
    small: Option<SmallDisk>,
    slow: Option<SlowDisk>,
    pub(super) volume: Option<Volume>,

    is_paused: bool,
}

impl Member {
    /// Creates a member without starting it.
    pub(super) fn new(
        name: String,
        binary: Binary,
        ports: [u16; 3],
        dir: PathBuf,
        disk: DiskKind,
    ) -> Outcome<Member> {
        let data = dir.join("data");
        fs::create_dir_all(&data)?;
        let small = (disk == DiskKind::Small).then(|| SmallDisk::mount(&data, SMALL_DISK_MIB));
        let slow = (disk == DiskKind::Slow).then(|| SlowDisk::new(&dir.join("control")));
        let volume = (disk == DiskKind::Limited).then(|| Volume::mount(&data, VOLUME_BYTES));
        let [client_port, peer_port, proxy_port] = ports;
        Ok(Member {
            name,
            binary,
            client_port,
            peer_port,
            proxy_port,
            args: Vec::new(),
            wrapper: Vec::new(),
            client_tls: None,
            initial_cluster: String::new(),
            is_joining: false,
            crash: None,
            small: small.transpose()?,
            slow: slow.transpose()?,
            volume: volume.transpose()?,
            dir,
            child: None,
            is_paused: false,
        })
    }

    /// Returns host and port for clients.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// Returns the URL for clients.
    pub(super) fn client_url(&self) -> String {
        let scheme = self.client_tls.as_ref().map_or("http", |_| "https");
        format!("{scheme}://{}", self.endpoint())
    }

    /// Returns the URL for other members.
    #[must_use]
    pub fn peer_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.binary.scheme(), self.proxy_port)
    }

    /// Returns the name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the path of the file with its output.
    #[must_use]
    pub fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Returns the data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        // The mount point itself cannot be removed, so the data is in a subdirectory.
        self.mount_point().join("member-data")
    }

    /// Returns the directory on which its disk is mounted, if it has its own.
    pub(super) fn mount_point(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Returns true if it was started and has not ended, as far as known.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Returns true if it is paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns the process id, or 0 if it does not run.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().map_or(0, Server::pid)
    }

    fn launch(&self) -> Outcome<Server> {
        let command = match (&self.slow, &self.volume) {
            (Some(slow), _) => slow.command(self.binary.path())?,
            (_, Some(volume)) => volume.cgroup().command(self.binary.path()),
            (None, None) => self.wrapped_command(),
        };
        let launch = Launch {
            dir: &self.dir,
            name: &self.name,
            data_dir: &self.data_dir(),
            client_url: &self.client_url(),
            listen_peer_url: &format!("{}://127.0.0.1:{}", self.binary.scheme(), self.peer_port),
            peer_url: &self.peer_url(),
            initial_cluster: &self.initial_cluster,
        };
        launch.spawn(command, |command| self.add_settings(command))
    }

    fn wrapped_command(&self) -> Command {
        let Some((program, args)) = self.wrapper.split_first() else {
            return Command::new(self.binary.path());
        };
        let mut command = Command::new(program);
        command.args(args).arg(self.binary.path());
        command
    }

    fn add_settings(&self, command: &mut Command) {
        let state = if self.is_joining { "existing" } else { "new" };
        command
            .arg("--initial-cluster-token=chaos")
            .arg(format!("--initial-cluster-state={state}"))
            .args(self.binary.tls_args("peer-"))
            .args(self.client_tls.iter().flat_map(|files| files.args("")));
        for arg in &self.args {
            match arg
                .split_once('=')
                .filter(|_| arg.starts_with(char::is_uppercase))
            {
                Some((name, value)) => command.env(name, value),
                None => command.arg(arg),
            };
        }
    }

    /// Flips a bit in each page of a stopped member's database, and forgets its earlier repairs.
    ///
    /// # Errors
    /// It has no database of Quorate.
    pub fn rot_database(&self) -> Outcome {
        let dir = self.data_dir().join("member");
        // There is no such file before the first repair.
        let _ = fs::remove_file(dir.join("repairs.json"));
        let path = dir.join("snap/quorate.db");
        let mut bytes = fs::read(&path)?;
        bytes
            .iter_mut()
            .step_by(4_096)
            .skip(2)
            .for_each(|byte| *byte ^= 1);
        fs::write(&path, bytes)?;
        Ok(File::open(path)?.sync_all()?)
    }

    /// Starts the process without waiting until it serves.
    ///
    /// # Panics
    /// It is already running.
    pub(super) fn spawn(&mut self) -> Outcome {
        assert!(self.child.is_none(), "{} runs already", self.name);
        self.child = Some(self.launch()?);
        self.is_paused = false;
        Ok(())
    }

    /// Returns true if it has reported since its last start that it serves.
    pub(super) fn is_ready(&self) -> bool {
        self.child.as_ref().is_some_and(Server::is_ready)
    }

    /// Returns its output of all starts.
    pub(super) fn log(&self) -> String {
        String::from_utf8_lossy(&read_from(&self.log_path(), 0).unwrap_or_default()).into_owned()
    }

    /// Waits until it serves.
    pub(super) fn wait_ready(&mut self) -> Outcome {
        self.with_process(Server::wait_ready)
    }

    /// Acts on the running process, and notes whether it has ended.
    fn with_process<T>(&mut self, act: impl FnOnce(&mut Server) -> Outcome<T>) -> Outcome<T> {
        let outcome = match &mut self.child {
            Some(child) => act(child).map_err(|failure| failure.during(&self.name)),
            None => Err(self.failure("is not running")),
        };
        self.poll().and(outcome)
    }

    /// Returns the exit status if the process has ended. It then no longer counts as running.
    pub(super) fn poll(&mut self) -> Outcome<Option<ExitStatus>> {
        let Some(child) = &mut self.child else {
            return Ok(None);
        };
        let ended = child.poll()?;
        if ended.is_some() {
            self.child = None;
        }
        let sent = [Signal::KILL, Signal::TERM].map(Signal::as_raw);
        let is_crash = |status: &ExitStatus| {
            status
                .signal()
                .is_some_and(|signal| !sent.contains(&signal))
        };
        self.crash = ended.filter(is_crash).or(self.crash);
        Ok(ended)
    }

    /// Kills the process.
    pub(super) fn kill(&mut self) -> Outcome {
        if self.is_running() {
            self.with_process(Server::kill)?;
        }
        self.is_paused = false;
        Ok(())
    }

    /// Sends a signal to the process.
    pub(super) fn signal(&mut self, signal: Signal) -> Outcome {
        let Some(child) = &self.child else {
            return Err(Failure::new(format!("{} is not running", self.name)));
        };
        child.signal(signal)?;
        match signal {
            Signal::STOP => self.is_paused = true,
            Signal::CONT => self.is_paused = false,
            _ => {}
        }
        Ok(())
    }

    /// Waits until the process has ended.
    pub(super) fn wait_end(&mut self) -> Outcome<ExitStatus> {
        self.with_process(Server::wait_end)
    }

    /// Removes the data.
    ///
    /// # Errors
    /// The directory cannot be removed.
    ///
    /// # Panics
    /// It is running.
    pub fn wipe(&self) -> Outcome {
        assert!(self.child.is_none(), "{} is running", self.name);
        match fs::remove_dir_all(self.data_dir()) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Fills its disk, or frees the space again.
    pub(super) fn fill_disk(&self, is_full: bool) -> Outcome {
        let small = self.small_disk()?;
        if is_full { small.fill() } else { small.free() }
    }

    pub(super) fn small_disk(&self) -> Outcome<&SmallDisk> {
        self.small
            .as_ref()
            .ok_or_else(|| Failure::new(format!("{} is on no small disk", self.name)))
    }

    /// Changes the effect on its syncs.
    pub(super) fn stall_disk(&self, stall: Stall) -> Outcome {
        let Some(slow) = &self.slow else {
            return Err(Failure::new(format!("{} is on no slow disk", self.name)));
        };
        slow.set(stall)
    }

    /// Returns the user and system time of the process so far.
    pub(super) fn cpu(&self) -> Outcome<Duration> {
        const TICK: Duration = Duration::from_millis(10);
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid()))?;
        let odd = || Failure::new("odd stat line");
        let fields = stat.rsplit_once(')').ok_or_else(odd)?.1;
        let ticks = fields.split_whitespace().skip(11).take(2);
        let ticks: Vec<u32> = ticks.filter_map(|field| field.parse().ok()).collect();
        match ticks[..] {
            [user, system] => Ok(TICK * (user + system)),
            _ => Err(odd()),
        }
    }

    /// Creates a failure with the end of the log.
    pub(super) fn failure(&self, what: &str) -> Failure {
        let log = self.log_path();
        let len = fs::metadata(&log).map_or(0, |metadata| metadata.len());
        let tail = read_from(&log, len.saturating_sub(TAIL_BYTES)).unwrap_or_default();
        let tail = String::from_utf8_lossy(&tail);
        Failure::new(format!("{} {what}:\n{tail}", self.name))
    }
}
