//! Tests of connections between members on the loopback interface.
#![allow(
    clippy::unwrap_used,
    reason = "a failure of a test's own set-up may panic"
)]

mod contacts;
mod etcd;
mod extensions;
mod faults;
mod image_directory;
mod member;
mod messages;
mod proxy;
mod slow_peers;
mod snapshot_formats;
mod statuses;
mod stream_timeouts;

use std::time::Duration;

/// Maximum time for any step. It is long, because the machine may be slow.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
