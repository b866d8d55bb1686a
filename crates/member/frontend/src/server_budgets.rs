//! Memory budgets that all connection threads share.
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use quorate_http2::WindowBudget;

use crate::dismissals::Dismissals;
use crate::memory_budget::MemoryBudget;
use crate::options::Options;
use crate::request_budget::RequestBudget;

/// Number of connections whose initial windows together are as large as [`Options::window_bytes`].
const INITIAL_WINDOWS: usize = 128;

/// Smallest and largest initial window of a connection, in bytes.
const INITIAL_WINDOW_BYTES_MIN: u32 = 64 << 10;
const INITIAL_WINDOW_BYTES_MAX: u32 = 1 << 20;

/// Budgets of an API server. The limits that [`Options`] has for each thread are added up, since the connections of one thread
/// may need more than those of the others.
#[derive(Clone, Debug)]
pub(crate) struct ServerBudgets {
    pub(crate) requests: Arc<RequestBudget>,
    pub(crate) responses: Arc<MemoryBudget>,
    pub(crate) windows: Arc<WindowBudget>,
    /// Window that each connection has without the budget, in bytes.
    pub(crate) initial_window_bytes: u32,
    pub(crate) unsent_max_bytes: usize,
    /// Bytes of unread responses: all, and those without reserved memory.
    pub(crate) unsent: [Arc<AtomicUsize>; 2],
    pub(crate) streams_max: usize,
    /// Sum for the calls in progress.
    pub(crate) streams: Arc<AtomicUsize>,
    pub(crate) dismissals: Arc<Dismissals>,
}

impl ServerBudgets {
    pub(crate) fn new(options: &Options) -> Self {
        let of_all = |bytes: usize| bytes.saturating_mul(options.threads);
        let initial = u32::try_from(options.window_bytes / INITIAL_WINDOWS).unwrap_or(u32::MAX);
        let requests = RequestBudget::new(of_all(options.thread_unfinished_max_bytes));
        Self {
            requests: Arc::new(requests),
            responses: Arc::new(MemoryBudget::new(options.response_bytes)),
            windows: Arc::new(WindowBudget::new(options.window_bytes)),
            initial_window_bytes: initial.clamp(INITIAL_WINDOW_BYTES_MIN, INITIAL_WINDOW_BYTES_MAX),
            unsent_max_bytes: of_all(options.thread_unsent_max_bytes),
            unsent: Default::default(),
            streams_max: of_all(options.thread_streams_max),
            streams: Arc::default(),
            dismissals: Arc::default(),
        }
    }
}
