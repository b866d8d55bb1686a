//! Starts the server processes of all tests and benchmarks.
use std::fs::{File, OpenOptions};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::failure::{Failure, Outcome};
use crate::inspect::memory_bytes;

/// Log message of a server that serves.
const READY: &str = "ready to serve client requests";

/// Time limit of a start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Time limit of a stop after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval between two checks of a process.
const POLL: Duration = Duration::from_millis(5);

/// Number of log bytes in an error message.
const TAIL_BYTES: usize = 4_000;

/// The settings that each member needs.
#[derive(Debug)]
pub struct Launch<'a> {
    /// Working directory. The output is appended to its file `log`.
    pub dir: &'a Path,
    /// `--name`.
    pub name: &'a str,
    /// `--data-dir`.
    pub data_dir: &'a Path,
    /// URL on which it listens for clients, and which it advertises.
    pub client_url: &'a str,
    /// `--listen-peer-urls`.
    pub listen_peer_url: &'a str,
    /// `--initial-advertise-peer-urls`.
    pub peer_url: &'a str,
    /// `--initial-cluster`.
    pub initial_cluster: &'a str,
}

impl Launch<'_> {
    /// Returns the settings as flags.
    #[must_use]
    pub fn args(&self) -> [String; 7] {
        [
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--listen-client-urls={}", self.client_url),
            format!("--advertise-client-urls={}", self.client_url),
            format!("--listen-peer-urls={}", self.listen_peer_url),
            format!("--initial-advertise-peer-urls={}", self.peer_url),
            format!("--initial-cluster={}", self.initial_cluster),
        ]
    }

    /// Starts `command` without inherited `ETCD_*` variables. `complete` adds further settings, which win over these.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn spawn(
        &self,
        mut command: Command,
        complete: impl FnOnce(&mut Command),
    ) -> Outcome<Server> {
        command.current_dir(self.dir).args(self.args());
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("ETCD_") {
                command.env_remove(name);
            }
        }
        complete(&mut command);
        Server::spawn(&mut command, self.dir.join("log"))
    }
}

/// Running server. It is killed when this value is dropped.
#[derive(Debug)]
pub struct Server {
    child: Child,
    log_path: PathBuf,
    /// Position in the log file at which the output of this start begins.
    log_start: u64,
    ended: Option<ExitStatus>,
}

impl Server {
    /// Starts a complete command, and appends its output to a file.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn spawn(command: &mut Command, log_path: PathBuf) -> Outcome<Server> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log_path)?;
        let log_start = log.metadata()?.len();
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .map_err(|e| Failure::from(e).during("starting the server"))?;
        Ok(Server {
            child,
            log_path,
            log_start,
            ended: None,
        })
    }

    /// Returns true if the server has reported that it serves.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.log_since_start().contains(READY)
    }

    /// Waits until the server reports that it serves.
    ///
    /// # Errors
    /// It ended or did not serve in time.
    pub fn wait_ready(&mut self) -> Outcome {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if self.is_ready() {
                return Ok(());
            }
            if let Some(status) = self.poll()? {
                return Err(Failure::new(format!(
                    "the server ended with {status}:\n{}",
                    self.log_tail()
                )));
            }
            if Instant::now() > deadline {
                return Err(Failure::new(format!(
                    "the server did not get ready:\n{}",
                    self.log_tail()
                )));
            }
            thread::sleep(POLL);
        }
    }

    /// Kills the process.
    ///
    /// # Errors
    /// It had already ended by itself.
    pub fn kill(&mut self) -> Outcome {
        if let Some(status) = self.poll()? {
            return Err(Failure::new(format!(
                "the server had ended by itself with {status}:\n{}",
                self.log_tail()
            )));
        }
        self.child.kill()?;
        self.ended = Some(self.child.wait()?);
        Ok(())
    }

    /// Sends SIGTERM and waits until the process has ended.
    ///
    /// # Errors
    /// It had already ended, or does not end in time.
    pub fn terminate(&mut self) -> Outcome<ExitStatus> {
        if let Some(status) = self.poll()? {
            return Err(Failure::new(format!(
                "the server had ended by itself with {status}:\n{}",
                self.log_tail()
            )));
        }
        self.signal(Signal::TERM)?;
        self.wait_end()
    }

    /// Sends a signal to the process.
    ///
    /// # Errors
    /// The process does not exist any more.
    pub fn signal(&self, signal: Signal) -> Outcome {
        kill_process(Pid::from_child(&self.child), signal).map_err(|e| Failure::new(e.to_string()))
    }

    pub(crate) fn wait_end(&mut self) -> Outcome<ExitStatus> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            if let Some(status) = self.poll()? {
                return Ok(status);
            }
            if Instant::now() > deadline {
                return Err(Failure::new(format!(
                    "the server does not end:\n{}",
                    self.log_tail()
                )));
            }
            thread::sleep(POLL);
        }
    }

    /// Returns the exit status if the process has ended.
    ///
    /// # Errors
    /// The system does not return the state of the process.
    pub fn poll(&mut self) -> Outcome<Option<ExitStatus>> {
        if self.ended.is_none() {
            self.ended = self.child.try_wait()?;
        }
        Ok(self.ended)
    }

    /// Returns the id of the process.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the resident memory in bytes.
    ///
    /// # Errors
    /// The system does not return it.
    pub fn resident_bytes(&self) -> Outcome<u64> {
        memory_bytes(self.pid(), "VmRSS:").ok_or_else(|| Failure::new("no resident set size"))
    }

    /// Returns the output of this start.
    #[must_use]
    pub fn log_since_start(&self) -> String {
        let bytes = read_from(&self.log_path, self.log_start).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub(crate) fn log_tail(&self) -> String {
        let log = self.log_since_start();
        let mut from = log.len().saturating_sub(TAIL_BYTES);
        while !log.is_char_boundary(from) {
            from += 1;
        }
        log[from..].to_owned()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.ended.is_none() {
            // If the process has already ended, there is nothing to do.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

pub(crate) fn read_from(path: &Path, start: u64) -> std::io::Result<Vec<u8>> {
    use std::io::Seek as _;
    let mut file = File::open(path)?;
    file.seek(std::io::SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}
