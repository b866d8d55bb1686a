//! Work that would block a connection thread, run on the blocking pool.
use std::any::Any;
use std::sync::Arc;

use quorate_frontend::connection_info::CallOrigin;
use quorate_frontend::memory_budget::{
    BUDGET_KIB, ConnectionUsage, MemoryPermit, RESPONSE_KIB_MAX, kib,
};
use quorate_frontend::{Message, Registry, Status};
use quorate_mvcc::{Error, ReadLimit};
use quorate_proto::TXN_STACK_BYTES;
use quorate_threads::{PoolOptions, ThreadPool};

use crate::fair_semaphore::FairSemaphore;

/// Least number of permits for each kind of work, so that a long piece of work does not hold up all others.
const PERMITS_MIN: usize = 2;

/// Memory for each attempt of a large read but the last, in KiB. A read that needs more starts again with more.
const ATTEMPTS_KIB: [u32; 3] = [16 * 1024, 128 * 1024, BUDGET_KIB / 2];

/// Limit for one step of a large read, so that it ends.
pub(crate) const LARGE_READ: ReadLimit = ReadLimit {
    keys_max: 50_000_000,
    bytes_max: usize::MAX,
};

/// Limit up to which reads run on the connection thread itself.
pub(crate) const SMALL_READ: ReadLimit = ReadLimit {
    keys_max: 1_024,
    bytes_max: 384 * 1024,
};

/// Permits of a member for each kind of work.
#[derive(Clone, Debug)]
pub(crate) struct WorkPermits {
    reads: Arc<FairSemaphore>,
    password_hashes: Arc<FairSemaphore>,
    store_hashes: Arc<FairSemaphore>,
}

impl WorkPermits {
    /// Lets the member do as many large reads, password hashes and store hashes at once as it has processors, and at
    /// least `PERMITS_MIN` of each.
    pub(crate) fn new(registry: &Registry) -> Self {
        // There is a connection thread for each processor. The registry counts one more, for the metrics listeners.
        let processors = registry.threads().saturating_sub(1);
        let semaphore = |work| {
            let semaphore = FairSemaphore::new(work, PERMITS_MIN, registry.unserved_calls(work));
            semaphore.grow_to(processors);
            semaphore
        };
        Self {
            reads: semaphore("large_read"),
            password_hashes: semaphore("password_hash"),
            store_hashes: semaphore("store_hash"),
        }
    }
}

const THREAD_NAME: &str = "blocking";

/// Creates the threads of a member's blocking pool. The permits limit their number.
pub(crate) fn new_threads() -> ThreadPool {
    ThreadPool::new(PoolOptions {
        name: THREAD_NAME,
        // Large reads include transactions.
        stack_bytes: TXN_STACK_BYTES,
        threads_max: usize::MAX,
    })
}

/// One call's handle of the blocking pool. The call's work takes turns with that of other connections, and the memory
/// that it reserves is charged to its connection.
#[derive(Clone, Debug)]
pub(crate) struct BlockingPool {
    pub(crate) threads: ThreadPool,
    pub(crate) permits: WorkPermits,
    pub(crate) origin: CallOrigin,
    pub(crate) usage: Arc<ConnectionUsage>,
}

/// Drops a handle of the stores that a snapshot has replaced, on the blocking pool. The last handle frees the whole index and
/// closes the deleted database file, which takes long.
pub(crate) fn drop_on_pool(threads: &ThreadPool, replaced: impl Send + 'static) {
    // If the pool refuses the job, the handle is dropped here.
    let _ = threads.spawn(THREAD_NAME, move || drop(replaced));
}

