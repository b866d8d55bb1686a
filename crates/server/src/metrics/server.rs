//! Thread that serves `listen-metrics-urls`.
use std::thread::JoinHandle;

use quorate_frontend::{MetricsListener, Stop};
use quorate_net::Listener;
use quorate_rpc::ServiceOptions;

use crate::connection_limits::ConnectionLimits;
use crate::connection_threads::ServiceParts;
use crate::serving_thread;

/// The running metrics listeners. Dropping this closes them, and waits for the thread.
pub(crate) struct MetricsServer {
    stop: Stop,
    thread: Option<JoinHandle<()>>,
}

impl MetricsServer {
    /// Serves metrics and health on the listeners, on a separate thread. Returns `None` if there are no listeners.
    ///
    /// # Errors
    ///
    /// Returns an error if the sockets or the thread cannot be created.
    pub(crate) fn start(
        listeners: Vec<Listener>,
        parts: &ServiceParts,
        options: ServiceOptions,
    ) -> std::io::Result<Option<Self>> {
        if listeners.is_empty() {
            return Ok(None);
        }
        for listener in &listeners {
            tracing::info!(address = listener.address(), "serving metrics");
        }
        let connections_max = ConnectionLimits::of_process(parts.threads).metrics;
        let (listener_server, stop) = MetricsListener::new(listeners, parts.clock, connections_max);
        // The mailbox after those of the connection threads belongs to this thread.
        let thread_index = parts.threads;
        let mut parts = parts.clone();
        // These listeners keep no statistics, and serve no console.
        parts.extras.insight = None;
        let serve = move |on_started: &dyn Fn()| {
            listener_server.run(|| {
                let services = parts.services(thread_index, options);
                on_started();
                services
            })
        };
        let thread = serving_thread::spawn("metrics".to_owned(), serve)?;
        Ok(Some(Self {
            stop,
            thread: Some(thread),
        }))
    }
}

impl Drop for MetricsServer {
    fn drop(&mut self) {
        self.stop.stop();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
