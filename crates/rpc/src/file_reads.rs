//! Small reads that need the database file, run on the blocking pool.
//!
//! Such a read takes microseconds if the kernel has cached its pages, which is less than a thread switch. So the waiting reads of a
//! connection share one job. Reads of different connections never do, because each may also wait for the disk.
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_frontend::Status;
use quorate_frontend::connection_info::CallOrigin;
use tokio::sync::oneshot;

use crate::fair_semaphore::FairSemaphore;

/// Most jobs of one connection at a time.
pub(crate) const CONNECTION_JOBS_MAX: usize = 4;

/// Most reads of one job.
const JOB_READS_MAX: usize = 32;

/// Time after which a job begins no further read, so that its results are sent.
const JOB_TIME: Duration = Duration::from_millis(1);

/// A read. It returns the function that hands its result over on the connection thread.
type Read = Box<dyn FnOnce() -> Box<dyn FnOnce() + Send> + Send>;

/// The file reads of one connection thread.
pub(crate) struct FileReads {
    permits: Arc<FairSemaphore>,
    connections: RefCell<BTreeMap<u64, Queue>>,
}

#[derive(Default)]
struct Queue {
    /// **Limit:** one for each call or watcher. The next job drops those whose caller has left.
    reads: VecDeque<Read>,
    jobs: usize,
    /// True if one of the jobs has not taken its reads yet.
    has_new_job: bool,
}

impl FileReads {
    pub(crate) fn new(permits: Arc<FairSemaphore>) -> Rc<Self> {
        let connections = RefCell::default();
        Rc::new(Self {
            permits,
            connections,
        })
    }

    /// Queues a read at once. It is skipped if the future is dropped before it begins. Fails only if the runtime shuts down.
    pub(crate) fn run<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        self: &Rc<Self>,
        origin: CallOrigin,
        read: F,
    ) -> impl Future<Output = Result<T, Status>> + use<T, F> {
        let (sender, receiver) = oneshot::channel();
        let read: Read = Box::new(move || {
            let result = (!sender.is_closed()).then(read);
            Box::new(move || drop(result.map(|result| sender.send(result))))
        });
        self.with_queue(origin, |queue| queue.reads.push_back(read));
        async { receiver.await.map_err(|_| Status::STOPPED) }
    }

    /// Changes the queue of a connection, and then starts a job if it needs one.
    fn with_queue<T>(
        self: &Rc<Self>,
        mut origin: CallOrigin,
        change: impl FnOnce(&mut Queue) -> T,
    ) -> T {
        let mut connections = self.connections.borrow_mut();
        let queue = connections.entry(origin.connection).or_default();
        let result = change(queue);
        if !queue.reads.is_empty() && !queue.has_new_job && queue.jobs < CONNECTION_JOBS_MAX {
            (queue.jobs, queue.has_new_job) = (queue.jobs + 1, true);
            // The job serves several calls.
            origin.deadline = None;
            tokio::task::spawn_local(self.clone().run_job(origin));
        } else if queue.jobs == 0 {
            connections.remove(&origin.connection);
        }
        result
    }

    async fn run_job(self: Rc<Self>, origin: CallOrigin) {
        let permit = self.permits.acquire(origin).await;
        let mut reads = self.with_queue(origin, |queue| {
            queue.has_new_job = false;
            let count = queue.reads.len().min(JOB_READS_MAX);
            VecDeque::from_iter(queue.reads.drain(..count))
        });
        let job = tokio::task::spawn_blocking(move || {
            let (_permit, begun, mut done) = (permit, Instant::now(), Vec::new());
            while let Some(read) = reads.pop_front() {
                done.push(read());
                if begun.elapsed() >= JOB_TIME {
                    break;
                }
            }
            (done, reads)
        });
        let (done, left) = job.await.unwrap_or_default();
        done.into_iter().for_each(|hand_over| hand_over());
        self.with_queue(origin, |queue| {
            queue.jobs -= 1;
            left.into_iter()
                .rev()
                .for_each(|read| queue.reads.push_front(read));
        });
    }
}
