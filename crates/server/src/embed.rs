//! A member inside another program.
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_config::url_texts;
use quorate_node::{ExitReason, Failure};
use quorate_proto::TXN_STACK_BYTES;
use tempfile::TempDir;

use crate::bound_urls::ANY_PORT_URL;
use crate::config::{self, Config, Loaded};
use crate::error::{Cause, Error, StartError};
use crate::lifetime::{self, Program, Stage};
use crate::log::Logger;
use crate::member::{Host, MainEvent};
use crate::peer_addresses::PeerAddresses;

/// Value of `--data-dir` that stands for a new temporary directory.
const TEMPORARY: &str = "<temporary>";

/// Flags that come before those of the caller.
const DEFAULT_FLAGS: [(&str, &str); 6] = [
    ("data-dir", TEMPORARY),
    ("listen-client-urls", ANY_PORT_URL),
    ("advertise-client-urls", ANY_PORT_URL),
    ("listen-peer-urls", ANY_PORT_URL),
    ("initial-advertise-peer-urls", ANY_PORT_URL),
    // Each connection thread needs four descriptors, and Cargo runs one test per processor.
    ("max-procs", "1"),
];

/// Handle of a member that runs in this process. Dropping it stops the member.
#[derive(Debug)]
pub struct Server {
    client_urls: Vec<String>,
    peer_urls: Vec<String>,
    progress: Arc<Progress>,
    events: Sender<MainEvent>,
    /// Thread that has started the member and will stop it, until it has been joined.
    thread: Option<JoinHandle<()>>,
    /// Peer addresses of [`start_cluster`]. The last member releases them.
    peer_addresses: Option<Arc<PeerAddresses>>,
}

#[derive(Debug, Default)]
struct Progress {
    phase: Mutex<Phase>,
    changed: Condvar,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Starting,
    Ready,
    Ended(Result<(), Error>),
}

impl Progress {
    fn set(&self, phase: Phase) {
        *self.phase.lock() = phase;
        self.changed.notify_all();
    }
}

/// Starts a member in this process, with the flags of the program `quorate`.
///
/// Without flags it is a cluster of one, on free ports of `127.0.0.1`, in a temporary directory that is removed when it stops.
///
/// ```
/// # fn main() -> Result<(), quorate_server::Error> {
/// let server = quorate_server::start(&["--quota-backend-bytes=100000000"])?;
/// server.wait_until_ready(std::time::Duration::from_secs(10))?;
/// println!("connect to {}", server.client_urls()[0]);
/// server.stop()
/// # }
/// ```
///
/// The member has its own threads, so the caller needs no tokio runtime, and may be in one. It differs from the program:
///
/// - By default it advertises the URLs that it listens on. An advertised URL with port 0 gets the port of the first listener.
///   The cluster keeps the first peer URL, so a member that keeps its directory and has peers needs a fixed peer port.
/// - `ETCD_*` variables are not read. With `--config-file`, the defaults are those of the program.
/// - By default it has one thread for client connections, so that many members fit into the limit of open files. `--max-procs` adds more.
/// - It logs through [`tracing`], and ignores the format and the outputs of the log.
/// - It handles no signals and changes no setting of the process, so `--memory-mlock` is an error, and it serves no profiles.
/// - A data directory that is in use is an error.
/// - It heals only on request: with `--repair` or `--rejoin` it starts again by itself, on the same ports, and is not ready meanwhile.
/// - Each member divides the whole memory limit for itself. Give several busy ones a share each, with `--memory-limit`.
///
/// This function returns once the data directory is open. A member without data first asks the other initial members.
///
/// # Errors
/// Returns an error if a flag is invalid, or if the member cannot start.
pub fn start(flags: &[&str]) -> Result<Server, Error> {
    let logger = Logger::for_tracing();
    let mut config = load_config(flags, &logger).map_err(|why| Error::new(Cause::Flags(why)))?;
    let temporary_dir =
        create_temporary_dir(&mut config).map_err(|e| Error::new(Cause::TemporaryDir(e)))?;
    let (events, event_receiver) = channel();
    let (started, start_receiver) = channel();
    let progress = Arc::new(Progress::default());
    let thread = MemberThread {
        config,
        logger,
        events: events.clone(),
        event_receiver,
        started,
        progress: Arc::clone(&progress),
    };
    let start_error = |error| Error::new(Cause::Start(error));
    let caller = tracing::Span::current();
    let thread = thread::Builder::new()
        .name("start".to_owned())
        .stack_size(TXN_STACK_BYTES)
        .spawn(move || {
            // The temporary data directory is removed once the member has stopped.
            caller.in_scope(|| thread.run());
            drop(temporary_dir);
        })
        .map_err(|e| start_error(StartError::Thread(e)))?;
    match start_receiver.recv().unwrap_or(Err(StartError::Panic)) {
        Ok([client_urls, peer_urls]) => Ok(Server {
            client_urls,
            peer_urls,
            progress,
            events,
            thread: Some(thread),
            peer_addresses: None,
        }),
        Err(error) => {
            // A panic of the thread has already been turned into `error`.
            let _ = thread.join();
            Err(start_error(error))
        }
    }
}

