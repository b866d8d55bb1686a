//! Puts from many clients, and their statistics.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Client, RetryPolicy};
use quorate_proto::etcdserverpb::{PutRequest, PutResponse};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{PREFIX, deadline};
use crate::cli::invocation::Connected;
use crate::failure::{Failure, Outcome, exit_status};
use crate::shared::interrupt::Interrupt;
use crate::terminal::show_progress;

/// Longest delay that later puts make up for. Timers are too coarse for high rates, but a stall must lower the result.
const CATCH_UP_MAX: Duration = Duration::from_millis(10);
/// Number of different errors that are counted separately.
const ERROR_KINDS_MAX: usize = 100;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_COLUMNS: u64 = 40;

/// Puts of random keys under `--prefix`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    /// Number of connections, each with one put at a time.
    pub(super) clients: usize,
    /// Length of a key after its prefix.
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
    pub(super) limit: Limit,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    /// A fixed number of puts, as fast as possible.
    Count(u32),
    /// A fixed rate, for some time.
    Rate { per_second: u32, duration: Duration },
}

impl Load {
    /// Sends the puts and returns their statistics. After a signal, it sends no more but waits for those in flight, so
    /// that none arrives after the keys are deleted.
    pub(super) async fn run(self, ctx: &Connected, interrupt: &mut Interrupt) -> Outcome<Report> {
        let clients = tokio::select! {
            clients = self.clients(ctx) => clients?,
            () = interrupt.wait() => Vec::new(),
        };
        let begun = Instant::now();
        let run = Rc::new(Run {
            load: self,
            prefix: ctx.flags.bytes(&PREFIX),
            value: vec![0; self.value_bytes].into(),
            random: RandomState::new(),
            begun,
            next_at: Cell::new(begun),
            started: Cell::new(0),
            report: RefCell::new(Report {
                // There are no clients only if a signal arrived while they were connecting.
                is_interrupted: clients.is_empty(),
                ..Report::default()
            }),
        });
        let mut workers = JoinSet::new();
        for client in clients {
            workers.spawn_local(Rc::clone(&run).work(client));
        }
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        while !workers.is_empty() {
            tokio::select! {
                _ = workers.join_next() => {}
                _ = ticks.tick() => show_progress(&run.progress()),
                () = interrupt.wait() => run.report.borrow_mut().is_interrupted = true,
            }
        }
        show_progress("");
        Ok(Report {
            duration: begun.elapsed(),
            ..run.report.take()
        })
    }

    /// Raises the limit of open files, and creates the clients. They begin with different endpoints, so that all
    /// members get load.
    async fn clients(self, ctx: &Connected) -> Outcome<Vec<Client>> {
        // The usual soft limit of 1,024 files is too low for the largest load. If it cannot be raised, puts fail and are reported.
        let files = getrlimit(Resource::Nofile);
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: files.maximum,
                ..files
            },
        );
        let mut clients = Vec::new();
        for number in 0..self.clients {
            let client = Client::new(ctx.settings.clone()).await;
            let client = client
                .map_err(|error| Failure::new(exit_status::BAD_CONNECTION, error.to_string()))?;
            client.prefer_endpoint(number);
            clients.push(client);
        }
        Ok(clients)
    }
}

/// State that all clients share.
struct Run {
    load: Load,
    prefix: Vec<u8>,
    value: Bytes,
    random: RandomState,
    begun: Instant,
    /// Time of the next put, if the rate is limited.
    next_at: Cell<Instant>,
    started: Cell<u32>,
    report: RefCell<Report>,
}

impl Run {
    /// Sends puts through `client`, one at a time, until the load ends. Records each result in the report.
    async fn work(self: Rc<Self>, client: Client) {
        while let Some(number) = self.next_put().await {
            let random_suffix = self.random.hash_one(number).to_be_bytes();
            let mut key = [&self.prefix[..], &random_suffix].concat();
            // The key is padded with zeros to the length that the load specifies.
            key.resize(self.prefix.len() + self.load.key_bytes, 0);
            let request = PutRequest {
                key: key.into(),
                value: self.value.clone(),
                ..PutRequest::default()
            };
            let sent = Instant::now();
            let result = client
                .call::<_, PutResponse>("KV/Put", &request, deadline(), RetryPolicy::NonRepeatable)
                .await;
            let latency = result
                .map(|_| sent.elapsed())
                .map_err(|error| error.to_string());
            self.report.borrow_mut().record(latency);
        }
    }

    /// Waits for the time of the next put, and returns its number. Returns `None` once the count or the duration is
    /// reached, or after a signal.
    async fn next_put(&self) -> Option<u32> {
        match self.load.limit {
            Limit::Count(count) if self.started.get() >= count => return None,
            Limit::Count(_) => {}
            Limit::Rate {
                per_second,
                duration,
            } => {
                // After a stall, the schedule restarts at most `CATCH_UP_MAX` in the past, so that no burst hides the
                // stall.
                let due = self.next_at.get().max(Instant::now() - CATCH_UP_MAX);
                if due >= self.begun + duration {
                    return None;
                }
                self.next_at.set(due + Duration::from_secs(1) / per_second);
                tokio::time::sleep_until(due).await;
            }
        }
        if self.report.borrow().is_interrupted {
            return None;
        }
        let number = self.started.get();
        self.started.set(number + 1);
        Some(number)
    }

    /// Returns the text of the progress bar.
    fn progress(&self) -> String {
        let (done, total, unit) = match self.load.limit {
            Limit::Count(count) => (self.started.get().into(), count.into(), "keys"),
            Limit::Rate { duration, .. } => (
                self.begun.elapsed().min(duration).as_secs(),
                duration.as_secs(),
                "s",
            ),
        };
        let bar: String = (0..PROGRESS_COLUMNS)
            .map(|column| {
                if column * total < done * PROGRESS_COLUMNS {
                    '='
                } else {
                    ' '
                }
            })
            .collect();
        format!("[{bar}] {done} / {total} {unit}")
    }
}

/// Results of a load. Failed puts count only as errors.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) duration: Duration,
    pub(super) slowest_seconds: f64,
    /// Texts of errors, with their numbers.
    pub(super) errors: BTreeMap<String, u32>,
    pub(super) is_interrupted: bool,
    puts: u32,
    sum_seconds: f64,
    sum_of_squares: f64,
}

impl Report {
    /// Counts one put, given its latency or its error text. Once there are `ERROR_KINDS_MAX` different texts, new ones
    /// are counted together.
    pub(super) fn record(&mut self, result: Result<Duration, String>) {
        match result.map(|latency| latency.as_secs_f64()) {
            Ok(seconds) => {
                self.puts += 1;
                self.sum_seconds += seconds;
                self.sum_of_squares += seconds * seconds;
                self.slowest_seconds = self.slowest_seconds.max(seconds);
            }
            Err(error) => {
                let has_room =
                    self.errors.len() < ERROR_KINDS_MAX || self.errors.contains_key(&error);
                let kind = if has_room {
                    error
                } else {
                    "other errors".to_owned()
                };
                *self.errors.entry(kind).or_default() += 1;
            }
        }
    }

    pub(super) fn puts_per_second(&self) -> f64 {
        f64::from(self.puts) / self.duration.as_secs_f64().max(f64::EPSILON)
    }

    pub(super) fn stddev_seconds(&self) -> f64 {
        let count = f64::from(self.puts.max(1));
        let mean = self.sum_seconds / count;
        let variance = self.sum_of_squares / count - mean.powi(2);
        // Rounding can make the variance slightly negative.
        variance.max(0.0).sqrt()
    }
}
