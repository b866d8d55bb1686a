//! Calls at a constant rate, to measure how long a cluster serves none. No call is retried.

mod routes;
mod sessions;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

pub(super) use self::routes::Route;
use self::routes::{Members, Router};
use super::endpoint::MemberEndpoint;
use crate::failure::{Failure, Outcome};
use crate::runtime::runtime;

/// Maximum number of concurrent calls of a client.
const CONCURRENT_CALLS_MAX: u32 = 4_000;
/// Time to live of the lease that an application holds.
pub(super) const LEASE_TTL: Duration = Duration::from_secs(6);

/// Clients of a probe.
#[derive(Debug, Clone)]
pub(super) struct ProbeOptions {
    /// The route of each client.
    pub(super) routes: Vec<Route>,
    /// Interval between two calls of a client. It limits the precision of the measurement.
    pub(super) interval: Duration,
    /// Time limit of a call.
    pub(super) timeout: Duration,
    /// True if the probe also reads, watches each member, keeps a lease alive, and waits for its last calls.
    pub(super) is_application: bool,
}

/// A finished call, or a wait for a watch event.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    /// Name of its client.
    pub(super) client: String,
    pub(super) begun: Instant,
    pub(super) ended: Instant,
    pub(super) result: Outcome,
}

/// All that the clients of a probe have experienced.
#[derive(Debug, Clone, Default)]
pub(super) struct Observed {
    /// The calls, in the order of their ends.
    pub(super) samples: Vec<Sample>,
    pub(super) ended_watches: u32,
    pub(super) lost_leases: u32,
}

#[derive(Debug, Clone, Default)]
struct Recorder(Arc<Mutex<Observed>>);

/// Constant streams of calls, on a separate thread.
#[derive(Debug)]
pub struct Probe {
    end: watch::Sender<()>,
    thread: JoinHandle<Outcome>,
    recorder: Recorder,
}

impl Probe {
    /// Starts writes to all members in rotation.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(endpoints: &Arc<Vec<MemberEndpoint>>) -> Outcome<Probe> {
        let options = ProbeOptions {
            routes: vec![Route::EachMember],
            interval: Duration::from_millis(2),
            timeout: Duration::from_secs(10),
            is_application: false,
        };
        Probe::start_with(endpoints, options)
    }

    pub(super) fn start_with(
        endpoints: &Arc<Vec<MemberEndpoint>>,
        options: ProbeOptions,
    ) -> Outcome<Probe> {
        let (end, ended) = watch::channel(());
        let runtime = runtime()?;
        let recorder = Recorder::default();
        let clients = run_clients(Members::in_use(endpoints), options, ended, recorder.clone());
        let thread = thread::Builder::new()
            .name("probe".to_owned())
            .spawn(move || runtime.block_on(clients))?;
        Ok(Probe {
            end,
            thread,
            recorder,
        })
    }

    /// Returns the longest time of a call that has ended since a moment, whatever its result.
    #[must_use]
    pub fn slowest_call(&self, since: Instant) -> Duration {
        let observed = self.recorder.lock();
        let times = observed
            .samples
            .iter()
            .filter(|sample| sample.ended >= since)
            .map(|sample| sample.ended - sample.begun);
        times.max().unwrap_or_default()
    }

    /// Stops the calls and returns the times of all acknowledgements, in order.
    ///
    /// # Errors
    /// The thread panicked.
    pub fn finish(self) -> Outcome<Vec<Instant>> {
        let samples = self.into_observed()?.samples.into_iter();
        Ok(samples
            .filter(|sample| sample.result.is_ok())
            .map(|sample| sample.ended)
            .collect())
    }

    pub(super) fn into_observed(self) -> Outcome<Observed> {
        drop(self.end);
        self.thread
            .join()
            .map_err(|_| Failure::new("the probe panicked"))??;
        Ok(std::mem::take(&mut self.recorder.lock()))
    }
}

impl Recorder {
    fn add(&self, client: String, begun: Instant, result: Outcome) {
        let ended = Instant::now();
        self.lock().samples.push(Sample {
            client,
            begun,
            ended,
            result,
        });
    }

    fn lock(&self) -> MutexGuard<'_, Observed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn run_clients(
    members: Arc<Members>,
    options: ProbeOptions,
    ended: watch::Receiver<()>,
    recorder: Recorder,
) -> Outcome {
    if options.is_application {
        tokio::spawn(Arc::clone(&members).check_ports());
        for (number, client) in members.clients()?.into_iter().enumerate() {
            tokio::spawn(sessions::hold_watch(number, client, recorder.clone()));
        }
        tokio::spawn(sessions::hold_lease(members.clients()?, recorder.clone()));
    }
    let mut clients = JoinSet::new();
    for route in &options.routes {
        let router = Router::new(*route, &members)?;
        clients.spawn(send_calls(
            router,
            options.clone(),
            ended.clone(),
            recorder.clone(),
        ));
    }
    clients.join_all().await.into_iter().collect()
}

async fn send_calls(
    mut router: Router,
    options: ProbeOptions,
    mut ended: watch::Receiver<()>,
    recorder: Recorder,
) -> Outcome {
    let room = Arc::new(Semaphore::new(CONCURRENT_CALLS_MAX as usize));
    let mut pace = interval(options.interval);
    pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for is_read in [false, options.is_application].into_iter().cycle() {
        tokio::select! {
            _ = pace.tick() => {}
            _ = ended.changed() => break,
        }
        let Ok(permit) = Arc::clone(&room).try_acquire_owned() else {
            continue;
        };
        let route = router.route;
        let target = router.next_target()?;
        let recorder = recorder.clone();
        tokio::spawn(async move {
            let begun = Instant::now();
            let result = timeout(options.timeout, target.call(is_read)).await;
            let result = result.unwrap_or_else(|_| Err(Failure::new("no response in time")));
            recorder.add(format!("{route:?}"), begun, result);
            drop(permit);
        });
    }
    if options.is_application {
        drop(room.acquire_many(CONCURRENT_CALLS_MAX).await);
    }
    Ok(())
}
