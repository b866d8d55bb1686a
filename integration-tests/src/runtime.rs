//! Runtime for the asynchronous parts of blocking code.

use std::io;

use tokio::runtime::{Builder, Runtime};

/// Creates a runtime on the calling thread.
///
/// # Errors
/// The system has no descriptors left.
pub fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}
