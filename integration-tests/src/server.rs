//! Server process with a temporary directory.

use std::fs::{self, File, OpenOptions};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::binary::Binary;
use crate::failure::{Failure, Outcome};
use crate::ports::free_port;

/// Log message of a server that serves.
const READY: &str = "ready to serve client requests";
/// Time limit of a start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit of a stop after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between two checks of a process.
const POLL: Duration = Duration::from_millis(10);
/// Number of log bytes in an error message.
const TAIL_BYTES: usize = 4_000;

/// Directory, ports and arguments of a server, which stay the same over restarts. The directory is removed at the end.
#[derive(Debug)]
pub struct ServerSetup {
    binary: Binary,
    dir: TempDir,
    client_port: u16,
    peer_port: u16,
    extra: Vec<String>,
    variables: Vec<(String, String)>,
    data_dir: PathBuf,
    file_limit: Option<u64>,
    open_files: Option<u32>,
}

impl ServerSetup {
    /// Creates the directory and chooses the ports, without starting a server.
    ///
    /// # Errors
    /// The temporary directory cannot be created.
    pub fn new(binary: &Binary) -> Outcome<ServerSetup> {
        let dir = tempfile::Builder::new().prefix("quorate-it-").tempdir()?;
        Ok(ServerSetup {
            binary: binary.clone(),
            data_dir: dir.path().join("data"),
            file_limit: None,
            open_files: None,
            dir,
            client_port: free_port(),
            peer_port: free_port(),
            extra: Vec::new(),
            variables: Vec::new(),
        })
    }

    /// Creates a second setup for the same data, with other ports.
    ///
    /// # Errors
    /// The temporary directory cannot be created.
    pub fn with_same_data(&self) -> Outcome<ServerSetup> {
        let mut twin = ServerSetup::new(&self.binary)?;
        twin.data_dir = self.data_dir();
        Ok(twin)
    }

    /// Sets another data directory.
    #[must_use]
    pub fn with_data_dir(mut self, dir: &Path) -> ServerSetup {
        self.data_dir = dir.to_path_buf();
        self
    }

    /// Limits the size of files in bytes. A write beyond the limit fails, as on a full disk.
    #[must_use]
    pub fn with_file_limit(mut self, bytes: Option<u64>) -> ServerSetup {
        self.file_limit = bytes;
        self
    }

    /// Limits the number of files that the server may have open.
    #[must_use]
    pub fn with_open_files(mut self, count: u32) -> ServerSetup {
        self.open_files = Some(count);
        self
    }

    /// Adds arguments to every start.
    #[must_use]
    pub fn with_args(mut self, args: &[&str]) -> ServerSetup {
        self.extra.extend(args.iter().map(|&arg| arg.to_owned()));
        self
    }

    /// Returns host and port for clients.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// Returns host and port for members.
    #[must_use]
    pub fn peer_endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.peer_port)
    }

    /// Returns the data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir.clone()
    }

    /// Returns the output of all starts.
    #[must_use]
    pub fn log(&self) -> String {
        let bytes = fs::read(self.log_path()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    /// Returns the command for the server's program. A shell sets the limits, if there are any. With limited file sizes, it
    /// ignores the signal that would otherwise end the process, so that the write returns an error.
    fn program(&self) -> Command {
        let sizes =
            (self.file_limit).map(|bytes| format!("trap '' XFSZ; ulimit -f {}; ", bytes / 512));
        let files = self.open_files.map(|count| format!("ulimit -n {count}; "));
        let limits: String = sizes.into_iter().chain(files).collect();
        if limits.is_empty() {
            return Command::new(self.binary.path());
        }
        let mut shell = Command::new("sh");
        let script = format!("{limits}exec \"$0\" \"$@\"");
        shell.arg("-c").arg(script).arg(self.binary.path());
        shell
    }

    /// Returns the command that starts the server.
    fn command(&self) -> Command {
        let client = format!("{}://{}", self.binary.scheme(), self.endpoint());
        let peer = format!("http://{}", self.peer_endpoint());
        let mut command = self.program();
        // The server runs in the temporary directory, so that it creates no files in the working directory of the tests.
        command
            .current_dir(self.dir.path())
            .arg("--name=default")
            .arg(format!("--data-dir={}", self.data_dir().display()))
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .arg(format!("--listen-peer-urls={peer}"))
            .arg(format!("--initial-advertise-peer-urls={peer}"))
            .arg(format!("--initial-cluster=default={peer}"))
            .args(self.binary.tls_args(""))
            .args(&self.extra)
            .stdin(Stdio::null());
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("ETCD_") {
                command.env_remove(name);
            }
        }
        command.envs(self.variables.iter().cloned());
        command
    }

    /// Sets environment variables of the server.
    #[must_use]
    pub fn with_variables(mut self, variables: &[(String, String)]) -> ServerSetup {
        self.variables = variables.to_vec();
        self
    }

    /// Starts the server without waiting until it serves.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn spawn(&self) -> Outcome<Server> {
        self.spawn_with(&[])
    }

    /// Does the same with further arguments, which win over the others.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn spawn_with(&self, args: &[&str]) -> Outcome<Server> {
        self.binary.prepare(&self.data_dir())?;
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_path())?;
        let log_start = log.metadata()?.len();
        let mut command = self.command();
        command.args(args).stdout(log.try_clone()?).stderr(log);
        let child = command
            .spawn()
            .map_err(|e| Failure::from(e).during("starting the server"))?;
        Ok(Server {
            child,
            log_path: self.log_path(),
            log_start,
            ended: None,
        })
    }

    /// Starts the server and waits until it serves.
    ///
    /// # Errors
    /// It ended or did not serve in time. The text contains the end of its log.
    pub fn start(&self) -> Outcome<Server> {
        let mut server = self.spawn()?;
        server.wait_ready()?;
        Ok(server)
    }

    /// Starts a server that must refuse to run. Returns its exit status and its output.
    ///
    /// # Errors
    /// It serves, or does not end in time.
    pub fn start_refused(&self) -> Outcome<(ExitStatus, String)> {
        let mut server = self.spawn()?;
        match server.wait_ready() {
            Ok(()) => Err(Failure::new(format!(
                "the server runs where it must not:\n{}",
                server.log_tail()
            ))),
            Err(failure) => match server.ended {
                Some(status) => Ok((status, server.log_since_start())),
                None => Err(failure),
            },
        }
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
    /// Waits until the server reports that it serves.
    ///
    /// # Errors
    /// It ended or did not serve in time.
    pub fn wait_ready(&mut self) -> Outcome {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if self.log_since_start().contains(READY) {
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
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::TERM).map_err(|e| Failure::new(e.to_string()))?;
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
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
        kib.map(|kib| kib * 1_024)
            .ok_or_else(|| Failure::new("no resident set size"))
    }

    /// Returns the output of this start.
    #[must_use]
    pub fn log_since_start(&self) -> String {
        let bytes = read_from(&self.log_path, self.log_start).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn log_tail(&self) -> String {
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

fn read_from(path: &Path, start: u64) -> std::io::Result<Vec<u8>> {
    use std::io::Seek as _;
    let mut file = File::open(path)?;
    file.seek(std::io::SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}