/// Starts a new cluster of `count` members in this process, each as [`start`] does with `flags`.
///
/// The members are named `m1`, `m2` and so on. They have temporary directories and free client ports, and reach each other through
/// Unix sockets. They use `127.0.0.1` instead if the path of the temporary directory is long, or has special characters. For members
/// that keep their data, call [`start`] with the flags of each.
///
/// ```
/// # fn main() -> Result<(), quorate_server::Error> {
/// let servers = quorate_server::start_cluster(3, &[])?;
/// for server in &servers {
///     server.wait_until_ready(std::time::Duration::from_secs(30))?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Returns the error of the first member that cannot start. The others are stopped then.
pub fn start_cluster(count: usize, flags: &[&str]) -> Result<Vec<Server>, Error> {
    let addresses =
        PeerAddresses::reserve(count).map_err(|e| Error::new(Cause::TemporaryDir(e)))?;
    let addresses = Arc::new(addresses);
    let url = |number: usize| &addresses.urls[number - 1];
    let members = Vec::from_iter((1..=count).map(|number| format!("m{number}={}", url(number))));
    let start_member = |number| {
        let member_flags = [
            format!("--name=m{number}"),
            format!("--listen-peer-urls={}", url(number)),
            format!("--initial-advertise-peer-urls={}", url(number)),
            format!("--initial-cluster={}", members.join(",")),
        ];
        let mut all_flags = flags.to_vec();
        all_flags.extend(member_flags.iter().map(String::as_str));
        let mut server = start(&all_flags)?;
        server.peer_addresses = Some(Arc::clone(&addresses));
        Ok(server)
    };
    (1..=count).map(start_member).collect()
}

/// Parses `DEFAULT_FLAGS` followed by the caller's flags, and logs the warnings about them. Rejects flags that do not
/// start a member or that affect the whole process. Turns off profiles, and also repairs unless a flag requests them.
fn load_config(flags: &[&str], logger: &Logger) -> Result<Config, String> {
    let defaults = DEFAULT_FLAGS.map(|(name, value)| format!("--{name}={value}").into());
    let args = ["quorate".into()].into_iter().chain(defaults);
    match config::load(args.chain(flags.iter().map(Into::into)), []) {
        Loaded::Start { config, .. } if config.memory_mlock => Err(
            "--memory-mlock would lock the memory of the whole host process; remove the flag"
                .to_owned(),
        ),
        Loaded::Start { config, .. } if config.healing.checks => {
            Err("these flags do not start a member".to_owned())
        }
        Loaded::Start {
            mut config,
            notices,
        } => {
            config.observability.has_profiles = false;
            config.repair_only_on_request();
            notices.iter().for_each(|notice| logger.write(notice));
            Ok(*config)
        }
        Loaded::Exit(exit) if exit.code == 0 => Err("these flags do not start a member".to_owned()),
        // The usage follows the first line.
        Loaded::Exit(exit) => Err(match exit.stderr.lines().next() {
            Some(line) => line.to_owned(),
            None => exit
                .notices
                .last()
                .map(ToString::to_string)
                .unwrap_or_default(),
        }),
    }
}

