//! Threads that run nothing but a tokio runtime.
use std::io;
use std::thread::{self, JoinHandle};

use quorate_threads::STACK_BYTES;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A tokio runtime on a separate thread. Dropping it cancels the tasks, and waits for the thread.
#[derive(Debug)]
pub struct RuntimeThread {
    handle: Handle,
    /// Dropping the sender ends the thread.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl RuntimeThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// Returns an error if the system cannot start it.
    pub fn start(name: String) -> io::Result<Self> {
        Self::start_with_stack(name, STACK_BYTES)
    }

    /// Starts the thread, with a stack of this many bytes.
    ///
    /// # Errors
    /// As [`RuntimeThread::start`].
    pub fn start_with_stack(name: String, stack_bytes: usize) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new()
            .name(name)
            .stack_size(stack_bytes)
            .spawn(move || drop(runtime.block_on(stopped)))?;
        let running = Some((stop, thread));
        Ok(Self { handle, running })
    }

    /// Returns the handle of the runtime.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // Tokio catches the panics of tasks.
            let _ = thread.join();
        }
    }
}
