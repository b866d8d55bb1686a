//! Small reads that need the database file, run on a blocking pool of their own.
//!
//! Such a read takes microseconds if the kernel has cached its pages, which is less than a thread switch. So the waiting reads of a
//! connection share one job. Reads of different connections never do, because each may also wait for the disk.
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_frontend::connection_info::CallOrigin;
use quorate_frontend::send_buffer::Room;
use quorate_frontend::{Registry, Status};
use quorate_proto::TXN_STACK_BYTES;
use quorate_threads::{PoolOptions, ThreadPool};
use tokio::sync::oneshot;

use crate::fair_semaphore::FairSemaphore;

/// Smallest and largest number of threads. The allocator keeps several MiB for each.
const THREADS_MIN: usize = 4;
const THREADS_MAX: usize = 16;

/// One connection may use the threads, divided by this number.
const CONNECTION_DIVISOR: usize = 4;

/// Most reads of one job.
const JOB_READS_MAX: usize = 32;

/// Time after which a job begins no further read, so that its results are sent.
const JOB_TIME: Duration = Duration::from_millis(1);

/// A read. It gets the result of [`Queue::room`], and returns the function that hands its result over on the connection thread.
type Read = Box<dyn FnOnce(Room) -> Box<dyn FnOnce() + Send> + Send>;

/// The threads that all connection threads of a member share.
#[derive(Debug)]
pub(crate) struct FileThreads {
    pub(crate) pool: ThreadPool,
    permits: Arc<FairSemaphore>,
    count: usize,
}

impl FileThreads {
    /// Creates the pool. The event log's budget is a share of the memory limit, so it serves to scale the pool to
    /// that limit: one thread for each MiB of `event_log_bytes`, between `THREADS_MIN` and `THREADS_MAX`.
    pub(crate) fn new(registry: &Registry, event_log_bytes: usize) -> Arc<Self> {
        let event_log_mib = event_log_bytes >> 20;
        let count = event_log_mib.clamp(THREADS_MIN, THREADS_MAX);
        Arc::new(Self {
            pool: ThreadPool::new(PoolOptions {
                name: "file-read",
                stack_bytes: TXN_STACK_BYTES,
                threads_max: count,
            }),
            permits: FairSemaphore::new("file_read", count, registry.unserved_calls("file_read")),
            count,
        })
    }
}

impl Drop for FileThreads {
    /// Waits for the running reads, which keep the database open.
    fn drop(&mut self) {
        self.pool.stop(Duration::MAX);
    }
}

/// The file reads of one connection thread.
pub(crate) struct FileReads {
    threads: Arc<FileThreads>,
    connections: RefCell<BTreeMap<u64, Queue>>,
}

#[derive(Default)]
struct Queue {
    /// **Limit:** one for each call or watcher. The next job drops those whose caller has left.
    reads: VecDeque<Read>,
    jobs: usize,
    /// True if one of the jobs has not taken its reads yet.
    has_new_job: bool,
    /// Tells how much room the connection has for more responses.
    room: Option<Box<dyn Fn() -> Room>>,
}

impl FileReads {
    pub(crate) fn new(threads: Arc<FileThreads>) -> Rc<Self> {
        let connections = RefCell::default();
        Rc::new(Self {
            threads,
            connections,
        })
    }

