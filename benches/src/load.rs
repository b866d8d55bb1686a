//! Generator of unary calls that needs far less CPU time than a server, so that it can overload one on the same machine.
use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, LocalSet};

use crate::connection::{Call, Connection};
use crate::requests::Requests;
use crate::transport::connect_tcp;
use crate::{Outcome, Report, runtime};

/// Most bursts per second of a load at a fixed rate. At higher rates one write to a socket has several requests.
const BURSTS_PER_S_MAX: u64 = 4_000;
/// Longest delay with which a burst still begins.
const LAG_MAX: Duration = Duration::from_millis(250);
/// Pause before a client repeats a refused call.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Increase of the nice value of a load with low priority.
const LOW_PRIORITY: i32 = 5;

/// Rule for the beginning of calls.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// This many calls begin per second, whatever happens to the earlier ones (an open loop).
    Rate(u64),
    /// Each of this many clients begins a call when its last one has ended (a closed loop).
    Clients(u64),
}

/// Description of a load.
pub struct Load {
    /// The requests.
    pub requests: Requests,
    /// Rule for the beginning of calls.
    pub pace: Pace,
    /// Number of connections, which share the calls evenly.
    pub connections: u64,
    /// Number of calls after which the load ends.
    pub count: u64,
    /// Time after which a call is cancelled. It includes the wait for the server's flow control.
    pub timeout: Duration,
    /// True if a refused call is repeated after a pause, until the timeout. Its latency includes all attempts.
    pub retries: bool,
    /// True if other threads get the processor first.
    pub has_low_priority: bool,
}

/// A load that runs on a thread of its own, until it has ended or this value is dropped.
#[derive(Debug)]
pub struct RunningLoad {
    report: Arc<Mutex<Report>>,
    /// Dropping it stops the load.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<io::Result<()>>>,
}

impl Load {
    /// Describes a load without an end. Its calls have ten seconds each, and only those of a closed loop are repeated.
    #[must_use]
    pub fn new(requests: Requests, pace: Pace, connections: u64) -> Self {
        Self {
            requests,
            pace,
            connections,
            count: u64::MAX,
            timeout: Duration::from_secs(10),
            retries: matches!(pace, Pace::Clients(_)),
            has_low_priority: false,
        }
    }

    /// Starts the load on a server without TLS.
    #[must_use]
    pub fn start(self, endpoint: &str) -> RunningLoad {
        let report = Arc::new(Mutex::new(Report::new(Instant::now())));
        let (stop, stopped) = oneshot::channel();
        let shared = Shared {
            load: self,
            endpoint: endpoint.to_owned(),
            report: Arc::clone(&report),
            next_number: Cell::new(0),
        };
        let thread = thread::spawn(move || {
            if shared.load.has_low_priority {
                let thread = rustix::thread::gettid();
                let nice = rustix::process::getpriority_process(Some(thread))?;
                rustix::process::setpriority_process(Some(thread), nice + LOW_PRIORITY)?;
            }
            LocalSet::new().block_on(&runtime()?, async {
                tokio::select! {
                    ended = run_connections(Rc::new(shared)) => ended,
                    _ = stopped => Ok(()),
                }
            })
        });
        RunningLoad {
            report,
            stop: Some(stop),
            thread: Some(thread),
        }
    }
}

impl RunningLoad {
    /// Returns the report of the time since the start or since the last report.
    pub fn take_report(&self) -> Report {
        lock(&self.report).take(Instant::now())
    }

    /// Waits until all calls of a load with a count have ended, and returns the report.
    ///
    /// # Errors
    /// Returns an error if the server no longer accepted connections.
    pub fn finish(mut self) -> Outcome<Report> {
        if let Some(thread) = self.thread.take() {
            thread.join().map_err(|_| "the load has panicked")??;
        }
        Ok(self.take_report())
    }
}

impl Drop for RunningLoad {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // The only error is that of a server that has ended, which its `Server` reports.
            let _ = thread.join();
        }
    }
}

/// State that the connections of a load share.
struct Shared {
    load: Load,
    endpoint: String,
    report: Arc<Mutex<Report>>,
    next_number: Cell<u64>,
}