/// Creates the data directory and puts it into the configuration, unless a flag names one.
fn create_temporary_dir(config: &mut Config) -> std::io::Result<Option<TempDir>> {
    if config.data_dir.as_os_str() != TEMPORARY {
        return Ok(None);
    }
    let dir = TempDir::with_prefix("quorate-")?;
    config.data_dir = dir.path().join("data");
    Ok(Some(dir))
}

/// Parts of the thread that starts a member, and stops it in the end.
struct MemberThread {
    config: Config,
    logger: Logger,
    events: Sender<MainEvent>,
    event_receiver: Receiver<MainEvent>,
    /// Takes the client URLs and the peer URLs.
    started: Sender<Result<[Vec<String>; 2], StartError>>,
    progress: Arc<Progress>,
}

impl MemberThread {
    /// Runs the member until it ends. Reports the result of the first start through `started`, and all later changes
    /// through `progress`.
    fn run(self) {
        let mut started = Some(self.started);
        let mut on_stage = |stage: Stage<'_>| {
            match stage {
                Stage::Started(ports) => {
                    let peer_urls = url_texts(&ports.config.initial_advertise_peer_urls);
                    if let Some(started) = started.take() {
                        // The caller of `start` waits for this.
                        let _ = started.send(Ok([ports.client_urls.clone(), peer_urls]));
                    }
                }
                Stage::Ready => self.progress.set(Phase::Ready),
                Stage::Interrupted => self.progress.set(Phase::Starting),
            }
            Ok(())
        };
        let mut program = Program {
            host: Host::Other,
            logger: &self.logger,
            events: self.events,
            event_receiver: &self.event_receiver,
            on_stage: &mut on_stage,
        };
        let ended = quorate_node::inspect_data_dir(&self.config.data_dir, &self.logger)
            .map_err(StartError::from)
            .and_then(|()| lifetime::run(self.config, &mut program));
        let result = match ended {
            Err(error) => match started {
                // The member has never started, so `start` is still waiting and returns the error.
                Some(started) => return drop(started.send(Err(error))),
                None => Err(Cause::Start(error)),
            },
            Ok(ExitReason::Stopped) => Ok(()),
            Ok(ExitReason::Removed) => Err(Cause::Removed),
            Ok(ExitReason::Fatal(failure)) => Err(Cause::Failed(failure)),
        };
        self.progress.set(Phase::Ended(result.map_err(Error::new)));
    }
}

impl Server {
    /// Returns the URLs on which the member listens for gRPC clients, with the ports that it has got.
    #[must_use]
    pub fn client_urls(&self) -> &[String] {
        &self.client_urls
    }

    /// Returns the URLs at which other members reach this one.
    #[must_use]
    pub fn peer_urls(&self) -> &[String] {
        &self.peer_urls
    }

    /// Waits until the member serves clients, for which it needs a leader once. With a timeout of zero it only checks.
    ///
    /// # Errors
    /// Returns an error after the timeout, and if the member has failed or was removed from its cluster.
    pub fn wait_until_ready(&self, timeout: Duration) -> Result<(), Error> {
        let mut phase = self.progress.phase.lock();
        let is_starting = |phase: &mut Phase| matches!(phase, Phase::Starting);
        self.progress
            .changed
            .wait_while_for(&mut phase, is_starting, timeout);
        match &*phase {
            Phase::Ready => Ok(()),
            Phase::Ended(Err(error)) => Err(error.clone()),
            Phase::Starting | Phase::Ended(Ok(())) => Err(Error::new(Cause::NotReady)),
        }
    }

    /// Stops the member, and waits until its threads have ended and its files are closed. Running calls get up to a second to finish.
    /// It can then be started again. A hash that a client has requested may still read the database for a while.
    ///
    /// # Errors
    /// Returns an error if the member had failed or was removed, or if its last flush fails.
    pub fn stop(mut self) -> Result<(), Error> {
        self.join();
        match &*self.progress.phase.lock() {
            Phase::Ended(result) => result.clone(),
            Phase::Starting | Phase::Ready => Err(Error::new(Cause::Failed(Failure::Panic))),
        }
    }

    fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            // Both errors can be ignored. A member that has ended needs no event, and `stop` detects a panic by the
            // phase.
            let _ = self.events.send(MainEvent::Stop);
            let _ = thread.join();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.join();
    }
}
