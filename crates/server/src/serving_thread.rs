//! Start of a thread that creates its own runtime.
use std::io;
use std::sync::mpsc::channel;
use std::thread::{self, JoinHandle};

use quorate_proto::TXN_STACK_BYTES;

/// Runs `serve` on a new thread, and waits until it reports that it is serving, by calling its argument. It must not
/// fail after that call.
///
/// # Errors
/// The thread cannot be created, or `serve` fails before that call. The thread has ended then.
pub(crate) fn spawn(
    name: String,
    serve: impl FnOnce(&dyn Fn()) -> io::Result<()> + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let (report, reports) = channel();
    let builder = thread::Builder::new().name(name);
    let thread = builder.stack_size(TXN_STACK_BYTES).spawn(move || {
        let on_started = || drop(report.send(Ok(())));
        let ended = serve(&on_started);
        drop(report.send(ended));
    })?;
    let panicked = |_| Err(io::Error::other("it panicked"));
    match reports.recv().unwrap_or_else(panicked) {
        Ok(()) => Ok(thread),
        Err(error) => {
            drop(thread.join());
            Err(error)
        }
    }
}
