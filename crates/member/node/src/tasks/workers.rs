//! Threads of a node, whose panic stops it.
//!
//! In an embedded member, a panic of the Raft loop or of a disk thread stops only that member. The program `quorate` aborts instead.
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_threads::{PoolOptions, ThreadPool};

use crate::error::Failure;
use crate::queue::{Event, Queue};
use crate::tasks::{JOBS, Task};

/// Number of threads that a node's pool keeps. Receiving a snapshot takes two.
const KEPT_JOB_THREADS: usize = 2;
const JOB_THREADS_MAX: usize = 512;

/// Threads that are waited for together, and a pool for jobs. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Workers {
    queue: Queue,
    threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
    pool: ThreadPool,
}

impl Workers {
    /// Creates a group without threads. A panic of one is reported to `queue`.
    pub(crate) fn new(queue: &Queue) -> Self {
        Self {
            queue: queue.clone(),
            threads: Arc::default(),
            pool: ThreadPool::new(PoolOptions {
                name: JOBS.name(),
                stack_bytes: JOBS.stack_bytes(),
                threads_max: JOB_THREADS_MAX,
            }),
        }
    }

    /// Starts the threads of the pool, so that no job needs a new one.
    pub(crate) fn start_pool(&self) -> io::Result<()> {
        self.pool.keep_threads(KEPT_JOB_THREADS)
    }

    pub(crate) fn pool(&self) -> &ThreadPool {
        &self.pool
    }

    /// Runs `work` on the pool.
    pub(crate) fn spawn_job(
        &self,
        task: Task,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        self.pool
            .spawn(task.name(), self.reporting_panic(Box::new(work)))
    }

    fn reporting_panic(&self, work: Box<dyn FnOnce() + Send>) -> impl FnOnce() + Send + 'static {
        let queue = self.queue.clone();
        move || {
            if catch_unwind(AssertUnwindSafe(work)).is_err() {
                queue.push(Event::Fatal(Failure::Panic));
            }
        }
    }

    /// Runs `work` on a new thread. Only the start of a node may call this.
    pub(crate) fn spawn<P>(
        &self,
        task: Task<P>,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let thread = thread::Builder::new()
            .name(task.name().to_owned())
            .stack_size(task.stack_bytes())
            .spawn(self.reporting_panic(Box::new(work)))?;
        self.threads.lock().push(thread);
        Ok(())
    }

    /// Waits until all threads and jobs have ended.
    pub(crate) fn join(&self) {
        let next = || self.threads.lock().pop();
        while let Some(thread) = next() {
            // The thread has caught its panic.
            let _ = thread.join();
        }
        self.pool.stop(Duration::MAX);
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
