//! Former names and places of public items, for programs that still use them. A trait has no alias, and the variants of an
//! enum cannot be imported through one, so both are exported a second time.

use std::task::{Context, Poll};

use crate::{
    ApiServer, ConnectionThread, DefragmentGuard, LeaderFuture, LocalBoxFuture, Mailboxes,
    MaintenanceMetrics, MetricsListener, MetricsOptions, Registry, RequestStream, ResponseSink,
    TextEncoder,
};

/// Former name of [`DefragmentEvent`](crate::DefragmentEvent).
pub use crate::DefragmentEvent as DefragmentNews;
/// Former name of [`LeaderClient`](crate::LeaderClient).
pub use crate::LeaderClient as Leader;
/// Former name of [`LeaderError`](crate::LeaderError).
pub use crate::LeaderError as Refused;
/// Former name of [`MethodKind`](crate::MethodKind).
pub use crate::MethodKind as Kind;
/// Former name of [`MethodLookup`](crate::MethodLookup).
pub use crate::MethodLookup as Lookup;
/// Former name of [`UnaryResponse`](crate::UnaryResponse).
pub use crate::UnaryResponse as Answer;

/// Former name of [`LeaderFuture`].
#[deprecated(note = "renamed to `LeaderFuture`")]
pub type Asked<T> = LeaderFuture<T>;

/// Former name of [`DefragmentGuard`].
#[deprecated(note = "renamed to `DefragmentGuard`")]
pub type Defragmenting<'a> = DefragmentGuard<'a>;

/// Former name of [`ApiServer`].
#[deprecated(note = "renamed to `ApiServer`")]
pub type FrontDoor = ApiServer;

/// Former name of [`RequestStream`].
#[deprecated(note = "renamed to `RequestStream`")]
pub type Inbound = RequestStream;

/// Former name of [`LocalBoxFuture`].
#[deprecated(note = "renamed to `LocalBoxFuture`")]
pub type Later<T> = LocalBoxFuture<T>;

/// Former name of [`MaintenanceMetrics`].
#[deprecated(note = "renamed to `MaintenanceMetrics`")]
pub type Maintenance = MaintenanceMetrics;

/// Former name of [`MetricsOptions`].
#[deprecated(note = "renamed to `MetricsOptions`")]
pub type Measuring = MetricsOptions;

/// Former name of [`MetricsListener`].
#[deprecated(note = "renamed to `MetricsListener`")]
pub type MetricsDoor = MetricsListener;

/// Former name of [`ResponseSink`].
#[deprecated(note = "renamed to `ResponseSink`")]
pub type Outbound = ResponseSink;

/// Former name of [`quorate_background::Throttle`].
#[deprecated(note = "renamed to `quorate_background::Throttle`")]
pub type Pace = quorate_background::Throttle;

/// Former place of [`quorate_background::Throttle`].
#[deprecated(note = "moved to `quorate_background::Throttle`")]
pub type Throttle = quorate_background::Throttle;

/// Former name of [`TextEncoder`].
#[deprecated(note = "renamed to `TextEncoder`")]
pub type Text = TextEncoder;

/// Former name of [`ConnectionThread`].
#[deprecated(note = "renamed to `ConnectionThread`")]
pub type Worker = ConnectionThread;

/// Former name of [`quorate_background::lower_thread_priority`].
#[deprecated(note = "renamed to `quorate_background::lower_thread_priority`")]
pub fn give_way() {
    quorate_background::lower_thread_priority();
}

/// Former place of [`quorate_background::lower_thread_priority`].
#[deprecated(note = "moved to `quorate_background::lower_thread_priority`")]
pub fn lower_thread_priority() {
    quorate_background::lower_thread_priority();
}

impl Mailboxes {
    /// Former name of [`take_waiters_peak`](Self::take_waiters_peak).
    #[deprecated(note = "renamed to `take_waiters_peak`")]
    pub fn take_most_waiting(&self) -> usize {
        self.take_waiters_peak()
    }
}

impl MaintenanceMetrics {
    /// Former name of [`begin_defragment`](Self::begin_defragment).
    #[deprecated(note = "renamed to `begin_defragment`")]
    pub fn defragmenting(&self) -> DefragmentGuard<'_> {
        self.begin_defragment()
    }
}

impl Registry {
    /// Former name of [`with_options`](Self::with_options).
    #[deprecated(note = "renamed to `with_options`")]
    pub fn measuring(threads: usize, options: MetricsOptions) -> Self {
        Self::with_options(threads, options)
    }
}

impl ResponseSink {
    /// Former name of [`poll_ready`](Self::poll_ready).
    #[deprecated(note = "renamed to `poll_ready`")]
    pub fn poll_room(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_ready(cx)
    }
}