impl BlockingPool {
    /// Hashes a password on the blocking pool. A hash that has not started is dropped if its caller goes away.
    pub(crate) async fn hash_password<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.run(&self.permits.password_hashes, work).await
    }

    /// Hashes the member's data on the blocking pool. It has a limit separate from [`Self::hash_password`], so that
    /// logins do not wait for it.
    pub(crate) async fn hash_store<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.run(&self.permits.store_hashes, work).await
    }

    /// Runs work on the blocking pool when the semaphore has a permit. The permit is held until the work ends, even if the
    /// caller has gone away. Fails only if the member stops or the work panics.
    async fn run<T: Send + 'static>(
        &self,
        semaphore: &Arc<FairSemaphore>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let work = Box::new(move || Box::new(work()) as Box<dyn Any + Send>);
        let result = self.run_boxed(semaphore, work).await?.downcast();
        Ok(*result.expect("the work has returned this type"))
    }

    /// Does the work of [`Self::run`] without its types, so that the pool's job is compiled once.
    async fn run_boxed(
        &self,
        semaphore: &Arc<FairSemaphore>,
        work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
    ) -> Result<Box<dyn Any + Send>, Status> {
        let permit = semaphore.acquire(self.origin).await;
        self.threads
            .run(move || {
                let _turn = permit;
                work()
            })
            .await
            .map_err(|_| Status::STOPPED)
    }

    /// Runs a read on the blocking pool, after waiting for one of the read permits that all connections share fairly.
    async fn read_in_turn<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.run(&self.permits.reads, read).await
    }

    /// Runs one step of a large read on the blocking pool, after waiting for a read permit.
    pub(crate) async fn step<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Status> {
        self.read_in_turn(step).await?.map_err(|error| match error {
            // Steps have no byte limit, so the read has exceeded the key limit of `LARGE_READ`.
            Error::TooLarge => Status::READS_TOO_MUCH,
            error => error.into(),
        })
    }

    /// Runs `read`, which returns an encoded response and any extra value, on the blocking pool. Waits while memory is low, and
    /// repeats the read with a higher limit if it is too large. The memory stays reserved until the response is sent.
    pub(crate) async fn read<M: Send + 'static>(
        &self,
        read: impl Fn(ReadLimit) -> Result<(Message, M), Error> + Send + 'static,
    ) -> Result<(Message, M), Status> {
        let result = self
            .read_with_growing_budget(RESPONSE_KIB_MAX, read)
            .await?;
        let ((message, extra), permit) = result.ok_or(Status::ANSWER_TOO_LARGE)?;
        Ok((message.with_permit(permit), extra))
    }

    /// Repeats a read with more and more memory, up to `kib_max`. Returns the result with its reserved memory, or `None` if
    /// even the last attempt needs more.
    pub(crate) async fn read_with_growing_budget<T: Send + 'static>(
        &self,
        kib_max: u32,
        mut read: impl Fn(ReadLimit) -> Result<T, Error> + Send + 'static,
    ) -> Result<Option<(T, MemoryPermit)>, Status> {
        let kib_max = kib_max.min(RESPONSE_KIB_MAX);
        let smaller_budgets = ATTEMPTS_KIB.into_iter().take_while(|kib| *kib < kib_max);
        for budget_kib in smaller_budgets.chain([kib_max]) {
            let permit = self.usage.reserve(budget_kib).await?;
            let limit = ReadLimit {
                bytes_max: budget_kib as usize * 1024,
                ..LARGE_READ
            };
            // The job owns the permit, so the memory stays reserved even if the caller is dropped. It hands `read` back
            // for the next attempt.
            let attempt = move || (read(limit), read, permit);
            let (result, returned_read, permit) = self.read_in_turn(attempt).await?;
            read = returned_read;
            match result {
                Ok(result) => return Ok(Some((result, permit))),
                Err(Error::TooLarge) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// Reserves `bytes` of memory, and runs `work` on the blocking pool to create one chunk of a streamed response. Returns
    /// the state that `work` hands back, and the chunk if there is one.
    pub(crate) async fn read_chunk<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> (T, Result<Option<Message>, Error>) + Send + 'static,
    ) -> Result<(T, Option<Message>), Status> {
        let permit = self.usage.reserve(kib(bytes)).await?;
        // The job owns the permit, so the memory stays reserved even if the caller is dropped.
        let ((state, chunk), permit) = self.read_in_turn(move || (work(), permit)).await?;
        let chunk = chunk?.map(|chunk| chunk.with_permit(permit));
        Ok((state, chunk))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt as _;
    use quorate_proto::etcdserverpb::PutResponse;

    use super::*;

    /// Returns the pool of a new member with this many processors.
    pub(crate) fn pool(processors: usize) -> BlockingPool {
        BlockingPool {
            threads: new_threads(),
            permits: WorkPermits::new(&Registry::new(processors + 1)),
            origin: CallOrigin::UNKNOWN,
            usage: ConnectionUsage::new(Arc::default()),
        }
    }

    fn run<T>(test: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(test)
    }

    #[test]
    fn permit_is_held_until_work_ends_even_if_caller_is_gone() {
        let pool = pool(1);
        let turns = FairSemaphore::new("test", 1, Arc::default());
        run(async {
            let (begun, is_begun) = tokio::sync::oneshot::channel();
            let (end, is_ended) = std::sync::mpsc::channel::<()>();
            let mut work = Box::pin(pool.run(&turns, move || {
                let _ = begun.send(());
                is_ended.recv().unwrap();
            }));
            tokio::select! {
                _ = &mut work => unreachable!("it is told to end below"),
                begun = is_begun => begun.unwrap(),
            }
            drop(work);
            assert!(turns.acquire(pool.origin).now_or_never().is_none());
            end.send(()).unwrap();
            turns.acquire(pool.origin).await;
        });
    }

    #[test]
    fn as_many_hashes_run_at_once_as_there_are_processors() {
        let pool = pool(8);
        let all_run = Arc::new(std::sync::Barrier::new(8));
        let hashes = (0..8).map(|_| {
            let all_run = all_run.clone();
            pool.hash_password(move || all_run.wait().is_leader())
        });
        let leaders = run(futures_util::future::try_join_all(hashes)).unwrap();
        assert_eq!(leaders.into_iter().filter(|is| *is).count(), 1);
    }

    /// Reads a response that needs `needed_mib` MiB. Also returns the number of attempts.
    async fn read(
        pool: &BlockingPool,
        needed_mib: usize,
    ) -> (Result<(Message, ()), Status>, usize) {
        let attempts = Arc::new(AtomicUsize::new(0));
        let counted = attempts.clone();
        let read = pool.read(move |limit| {
            counted.fetch_add(1, Ordering::SeqCst);
            if limit.bytes_max < needed_mib << 20 {
                return Err(Error::TooLarge);
            }
            Ok((Message::encode(&PutResponse::default()), ()))
        });
        (read.await, attempts.load(Ordering::SeqCst))
    }

    #[tokio::test]
    async fn reserved_memory_grows_per_attempt_and_is_freed_with_response() {
        let pool = pool(1);
        let budget = pool.usage.budget();
        let all = BUDGET_KIB as usize;
        let (answer, attempts) = read(&pool, 20).await;
        let (message, ()) = answer.unwrap();
        assert_eq!((attempts, budget.free_kib()), (2, all - 1));
        let copy = message.clone();
        drop(message);
        assert_eq!(budget.free_kib(), all - 1);
        drop(copy);
        assert_eq!(budget.free_kib(), all);

        // No read reserves more than the limit for one response, however large its response would be.
        let (refused, attempts) = read(&pool, RESPONSE_KIB_MAX as usize / 1024 + 1).await;
        assert_eq!(
            (refused.unwrap_err(), attempts),
            (Status::ANSWER_TOO_LARGE, 4)
        );
        assert_eq!(budget.free_kib(), all);

        // Unread responses of other connections block neither large nor small reads.
        let other = ConnectionUsage::new(budget.clone());
        let _unread = other.try_reserve(all * 1024 / 8).unwrap();
        let (large, attempts) = read(&pool, 600).await;
        assert!(large.is_ok() && attempts == 4);
    }
}
