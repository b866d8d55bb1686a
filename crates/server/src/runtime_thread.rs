//! Threads that run nothing but a tokio runtime.
use std::{io, thread};

use quorate_proto::TXN_STACK_BYTES;
use tokio::runtime::{Builder, Handle};

/// Starts a tokio runtime on a separate thread, for as long as the process runs.
pub(crate) fn spawn_runtime(name: String) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::Builder::new()
        .name(name)
        .stack_size(TXN_STACK_BYTES)
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}
