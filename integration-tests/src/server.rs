//! Server process with a temporary directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use tempfile::TempDir;

use crate::binary::Binary;
use crate::failure::{Failure, Outcome};
use crate::launcher::{Launch, Server};
use crate::ports::free_port;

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

    /// Returns the URL for members.
    #[must_use]
    pub fn peer_url(&self) -> String {
        format!("http://{}", self.peer_endpoint())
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
        let sizes = self
            .file_limit
            .map(|bytes| format!("trap '' XFSZ; ulimit -f {}; ", bytes / 512));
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
        let peer_url = &self.peer_url();
        let launch = Launch {
            dir: self.dir.path(),
            name: "default",
            data_dir: &self.data_dir,
            client_url: &format!("{}://{}", self.binary.scheme(), self.endpoint()),
            listen_peer_url: peer_url,
            peer_url,
            initial_cluster: &format!("default={peer_url}"),
        };
        launch.spawn(self.program(), |command| {
            command
                .args(self.binary.tls_args(""))
                .args(&self.extra)
                .args(args)
                .envs(self.variables.iter().cloned());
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
            Err(failure) => match server.poll()? {
                Some(status) => Ok((status, server.log_since_start())),
                None => Err(failure),
            },
        }
    }
}
