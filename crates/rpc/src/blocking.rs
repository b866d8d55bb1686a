//! Work that would block a connection thread, run on the blocking pool.
use quorate_mvcc::{Error, ReadLimit};

use crate::fair_semaphore::FairSemaphore;
use crate::memory_budget::{BUDGET_KIB, MemoryPermit, RESPONSE_KIB_MAX, kib, reserve};
use crate::message::Message;
use crate::status::Status;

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

static PASSWORD_HASHES: FairSemaphore = FairSemaphore::new("password_hash", PERMITS_MIN);
static STORE_HASHES: FairSemaphore = FairSemaphore::new("store_hash", PERMITS_MIN);
static READS: FairSemaphore = FairSemaphore::new("large_read", PERMITS_MIN);
static SEMAPHORES: [&FairSemaphore; 3] = [&READS, &PASSWORD_HASHES, &STORE_HASHES];

/// Lets the process do as many large reads, password hashes and store hashes at once as it has processors.
pub(crate) fn use_processors(processors: usize) {
    for semaphore in SEMAPHORES {
        semaphore.grow_to(processors);
    }
}

/// Returns for each kind of work its name, and the number of calls that have ended while they waited for it.
pub(crate) fn unserved_calls() -> [(&'static str, u64); 3] {
    SEMAPHORES.map(FairSemaphore::unserved)
}

/// Drops a handle of the stores that a snapshot has replaced, on the blocking pool. The last handle frees the whole index and
/// closes the deleted database file, which takes long.
pub(crate) fn drop_on_pool(replaced: impl Send + 'static) {
    tokio::task::spawn_blocking(move || drop(replaced));
}

/// Hashes a password on the blocking pool. A hash that has not started is dropped if its caller goes away.
pub(crate) async fn hash_password_on_pool<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    run_on_pool(&PASSWORD_HASHES, work).await
}

/// Hashes the member's data on the blocking pool. It has a limit separate from [`hash_password_on_pool`], so that
/// logins do not wait for it.
pub(crate) async fn hash_store_on_pool<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    run_on_pool(&STORE_HASHES, work).await
}

/// Runs work on the blocking pool when the semaphore has a permit. The permit is held until the work ends, even if the
/// caller has gone away. Fails only if the runtime shuts down or the work panics.
async fn run_on_pool<T: Send + 'static>(
    semaphore: &'static FairSemaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let permit = semaphore.acquire().await;
    tokio::task::spawn_blocking(move || {
        let _turn = permit;
        work()
    })
    .await
    .map_err(|_| Status::STOPPED)
}

/// Runs a read on the blocking pool, after waiting for one of the read permits that all connections share fairly.
async fn read_in_turn<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    run_on_pool(&READS, read).await
}

/// Runs one step of a large read on the blocking pool, after waiting for a read permit.
pub(crate) async fn step_on_pool<T: Send + 'static>(
    step: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Status> {
    read_in_turn(step).await?.map_err(|error| match error {
        // Steps have no limit of bytes.
        Error::TooLarge => Status::READS_TOO_MUCH,
        error => error.into(),
    })
}

/// Runs `read`, which returns an encoded response and any extra value, on the blocking pool. Waits while memory is low, and
/// repeats the read with a higher limit if it is too large. The memory stays reserved until the response is sent.
pub(crate) async fn read_on_pool<M: Send + 'static>(
    read: impl Fn(ReadLimit) -> Result<(Message, M), Error> + Send + 'static,
) -> Result<(Message, M), Status> {
    let result = read_with_growing_budget(RESPONSE_KIB_MAX, read).await?;
    let ((message, extra), permit) = result.ok_or(Status::ANSWER_TOO_LARGE)?;
    Ok((message.with_permit(permit), extra))
}

/// Repeats a read with more and more memory, up to `kib_max`. Returns the result with its reserved memory, or `None` if
/// even the last attempt needs more.
pub(crate) async fn read_with_growing_budget<T: Send + 'static>(
    kib_max: u32,
    mut read: impl Fn(ReadLimit) -> Result<T, Error> + Send + 'static,
) -> Result<Option<(T, MemoryPermit)>, Status> {
    let kib_max = kib_max.min(RESPONSE_KIB_MAX);
    let first = ATTEMPTS_KIB.into_iter().take_while(|kib| *kib < kib_max);
    for budget_kib in first.chain([kib_max]) {
        let permit = reserve(budget_kib).await?;
        let limit = ReadLimit {
            bytes_max: budget_kib as usize * 1024,
            ..LARGE_READ
        };
        let made = read_in_turn(move || (read(limit), read, permit)).await?;
        let (result, room);
        (result, read, room) = made;
        match result {
            Ok(result) => return Ok(Some((result, room))),
            Err(Error::TooLarge) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

/// Reserves `bytes` of memory, and runs `work` on the blocking pool to create one chunk of a streamed response. Returns
/// the state that `work` hands back, and the chunk if there is one.
pub(crate) async fn read_chunk_on_pool<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> (T, Result<Option<Message>, Error>) + Send + 'static,
) -> Result<(T, Option<Message>), Status> {
    let permit = reserve(kib(bytes)).await?;
    let ((rest, piece), room) = read_in_turn(move || (work(), permit)).await?;
    Ok((rest, piece?.map(|chunk| chunk.with_permit(room))))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn run<T>(test: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(test)
    }

    #[test]
    fn permit_is_held_until_work_ends_even_if_caller_is_gone() {
        static TURNS: FairSemaphore = FairSemaphore::new("test", 1);
        run(async {
            let (begun, is_begun) = tokio::sync::oneshot::channel();
            let (end, is_ended) = std::sync::mpsc::channel::<()>();
            let mut work = Box::pin(run_on_pool(&TURNS, move || {
                let _ = begun.send(());
                is_ended.recv().unwrap();
            }));
            tokio::select! {
                _ = &mut work => unreachable!("it is told to end below"),
                begun = is_begun => begun.unwrap(),
            }
            drop(work);
            assert!(TURNS.acquire().now_or_never().is_none());
            end.send(()).unwrap();
            TURNS.acquire().await;
        });
    }

    #[test]
    fn as_many_hashes_run_at_once_as_there_are_processors() {
        use_processors(8);
        let all_run = std::sync::Arc::new(std::sync::Barrier::new(8));
        let hashes = (0..8).map(|_| {
            let all_run = all_run.clone();
            hash_password_on_pool(move || all_run.wait().is_leader())
        });
        let leaders = run(futures_util::future::try_join_all(hashes)).unwrap();
        assert_eq!(leaders.into_iter().filter(|is| *is).count(), 1);
    }
}