    /// Queues a read at once. It is skipped if the future is dropped before it begins. Fails only if the runtime shuts down.
    pub(crate) fn run<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        self: &Rc<Self>,
        origin: CallOrigin,
        read: F,
    ) -> impl Future<Output = Result<T, Status>> + use<T, F> {
        self.push(origin, None, |_| read())
    }

    /// Queues a read that creates a response, as [`Self::run`] does. `read` gets the result of `room` at the start of its job,
    /// so a waiting read needs no reservation. The running jobs can exceed the room by what each reads in [`JOB_TIME`], and
    /// one response.
    pub(crate) fn respond<T: Send + 'static, F: FnOnce(Room) -> T + Send + 'static>(
        self: &Rc<Self>,
        origin: CallOrigin,
        room: Box<dyn Fn() -> Room>,
        read: F,
    ) -> impl Future<Output = Result<T, Status>> + use<T, F> {
        self.push(origin, Some(room), read)
    }

    /// Adds `read` to the queue of its connection, and returns the future of its result.
    ///
    /// `room` tells how much send buffer space the connection has. That is the same for all its calls, so the queue
    /// keeps only the first one that it gets.
    fn push<T: Send + 'static, F: FnOnce(Room) -> T + Send + 'static>(
        self: &Rc<Self>,
        origin: CallOrigin,
        room: Option<Box<dyn Fn() -> Room>>,
        read: F,
    ) -> impl Future<Output = Result<T, Status>> + use<T, F> {
        let (sender, receiver) = oneshot::channel();
        let read: Read = Box::new(move |room| {
            if sender.is_closed() {
                // The caller has left, so there is nothing to read or to hand over.
                return Box::new(move || drop(sender));
            }
            let result = read(room);
            Box::new(move || drop(sender.send(result)))
        });
        self.with_queue(origin, |queue| {
            queue.reads.push_back(read);
            if queue.room.is_none() {
                queue.room = room;
            }
        });
        async { receiver.await.map_err(|_| Status::STOPPED) }
    }

    /// Changes the queue of a connection. Then starts a job if the queue needs one, or removes the queue if it is idle.
    fn with_queue<T>(
        self: &Rc<Self>,
        mut origin: CallOrigin,
        change: impl FnOnce(&mut Queue) -> T,
    ) -> T {
        let mut connections = self.connections.borrow_mut();
        let queue = connections.entry(origin.connection).or_default();
        let result = change(queue);
        let jobs_max = self.threads.count / CONNECTION_DIVISOR;
        let needs_job = !queue.reads.is_empty() && !queue.has_new_job;
        if needs_job && queue.jobs < jobs_max {
            queue.jobs += 1;
            queue.has_new_job = true;
            // The job serves several calls, so the deadline of this one does not apply.
            origin.deadline = None;
            tokio::task::spawn_local(self.clone().run_job(origin));
        } else if queue.jobs == 0 {
            connections.remove(&origin.connection);
        }
        result
    }

    /// Waits for a thread, runs a batch of the connection's reads on it, and hands their results over. Reads that do not
    /// start within [`JOB_TIME`] return to the front of the queue.
    async fn run_job(self: Rc<Self>, origin: CallOrigin) {
        let _permit = self.threads.permits.acquire(origin).await;
        let (mut reads, room) = self.with_queue(origin, Queue::take_batch);
        let job = self.threads.pool.run(move || {
            let begun = Instant::now();
            let mut hand_overs = Vec::new();
            while let Some(read) = reads.pop_front() {
                hand_overs.push(read(room));
                if begun.elapsed() >= JOB_TIME {
                    break;
                }
            }
            (hand_overs, reads)
        });
        let (hand_overs, unstarted_reads) = job.await.unwrap_or_default();
        for hand_over in hand_overs {
            hand_over();
        }
        // Let the callers queue their responses before the permit is released, so that the next job sees the remaining
        // room.
        tokio::task::yield_now().await;
        self.with_queue(origin, |queue| {
            queue.jobs -= 1;
            for read in unstarted_reads.into_iter().rev() {
                queue.reads.push_front(read);
            }
        });
    }
}

impl Queue {
    /// Takes the reads for a new job. Also returns the room that the connection has for their responses. If only one
    /// tiny response fits, the job gets one read, because all reads of a job are given the same room.
    fn take_batch(&mut self) -> (VecDeque<Read>, Room) {
        self.has_new_job = false;
        let room = match &self.room {
            Some(current_room) => current_room(),
            None => Room::Enough,
        };
        let reads_max = match room {
            Room::OneTinyResponse => 1,
            Room::Enough | Room::None => JOB_READS_MAX,
        };
        let count = self.reads.len().min(reads_max);
        (self.reads.drain(..count).collect(), room)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test]
    async fn room_is_checked_when_a_read_begins() {
        let reads = FileReads::new(FileThreads::new(&Registry::new(1), 4 << 20));
        let room = Rc::new(std::cell::Cell::new(Room::Enough));
        let check = room.clone();
        let queue_and_fill = async {
            let read = reads.respond(CallOrigin::UNKNOWN, Box::new(move || check.get()), |room| {
                room
            });
            room.set(Room::None);
            read.await.unwrap()
        };
        let found = tokio::task::LocalSet::new().run_until(queue_and_fill).await;
        assert_eq!(found, Room::None);
    }

    #[tokio::test]
    async fn small_memory_limit_allows_few_threads_for_any_number_of_connections() {
        let reads = FileReads::new(FileThreads::new(&Registry::new(1), 4 << 20));
        let read = |connection| {
            let origin = CallOrigin {
                connection,
                ..CallOrigin::UNKNOWN
            };
            reads.run(origin, || format!("{:?}", std::thread::current().id()))
        };
        let all = async { futures_util::future::try_join_all((0..500).map(read)).await };
        let threads = tokio::task::LocalSet::new().run_until(all).await.unwrap();
        assert!(BTreeSet::from_iter(threads).len() <= 4);
    }
}
