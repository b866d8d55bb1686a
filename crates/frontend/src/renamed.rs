//! Former names of methods, for programs that still use them.

use std::task::{Context, Poll};

use crate::{DefragmentGuard, MaintenanceMetrics, MetricsOptions, Registry, ResponseSink};

impl MaintenanceMetrics {
    /// Former name of [`begin_defragment`](Self::begin_defragment).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `begin_defragment`")]
    pub fn defragmenting(&self) -> DefragmentGuard<'_> {
        self.begin_defragment()
    }
}

impl Registry {
    /// Former name of [`with_options`](Self::with_options).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_options`")]
    pub fn measuring(threads: usize, options: MetricsOptions) -> Self {
        Self::with_options(threads, options)
    }
}

impl ResponseSink {
    /// Former name of [`poll_ready`](Self::poll_ready).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `poll_ready`")]
    pub fn poll_room(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_ready(cx)
    }
}
