//! Writes at a constant rate, to measure how long a cluster accepts none.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::{PutRequest, PutResponse};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::endpoint::MemberEndpoint;
use crate::client::Client;
use crate::failure::{Failure, Outcome};

/// Interval between two writes. It limits the precision of the measurement.
const WRITE_INTERVAL: Duration = Duration::from_millis(2);
/// Time limit of a write.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent writes.
const CONCURRENT_WRITES_MAX: usize = 4_000;

/// Constant stream of writes to all members in rotation, on a separate thread.
#[derive(Debug)]
pub struct Probe {
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<Vec<Instant>>>,
    slowest_us: Arc<AtomicU64>,
}

impl Probe {
    /// Starts the writes.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(sites: &Arc<Vec<MemberEndpoint>>) -> Outcome<Probe> {
        let (end, ended) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let slowest_us = Arc::<AtomicU64>::default();
        let writes = send_writes(Arc::clone(sites), ended, Arc::clone(&slowest_us));
        let thread = thread::Builder::new()
            .name("probe".to_owned())
            .spawn(move || runtime.block_on(writes))?;
        Ok(Probe {
            end: Some(end),
            thread: Some(thread),
            slowest_us,
        })
    }

    /// Returns the longest time that a write has taken so far, whatever its result.
    #[must_use]
    pub fn slowest_call(&self) -> Duration {
        Duration::from_micros(self.slowest_us.load(Relaxed))
    }

    /// Stops the writes and returns the times of all acknowledgements, in order.
    ///
    /// # Errors
    /// The thread panicked.
    pub fn finish(mut self) -> Outcome<Vec<Instant>> {
        drop(self.end.take());
        let joined = self.thread.take().map(JoinHandle::join);
        match joined {
            Some(Ok(times)) => Ok(times),
            _ => Err(Failure::new("the probe panicked")),
        }
    }
}

async fn send_writes(
    endpoints: Arc<Vec<MemberEndpoint>>,
    mut ended: oneshot::Receiver<()>,
    slowest_us: Arc<AtomicU64>,
) -> Vec<Instant> {
    let used = endpoints.iter().filter(|site| site.is_in_use());
    let clients: Vec<Client> = used
        .filter_map(|site| Client::lazy(&site.endpoint).ok())
        .collect();
    let (done, mut acknowledged) = mpsc::unbounded_channel();
    let room = Arc::new(Semaphore::new(CONCURRENT_WRITES_MAX));
    let mut pace = interval(WRITE_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for client in clients.iter().cycle() {
        tokio::select! {
            _ = pace.tick() => {}
            _ = &mut ended => break,
        }
        let (client, done, slowest_us) = (client.clone(), done.clone(), Arc::clone(&slowest_us));
        let Ok(place) = Arc::clone(&room).try_acquire_owned() else {
            continue;
        };
        tokio::spawn(async move {
            let request = PutRequest {
                key: "probe".into(),
                value: "probe".into(),
                ..PutRequest::default()
            };
            let begun = Instant::now();
            let put = client.call::<_, PutResponse>("KV/Put", request);
            if let Ok(Ok(_)) = timeout(ANSWER_TIMEOUT, put).await {
                // The receiver lives as long as this thread.
                let _ = done.send(Instant::now());
            }
            slowest_us.fetch_max(
                begun.elapsed().as_micros().try_into().unwrap_or(u64::MAX),
                Relaxed,
            );
            drop(place);
        });
    }
    acknowledged.close();
    let mut times = Vec::new();
    while let Some(time) = acknowledged.recv().await {
        times.push(time);
    }
    times.sort_unstable();
    times
}
