//! A server under test, with the figures that the system has about it.
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use quorate_integration_tests::cluster::{Cgroup, DeviceCounts};
use quorate_integration_tests::http1::Request;
use quorate_integration_tests::{Launch, TlsFiles, free_port};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::machine::{self, Pinned, Reserve};
use crate::{Outcome, Usage};

/// Time limit of a start, and of a stop.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval at which the memory of the server and the reserve of the machine are checked.
const MONITOR_INTERVAL: Duration = Duration::from_millis(20);
/// Interval at which a waiting thread checks the server.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Settings of a server, which are the same for Quorate and etcd.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// The program.
    pub binary: PathBuf,
    /// Directory in which the server gets a temporary directory.
    pub parent: PathBuf,
    /// Certificates, if clients must use TLS.
    pub tls: Option<TlsFiles>,
    /// Value of `--quota-backend-bytes`.
    pub quota_bytes: u64,
    /// The only processor that the server may use, if there is such a limit.
    pub processor: Option<usize>,
    /// Number of processors that the server is told to use (`GOMAXPROCS`), in place of those of the machine.
    pub threads: Option<usize>,
    /// The server is killed if the machine has less than this left.
    pub reserve: Reserve,
    /// The control group whose limits the server obeys, if there is one.
    pub cgroup: Option<Arc<Cgroup>>,
}

impl ServerOptions {
    /// Returns the options of a server without TLS, with a quota that no case reaches.
    ///
    /// # Errors
    /// Returns an error if `parent` does not exist.
    pub fn new(binary: &Path, parent: &Path) -> Outcome<Self> {
        Ok(Self {
            binary: binary.to_owned(),
            parent: parent.to_owned(),
            tls: None,
            quota_bytes: 32 << 30,
            processor: None,
            threads: None,
            reserve: Reserve::usual(parent)?,
            cgroup: None,
        })
    }
}

/// A server on free ports of the loopback address. Dropping it kills the process and removes its files.
#[derive(Debug)]
pub struct Server {
    options: ServerOptions,
    client_port: u16,
    peer_port: u16,
    /// Port for HTTP clients, if it is a member of a cluster with TLS.
    http_port: u16,
    /// Port of a listener without TLS that answers health checks.
    health_port: u16,
    /// Peer ports of all members, if there are several. They use the certificates of the clients.
    cluster_ports: Vec<u16>,
    /// True if it joins a cluster that exists.
    is_joining: bool,
    process: Arc<Mutex<Process>>,
    dir: TempDir,
}

/// State that a server shares with its monitor thread.
#[derive(Debug, Default)]
struct Process {
    child: Option<quorate_integration_tests::Server>,
    peak_anonymous_bytes: u64,
    /// Reason for which the monitor has killed the process.
    killed_because: Option<String>,
}

impl Server {
    /// Starts a server on a new directory, and waits until it is healthy.
    ///
    /// # Errors
    /// Returns an error if the server ends or does not become healthy.
    pub fn start(options: ServerOptions) -> Outcome<Self> {
        let server = Self::new(options)?;
        server.start_again()?;
        Ok(server)
    }

    /// Starts the members of a new cluster, and waits until they are healthy.
    ///
    /// # Errors
    /// Returns an error if one ends or does not become healthy.
    pub fn start_cluster(options: &ServerOptions, count: usize) -> Outcome<Vec<Self>> {
        let members = (0..count).map(|_| Self::new(options.clone()));
        let mut members = members.collect::<Outcome<Vec<_>>>()?;
        let ports = Vec::from_iter(members.iter().map(|member| member.peer_port));
        for member in &mut members {
            member.cluster_ports.clone_from(&ports);
            member.spawn()?;
        }
        members.iter().try_for_each(Self::wait_until_healthy)?;
        Ok(members)
    }

    /// Returns a stopped server that joins this sole member without TLS, once its [`peer_url`](Self::peer_url) has been added.
    ///
    /// # Errors
    /// Returns an error if its directory cannot be created.
    pub fn prepare_second_member(&self) -> Outcome<Self> {
        let mut second = Self::new(self.options.clone())?;
        second.cluster_ports = vec![self.peer_port, second.peer_port];
        second.is_joining = true;
        Ok(second)
    }

