//! Threads of a node, whose panic stops it.
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;
use quorate_proto::TXN_STACK_BYTES;

use crate::error::Failure;
use crate::queue::{Event, Queue};
use crate::tasks::Task;

/// Threads that are waited for together. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Workers {
    queue: Queue,
    threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

impl Workers {
    /// Creates a group without threads. A panic of one is reported to `queue`.
    pub(crate) fn new(queue: &Queue) -> Self {
        Self {
            queue: queue.clone(),
            threads: Arc::default(),
        }
    }

    /// Runs `work` on a new thread.
    pub(crate) fn spawn<P>(
        &self,
        task: Task<P>,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        self.spawn_boxed(task.name(), Box::new(work))
    }

    fn spawn_boxed(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        let queue = self.queue.clone();
        let run = move || {
            if catch_unwind(AssertUnwindSafe(work)).is_err() {
                queue.push(Event::Fatal(Failure::Panic));
            }
        };
        // The thread that syncs the log may apply entries too, which needs a large stack.
        let builder = thread::Builder::new().stack_size(TXN_STACK_BYTES);
        let thread = builder.name(name.to_owned()).spawn(run)?;
        let mut threads = self.threads.lock();
        threads.retain(|thread| !thread.is_finished());
        threads.push(thread);
        Ok(())
    }

    /// Waits until all threads have ended.
    pub(crate) fn join(&self) {
        let next = || self.threads.lock().pop();
        while let Some(thread) = next() {
            // The thread has caught its panic.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::queue::InboxBatch;

    #[test]
    fn panic_of_a_thread_is_a_failure_of_the_node() {
        let queue = Queue::default();
        let workers = Workers::new(&queue);
        workers.spawn(crate::tasks::CHORES, || {}).unwrap();
        workers
            .spawn(crate::tasks::SCRUB, || panic!("on purpose"))
            .unwrap();
        workers.join();
        let mut batch = InboxBatch::default();
        queue.wait_and_take(Instant::now(), None, false, &mut batch);
        assert!(matches!(batch.events[..], [Event::Fatal(Failure::Panic)]));
    }
}
