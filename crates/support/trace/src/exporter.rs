//! The thread that sends spans to the collector.
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::collector::Collector;
use crate::options::Options;
use crate::otlp;
use crate::queue::{BATCH_SPANS_MAX, Finished, Queue};
use crate::tracer::Tracer;

/// Longest time that a span waits for its batch to fill.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Pause before the second attempt to send a batch. It doubles with each attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Largest number of attempts to send a batch. The pauses between them add up to 32 seconds.
const ATTEMPTS_MAX: u32 = 8;
/// Longest time for sending the remaining spans at the end.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Shortest time between two log lines of the same kind.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Thread that sends finished spans to a collector. Dropping it sends the remaining spans, for at most two seconds.
#[derive(Debug)]
pub struct Exporter {
    tracer: Tracer,
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl Exporter {
    /// Starts the thread. It connects when it has spans to send.
    ///
    /// # Errors
    ///
    /// Returns an error if the system cannot start the thread.
    pub fn start(options: &Options) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let queue = Arc::new(Queue::default());
        let (stop, is_stopped) = watch::channel(false);
        let sender = BatchSender {
            queue: queue.clone(),
            address: options.address.clone(),
            collector: Collector::new(&options.address),
            resource: options.resource(),
            is_stopped,
            unconfirmed: 0,
            failure_logged_at: None,
            drops_logged_at: None,
        };
        let thread = thread::Builder::new()
            .name("traces".to_owned())
            .spawn(move || {
                runtime.block_on(sender.run());
                // Dropping the runtime would wait for a lookup of the collector's name.
                runtime.shutdown_background();
            })?;
        Ok(Self {
            tracer: Tracer::new(queue, options.samples_per_million),
            stop,
            thread: Some(thread),
        })
    }

    /// Returns the tracer whose spans this exporter sends.
    pub fn tracer(&self) -> &Tracer {
        &self.tracer
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct BatchSender {
    queue: Arc<Queue>,
    address: String,
    collector: Collector,
    resource: otlp::Resource,
    is_stopped: watch::Receiver<bool>,
    /// Spans of the current batch that the collector has not accepted.
    unconfirmed: u64,
    failure_logged_at: Option<Instant>,
    drops_logged_at: Option<Instant>,
}

impl BatchSender {
    /// Sends batches until the stop, and then for at most `FLUSH_TIMEOUT`. Logs the number of spans that were lost.
    async fn run(mut self) {
        let mut is_stopped = self.is_stopped.clone();
        let flush_timeout = async {
            stopped(&mut is_stopped).await;
            sleep(FLUSH_TIMEOUT).await;
        };
        tokio::select! {
            () = self.send_until_stopped() => {}
            () = flush_timeout => {}
        }
        // The spans that are still queued are lost. The last report is logged however recent the previous one is.
        self.unconfirmed += self.queue.len() as u64;
        self.drops_logged_at = None;
        self.log_drops();
    }

    /// Sends a batch whenever one is full or `BATCH_DELAY` has passed. After the stop, returns once the queue is empty.
    async fn send_until_stopped(&mut self) {
        loop {
            if self.queue.len() < BATCH_SPANS_MAX {
                tokio::select! {
                    () = sleep(BATCH_DELAY) => {}
                    () = self.queue.full_batch.notified() => {}
                    () = stopped(&mut self.is_stopped) => {}
                }
            }
            // This is read first, so that the queue has all spans that ended before the stop.
            let is_stopped = *self.is_stopped.borrow();
            match self.queue.take_batch() {
                batch if !batch.is_empty() => self.send(batch).await,
                _ if is_stopped => return,
                _ => {}
            }
            self.log_drops();
        }
    }

    /// Sends a batch, and retries with growing pauses after a retryable failure. After the stop there is only one more
    /// attempt. Leaves the number of spans that the collector has not accepted in `unconfirmed`.
    async fn send(&mut self, batch: Vec<Finished>) {
        self.unconfirmed = batch.len() as u64;
        let body = Bytes::from(self.request(batch).encode_to_vec());
        for attempt in 1..=ATTEMPTS_MAX {
            let is_last = attempt == ATTEMPTS_MAX || *self.is_stopped.borrow();
            match self.collector.export(body.clone()).await {
                Ok(partial) => {
                    let rejected = u64::try_from(partial.rejected_spans).unwrap_or(0);
                    self.unconfirmed = self.unconfirmed.min(rejected);
                    if rejected > 0 {
                        self.log_failure(&partial.error_message);
                    }
                    return;
                }
                Err(failure) => {
                    self.log_failure(&failure.message);
                    if is_last || !failure.is_retryable {
                        return;
                    }
                }
            }
            tokio::select! {
                () = sleep(RETRY_PAUSE * (1 << (attempt - 1))) => {}
                () = stopped(&mut self.is_stopped) => {}
            }
        }
    }

    /// Builds the export request for a batch, with its spans grouped by instrumentation scope.
    fn request(&self, batch: Vec<Finished>) -> otlp::ExportTraceServiceRequest {
        let mut scopes: BTreeMap<&str, Vec<otlp::Span>> = BTreeMap::new();
        for (scope, span) in batch {
            scopes.entry(scope).or_default().push(span);
        }
        let scope_spans = scopes.into_iter().map(|(name, spans)| otlp::ScopeSpans {
            scope: Some(otlp::InstrumentationScope {
                name: name.to_owned(),
            }),
            spans,
        });
        otlp::ExportTraceServiceRequest {
            resource_spans: vec![otlp::ResourceSpans {
                resource: Some(self.resource.clone()),
                scope_spans: scope_spans.collect(),
            }],
        }
    }

    /// Logs a failed export, at most once in `REPORT_INTERVAL`.
    fn log_failure(&mut self, error: &str) {
        if begin_log_interval(&mut self.failure_logged_at) {
            tracing::warn!(address = self.address, error, "failed to export spans");
        }
    }

    /// Counts unconfirmed spans as dropped, and logs the number of dropped spans at most once in `REPORT_INTERVAL`.
    fn log_drops(&mut self) {
        let dropped = &self.queue.dropped;
        dropped.fetch_add(std::mem::take(&mut self.unconfirmed), Relaxed);
        if dropped.load(Relaxed) > 0 && begin_log_interval(&mut self.drops_logged_at) {
            let spans = dropped.swap(0, Relaxed);
            tracing::warn!(
                address = self.address,
                spans,
                "dropped spans that the collector did not take"
            );
        }
    }
}

/// Waits until the exporter is stopped.
async fn stopped(is_stopped: &mut watch::Receiver<bool>) {
    // An error means that the exporter is gone, which is a stop too.
    let _ = is_stopped.wait_for(|is_stopped| *is_stopped).await;
}

/// Returns true if `REPORT_INTERVAL` has passed since `logged_at` or nothing was logged yet, and then sets it to now.
fn begin_log_interval(logged_at: &mut Option<Instant>) -> bool {
    let is_due = logged_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL);
    if is_due {
        *logged_at = Some(Instant::now());
    }
    is_due
}