    /// Returns the URL for peers, if they use no TLS.
    #[must_use]
    pub fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.peer_port)
    }

    fn new(options: ServerOptions) -> Outcome<Self> {
        let server = Self {
            dir: TempDir::with_prefix_in("quorate-bench-", &options.parent)?,
            options,
            client_port: free_port(),
            peer_port: free_port(),
            http_port: free_port(),
            health_port: free_port(),
            cluster_ports: Vec::new(),
            is_joining: false,
            process: Arc::default(),
        };
        let process = Arc::downgrade(&server.process);
        // The thread may outlive the server, and must not keep its control group.
        let options = ServerOptions {
            cgroup: None,
            ..server.options.clone()
        };
        thread::spawn(move || {
            while let Some(process) = process.upgrade() {
                lock(&process).monitor(&options);
                thread::sleep(MONITOR_INTERVAL);
            }
        });
        Ok(server)
    }

    /// Starts a stopped server on its directory, and returns the time until it is healthy and serves clients.
    ///
    /// # Errors
    /// Returns an error if the server ends or does not become healthy.
    pub fn start_again(&self) -> Outcome<Duration> {
        let begun = Instant::now();
        self.spawn()?;
        self.wait_until_healthy()?;
        Ok(begun.elapsed())
    }

    fn spawn(&self) -> Outcome<()> {
        let _pinned = self.options.processor.map(Pinned::to).transpose()?;
        lock(&self.process).child = Some(self.launch()?);
        Ok(())
    }

    fn wait_until_healthy(&self) -> Outcome<()> {
        let begun = Instant::now();
        while !self.is_healthy() {
            if begun.elapsed() > START_TIMEOUT {
                return Err(format!("the server is not healthy after {START_TIMEOUT:?}").into());
            }
            self.run_for(POLL_INTERVAL)?;
        }
        self.wait_for_client_port()?;
        self.check()
    }

    /// Sends SIGTERM, and waits until the process has ended.
    ///
    /// # Errors
    /// Returns an error if the process had already ended, or does not end.
    pub fn terminate(&self) -> Outcome<()> {
        self.check()?;
        if let Some(child) = &lock(&self.process).child {
            child.signal(Signal::TERM)?;
        }
        let begun = Instant::now();
        while self.check().is_ok() {
            if begun.elapsed() > START_TIMEOUT {
                let program = self.options.binary.display();
                return Err(format!("{program} still runs after {START_TIMEOUT:?}").into());
            }
            thread::sleep(POLL_INTERVAL);
        }
        self.kill();
        Ok(())
    }

    /// Kills the process, and keeps its files.
    pub fn kill(&self) {
        lock(&self.process).kill();
    }

    /// Checks that the process runs.
    ///
    /// # Errors
    /// Returns the reason for its end.
    pub fn check(&self) -> Outcome<()> {
        let mut process = lock(&self.process);
        if let Some(reason) = &process.killed_because {
            return Err(reason.clone().into());
        }
        let child = process.child.as_mut().ok_or("the server is stopped")?;
        let Some(status) = child.poll()? else {
            return Ok(());
        };
        let log = child.log_since_start();
        let last_line = log.lines().next_back().unwrap_or_default();
        Err(format!("the server ended with {status}: {last_line}").into())
    }

    /// Lets time pass.
    ///
    /// # Errors
    /// Returns early if the process ends.
    pub fn run_for(&self, duration: Duration) -> Outcome<()> {
        let end = Instant::now() + duration;
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            thread::sleep(left.min(Duration::from_millis(200)));
            self.check()?;
        }
        Ok(())
    }

    /// Returns host and port for clients.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// Returns the certificates, if clients must use TLS.
    #[must_use]
    pub fn tls(&self) -> Option<&TlsFiles> {
        self.options.tls.as_ref()
    }

    /// Returns the user and system time so far, in microseconds.
    ///
    /// # Errors
    /// Returns an error if the process has ended.
    pub fn cpu_us(&self) -> Outcome<f64> {
        self.check()?;
        let [user, system, ..] = machine::cpu_times_us(lock(&self.process).pid()?)?;
        Ok(user + system)
    }

    /// Returns the resources that the process has used so far.
    ///
    /// # Errors
    /// Returns an error if the process has ended.
    pub fn usage(&self) -> Outcome<Usage> {
        self.check()?;
        let pid = lock(&self.process).pid()?;
        let mut usage = Usage::of(pid)?;
        if let Ok(counts) = DeviceCounts::of(self.dir.path()) {
            usage.device_written_bytes = counts.written_bytes as f64;
        }
        Ok(usage)
    }

    /// Returns the most resident memory so far, with the mapped files.
    ///
    /// # Errors
    /// Returns an error if the process has ended.
    pub fn peak_resident_bytes(&self) -> Outcome<u64> {
        self.check()?;
        lock(&self.process).status_bytes("VmHWM")
    }

    /// Returns the resident memory without mapped files, which the system cannot reclaim.
    ///
    /// # Errors
    /// Returns an error if the process has ended.
    pub fn anonymous_bytes(&self) -> Outcome<u64> {
        self.check()?;
        lock(&self.process).status_bytes("RssAnon")
    }

    /// Returns the highest sample of [`Server::anonymous_bytes`] since the last call.
    pub fn take_peak_anonymous_bytes(&self) -> u64 {
        std::mem::take(&mut lock(&self.process).peak_anonymous_bytes)
    }

    /// Returns the files in the data directory, relative to it, with their metadata.
    ///
    /// # Errors
    /// Returns an error if a directory cannot be read.
    pub fn files(&self) -> Outcome<Vec<(PathBuf, fs::Metadata)>> {
        let mut files = Vec::new();
        let mut dirs = vec![PathBuf::new()];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(self.data_dir().join(&dir))? {
                let entry = entry?;
                let path = dir.join(entry.file_name());
                match entry.metadata() {
                    Ok(metadata) if metadata.is_dir() => dirs.push(path),
                    Ok(metadata) => files.push((path, metadata)),
                    // The server has removed the file meanwhile.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(files)
    }

    /// Returns the data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn launch(&self) -> Outcome<quorate_integration_tests::Server> {
        let scheme = self.tls().map_or("http", |_| "https");
        let client_url = format!("{scheme}://{}", self.endpoint());
        let peer_tls = self.tls().filter(|_| !self.cluster_ports.is_empty());
        let url_of = |port| {
            format!(
                "{}://127.0.0.1:{port}",
                peer_tls.map_or("http", |_| "https")
            )
        };
        let peer_url = url_of(self.peer_port);
        let others = self
            .cluster_ports
            .iter()
            .filter(|port| **port != self.peer_port);
        let members = others
            .chain([&self.peer_port])
            .map(|port| format!("m{port}={}", url_of(*port)));
        let launch = Launch {
            dir: self.dir.path(),
            name: &format!("m{}", self.peer_port),
            data_dir: &self.data_dir(),
            client_url: &client_url,
            listen_peer_url: &peer_url,
            peer_url: &peer_url,
            initial_cluster: &Vec::from_iter(members).join(","),
        };
        // Without a port for HTTP, etcd serves gRPC over TLS through Go's HTTP server, which is much slower.
        let http_flag = peer_tls.map(|_| {
            format!(
                "--listen-client-http-urls=https://127.0.0.1:{}",
                self.http_port
            )
        });
        let command = match &self.options.cgroup {
            Some(cgroup) => cgroup.command(&self.options.binary),
            None => Command::new(&self.options.binary),
        };
        Ok(launch.spawn(command, |command| {
            if let Some(threads) = self.options.threads {
                command.env("GOMAXPROCS", threads.to_string());
            }
            command
                .args(self.tls().iter().flat_map(|files| files.args("")))
                .args(peer_tls.iter().flat_map(|files| files.args("peer-")))
                .arg(format!(
                    "--listen-metrics-urls=http://127.0.0.1:{}",
                    self.health_port
                ))
                .arg(format!(
                    "--quota-backend-bytes={}",
                    self.options.quota_bytes
                ))
                .args(http_flag)
                .args(
                    self.is_joining
                        .then_some("--initial-cluster-state=existing"),
                )
                .arg("--log-level=error");
        })?)
    }

    /// Returns true if the server answers its health check, which makes a linearizable read.
    fn is_healthy(&self) -> bool {
        let endpoint = format!("127.0.0.1:{}", self.health_port);
        let limit = Some(Duration::from_secs(1));
        let response = Request::new("GET /health").fetch_within(&endpoint, limit);
        response.is_ok_and(|text| text.contains(r#""health":"true""#))
    }

    /// Waits until the client port responds or, with TLS, rejects a plain request. The health port can be earlier by a tick.
    fn wait_for_client_port(&self) -> io::Result<()> {
        let mut stream = TcpStream::connect(self.endpoint())?;
        stream.set_read_timeout(Some(START_TIMEOUT))?;
        stream.write_all(Request::new("GET /version").encode().as_bytes())?;
        match stream.read(&mut [0]) {
            Err(error) if error.kind() != io::ErrorKind::ConnectionReset => Err(error),
            _ => Ok(()),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Process {
    /// Samples the memory, and kills the process if the machine runs short or the benchmark is interrupted.
    fn monitor(&mut self, options: &ServerOptions) {
        let Ok(bytes) = self.status_bytes("RssAnon") else {
            return;
        };
        self.peak_anonymous_bytes = self.peak_anonymous_bytes.max(bytes);
        if let Some(resource) = options.reserve.shortage(&options.parent) {
            let gb = bytes as f64 / 1e9;
            self.killed_because = Some(format!(
                "killed with {gb:.1} GB of memory in use: the machine had too little {resource} left"
            ));
            self.kill();
        } else if machine::is_interrupted() {
            self.killed_because = Some("interrupted".to_owned());
            self.kill();
        }
    }

    fn pid(&self) -> Outcome<u32> {
        Ok(self.child.as_ref().ok_or("the server is stopped")?.pid())
    }

    fn status_bytes(&self, name: &str) -> Outcome<u64> {
        machine::proc_bytes(&format!("/proc/{}/status", self.pid()?), name)
    }

    fn kill(&mut self) {
        self.child = None;
    }
}

fn lock(process: &Mutex<Process>) -> MutexGuard<'_, Process> {
    process.lock().unwrap_or_else(PoisonError::into_inner)
}
