//! Former names and places of public items, for programs that still use them. A trait has no alias, and the variants of an
//! enum cannot be imported through one, so both are exported a second time.

use crate::{
    ApiServer, ConnectionThread, DefragmentGuard, LeaderFuture, LocalBoxFuture, Mailboxes,
    MaintenanceMetrics, MetricsListener, MetricsOptions, RequestStream, ResponseSink, TextEncoder,
};

/// Former name of [`DefragmentEvent`](crate::DefragmentEvent).
#[doc(hidden)]
pub use crate::DefragmentEvent as DefragmentNews;
/// Former name of [`LeaderClient`](crate::LeaderClient).
#[doc(hidden)]
pub use crate::LeaderClient as Leader;
/// Former name of [`LeaderError`](crate::LeaderError).
#[doc(hidden)]
pub use crate::LeaderError as Refused;
/// Former name of [`MethodKind`](crate::MethodKind).
#[doc(hidden)]
pub use crate::MethodKind as Kind;
/// Former name of [`MethodLookup`](crate::MethodLookup).
#[doc(hidden)]
pub use crate::MethodLookup as Lookup;
/// Former name of [`UnaryResponse`](crate::UnaryResponse).
#[doc(hidden)]
pub use crate::UnaryResponse as Answer;

/// Former name of [`LeaderFuture`].
#[doc(hidden)]
#[deprecated(note = "renamed to `LeaderFuture`")]
pub type Asked<T> = LeaderFuture<T>;

/// Former name of [`DefragmentGuard`].
#[doc(hidden)]
#[deprecated(note = "renamed to `DefragmentGuard`")]
pub type Defragmenting<'a> = DefragmentGuard<'a>;

/// Former name of [`ApiServer`].
#[doc(hidden)]
#[deprecated(note = "renamed to `ApiServer`")]
pub type FrontDoor = ApiServer;

/// Former name of [`RequestStream`].
#[doc(hidden)]
#[deprecated(note = "renamed to `RequestStream`")]
pub type Inbound = RequestStream;

/// Former name of [`LocalBoxFuture`].
#[doc(hidden)]
#[deprecated(note = "renamed to `LocalBoxFuture`")]
pub type Later<T> = LocalBoxFuture<T>;

/// Former name of [`MaintenanceMetrics`].
#[doc(hidden)]
#[deprecated(note = "renamed to `MaintenanceMetrics`")]
pub type Maintenance = MaintenanceMetrics;

/// Former name of [`MetricsOptions`].
#[doc(hidden)]
#[deprecated(note = "renamed to `MetricsOptions`")]
pub type Measuring = MetricsOptions;

/// Former name of [`MetricsListener`].
#[doc(hidden)]
#[deprecated(note = "renamed to `MetricsListener`")]
pub type MetricsDoor = MetricsListener;

/// Former name of [`ResponseSink`].
#[doc(hidden)]
#[deprecated(note = "renamed to `ResponseSink`")]
pub type Outbound = ResponseSink;

/// Former name of [`quorate_background::Throttle`].
#[doc(hidden)]
#[deprecated(note = "renamed to `quorate_background::Throttle`")]
pub type Pace = quorate_background::Throttle;

/// Former place of [`quorate_background::Throttle`].
#[doc(hidden)]
#[deprecated(note = "moved to `quorate_background::Throttle`")]
pub type Throttle = quorate_background::Throttle;

/// Former name of [`TextEncoder`].
#[doc(hidden)]
#[deprecated(note = "renamed to `TextEncoder`")]
pub type Text = TextEncoder;

/// Former name of [`ConnectionThread`].
#[doc(hidden)]
#[deprecated(note = "renamed to `ConnectionThread`")]
pub type Worker = ConnectionThread;

/// Former name of [`quorate_background::lower_thread_priority`].
#[doc(hidden)]
#[deprecated(note = "renamed to `quorate_background::lower_thread_priority`")]
pub fn give_way() {
    quorate_background::lower_thread_priority();
}

/// Former place of [`quorate_background::lower_thread_priority`].
#[doc(hidden)]
#[deprecated(note = "moved to `quorate_background::lower_thread_priority`")]
pub fn lower_thread_priority() {
    quorate_background::lower_thread_priority();
}

impl Mailboxes {
    /// Former name of [`take_waiters_peak`](Self::take_waiters_peak).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `take_waiters_peak`")]
    pub fn take_most_waiting(&self) -> usize {
        self.take_waiters_peak()
    }
}