async fn run_connections(shared: Rc<Shared>) -> io::Result<()> {
    let mut sockets = Vec::new();
    for _ in 0..shared.load.connections {
        sockets.push(connect_tcp(&shared.endpoint).await?);
    }
    let begun = Instant::now();
    let mut tasks = JoinSet::new();
    for (place, socket) in (0..).zip(sockets) {
        let caller = Caller::new(Rc::clone(&shared), place, begun);
        tasks.spawn_local(caller.run(socket));
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(())
}

/// The calls of one connection that are not sent yet.
struct Caller {
    shared: Rc<Shared>,
    /// Calls that wait for flow control, the oldest first. The timeout limits their number.
    unsent: VecDeque<Call>,
    /// Refused calls, in the order of their next attempts.
    paused: VecDeque<Call>,
    /// Time of the next burst of an open loop.
    next_burst: Option<Instant>,
    burst_len: u64,
    burst_interval: Duration,
}

impl Caller {
    fn new(shared: Rc<Shared>, place: u64, now: Instant) -> Self {
        let pace = shared.load.pace;
        let connections = shared.load.connections;
        let mut caller = Self {
            shared,
            unsent: VecDeque::new(),
            paused: VecDeque::new(),
            next_burst: None,
            burst_len: 0,
            burst_interval: Duration::ZERO,
        };
        match pace {
            Pace::Clients(clients) => {
                let own = clients / connections + u64::from(place < clients % connections);
                caller.begin_calls(now, own);
            }
            Pace::Rate(rate) => {
                caller.burst_len = rate.div_ceil(BURSTS_PER_S_MAX).max(1);
                let burst_s = caller.burst_len as f64 / rate.max(1) as f64;
                caller.burst_interval = Duration::from_secs_f64(burst_s * connections as f64);
                caller.next_burst = Some(now + Duration::from_secs_f64(burst_s * place as f64));
            }
        }
        caller
    }

    /// Makes calls until the load has ended. Connects again if the server closes the connection, as clients do.
    async fn run(mut self, mut socket: TcpStream) -> io::Result<()> {
        let shared = Rc::clone(&self.shared);
        loop {
            let mut connection = Connection::new(shared.load.requests.method, shared.load.timeout);
            if self.exchange(&mut connection, socket).await.is_ok() {
                return Ok(());
            }
            while let Some(call) = connection.cancel_oldest() {
                self.end_call(&mut lock(&shared.report), Instant::now(), call, false);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            socket = connect_tcp(&shared.endpoint).await?;
        }
    }

    async fn exchange(
        &mut self,
        connection: &mut Connection,
        mut socket: TcpStream,
    ) -> io::Result<()> {
        let shared = Rc::clone(&self.shared);
        let (mut reader, mut writer) = socket.split();
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            self.advance(&mut lock(&shared.report), Instant::now(), connection);
            let Some(wake_up) = self.next_wake_up(connection) else {
                return Ok(());
            };
            if timer.deadline().into_std() != wake_up {
                timer.as_mut().reset(wake_up.into());
            }
            let (output, input) = connection.buffers();
            tokio::select! {
                biased;
                written = writer.write(output), if !output.is_empty() => connection.handle_written(written?),
                read = reader.read(input) => {
                    let now = Instant::now();
                    let mut report = lock(&shared.report);
                    connection.handle_read(read?, |call, is_success| {
                        self.end_call(&mut report, now, call, is_success);
                    })?;
                }
                () = &mut timer => {}
            }
        }
    }

    /// Begins the calls that are due, cancels those that are late, and sends as many as the connection takes.
    fn advance(&mut self, report: &mut Report, now: Instant, connection: &mut Connection) {
        while let Some(due) = self.next_burst.filter(|due| *due <= now) {
            // A generator that falls behind leaves calls out, so that the report shows the rate that it has reached.
            if now - due < LAG_MAX {
                report.offered += self.begin_calls(now, self.burst_len);
            }
            let has_more = self.shared.next_number.get() < self.shared.load.count;
            self.next_burst = has_more.then(|| due + self.burst_interval);
        }
        while let Some(call) = self.paused.pop_front_if(|call| call.attempted <= now) {
            self.unsent.push_back(call);
        }
        let timeout = self.shared.load.timeout;
        let is_late = |call: &Call| call.attempted + timeout <= now;
        while connection.oldest().is_some_and(|call| is_late(&call)) {
            connection.cancel_oldest();
            report.late += 1;
            self.continue_client(now);
        }
        while self.unsent.pop_front_if(|call| is_late(call)).is_some() {
            report.late += 1;
            self.continue_client(now);
        }
        while let Some(call) = self.unsent.pop_front_if(|_| connection.can_send()) {
            connection.send(call, |out| {
                (self.shared.load.requests.encode)(call.number, out)
            });
            report.sent += 1;
        }
    }

    /// Returns the next time at which [`Caller::advance`] has work, or `None` if all calls have ended.
    fn next_wake_up(&self, connection: &Connection) -> Option<Instant> {
        let oldest = connection.oldest().or(self.unsent.front().copied());
        let deadline = oldest.map(|call| call.attempted + self.shared.load.timeout);
        let retry = self.paused.front().map(|call| call.attempted);
        [deadline, retry, self.next_burst]
            .into_iter()
            .flatten()
            .min()
    }

    fn end_call(&mut self, report: &mut Report, now: Instant, call: Call, is_success: bool) {
        if is_success {
            report.record_success(now, call.begun);
            return self.continue_client(now);
        }
        report.refused += 1;
        let load = &self.shared.load;
        let attempted = now + RETRY_PAUSE;
        if load.retries && attempted < call.begun + load.timeout {
            self.paused.push_back(Call { attempted, ..call });
        } else {
            self.continue_client(now);
        }
    }

    /// Begins the next call of a client in a closed loop.
    fn continue_client(&mut self, now: Instant) {
        if let Pace::Clients(_) = self.shared.load.pace {
            self.begin_calls(now, 1);
        }
    }

    /// Begins `count` calls, or as many as the load has left, and returns their number.
    fn begin_calls(&mut self, now: Instant, count: u64) -> u64 {
        let first = self.shared.next_number.get();
        let end = (first + count).min(self.shared.load.count);
        self.shared.next_number.set(end);
        self.unsent.extend((first..end).map(|number| Call {
            number,
            begun: now,
            attempted: now,
        }));
        end - first
    }
}

fn lock(report: &Mutex<Report>) -> MutexGuard<'_, Report> {
    report.lock().unwrap_or_else(PoisonError::into_inner)
}
