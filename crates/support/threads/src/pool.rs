//! The pool, its queue and its threads.
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, thread};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

/// Time after which an idle thread ends, unless the pool keeps it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// Stack of a thread that does not recurse deeply, in bytes.
pub const STACK_BYTES: usize = 1 << 20;

/// Settings of a [`ThreadPool`].
#[derive(Clone, Copy, Debug)]
pub struct PoolOptions {
    /// Name of the threads.
    pub name: &'static str,
    /// Size of their stacks, in bytes.
    pub stack_bytes: usize,
    /// Number of threads beyond which the pool does not grow.
    pub threads_max: usize,
}

/// Threads that run jobs in the order of their arrival. Clones share them. They end when the last clone is dropped.
///
/// **Limit:** the queue has none. Each user limits its own jobs.
#[derive(Clone)]
pub struct ThreadPool(Arc<Owner>);

/// Stops the pool when it is dropped.
struct Owner(Arc<Shared>);

struct Shared {
    options: PoolOptions,
    state: Mutex<State>,
    /// Notified for a new job, and at the stop.
    has_work: Condvar,
    has_ended: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    /// Number of the threads that run a job.
    busy: usize,
    /// Number of threads that do not end when they are idle.
    kept: usize,
    is_stopped: bool,
}

struct Job {
    name: &'static str,
    work: Box<dyn FnOnce() + Send>,
}

impl ThreadPool {
    /// Creates a pool without threads.
    #[must_use]
    pub fn new(options: PoolOptions) -> Self {
        Self(Arc::new(Owner(Arc::new(Shared {
            options,
            state: Mutex::default(),
            has_work: Condvar::new(),
            has_ended: Condvar::new(),
        }))))
    }

    /// Starts `count` threads now, and keeps at least so many.
    ///
    /// # Errors
    /// The system refuses a thread.
    pub fn keep_threads(&self, count: usize) -> io::Result<()> {
        let shared = self.shared();
        let mut state = shared.state.lock();
        state.kept = count;
        while state.threads < count {
            shared.start_thread(&mut state)?;
        }
        Ok(())
    }

    /// Queues a job. Its thread has the name `name` meanwhile. If no thread is free, the pool tries to start one.
    ///
    /// # Errors
    /// The pool is stopped, or it has no thread and the system refuses one. The job is dropped then.
    pub fn spawn(
        &self,
        name: &'static str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let work = Box::new(work);
        self.shared().submit(Job { name, work }, Wait::Allowed)
    }

    /// Queues a job that another job on this pool waits for. It must get a thread at once, because all busy threads may
    /// be waiting for it.
    ///
    /// # Errors
    /// The pool is stopped, or no thread is free and none can be started. The job is dropped then.
    pub fn spawn_at_once(
        &self,
        name: &'static str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let work = Box::new(work);
        self.shared().submit(Job { name, work }, Wait::Forbidden)
    }

    /// Queues a job as [`ThreadPool::spawn`] does, and returns the future of its result. The job also runs if that is dropped.
    ///
    /// # Errors
    /// The future fails if the job cannot be queued, or if it panics.
    pub fn run<T, F>(&self, work: F) -> impl Future<Output = io::Result<T>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        let name = self.shared().options.name;
        let queued = self.spawn(name, move || drop(sender.send(work())));
        async move {
            queued?;
            result
                .await
                .map_err(|_| io::Error::other("a job has panicked"))
        }
    }

    /// Refuses further jobs, and waits until the queued ones are done, at most for `timeout`.
    pub fn stop(&self, timeout: Duration) {
        let shared = self.shared();
        shared.stop();
        let mut state = shared.state.lock();
        shared
            .has_ended
            .wait_while_for(&mut state, |state| state.threads > 0, timeout);
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.0.0
    }
}

impl fmt::Debug for ThreadPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared().options.fmt(f)
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Permission of a job to wait for a thread that runs another job.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    Allowed,
    Forbidden,
}

impl Shared {
    /// Queues a job, and starts a thread if none is free. A job that must not wait goes to the front of the queue.
    fn submit(self: &Arc<Self>, job: Job, wait: Wait) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.is_stopped {
            return Err(io::Error::other("the thread pool is stopped"));
        }
        let has_free_thread = state.busy + state.jobs.len() < state.threads;
        if !has_free_thread {
            let started = self.start_thread(&mut state);
            // Without a new thread, the job is accepted only if it may wait for a busy one.
            let can_wait = wait == Wait::Allowed && state.threads > 0;
            if !can_wait {
                started?;
            }
        }
        match wait {
            Wait::Allowed => state.jobs.push_back(job),
            Wait::Forbidden => state.jobs.push_front(job),
        }
        drop(state);
        self.has_work.notify_one();
        Ok(())
    }

    /// Adds a thread to the pool. Fails with `WouldBlock` if the pool has `threads_max` threads.
    fn start_thread(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        if state.threads >= self.options.threads_max {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let shared = Arc::clone(self);
        thread::Builder::new()
            .name(self.options.name.to_owned())
            .stack_size(self.options.stack_bytes)
            .spawn(move || shared.serve())?;
        state.threads += 1;
        Ok(())
    }

    /// Runs jobs until the pool stops, or no longer needs this thread.
    fn serve(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(job) = state.jobs.pop_front() {
                state.busy += 1;
                MutexGuard::unlocked(&mut state, || self.run_job(job));
                state.busy -= 1;
            } else if state.is_stopped {
                break;
            } else if state.threads <= state.kept {
                self.has_work.wait(&mut state);
            } else {
                let is_idle = self
                    .has_work
                    .wait_for(&mut state, IDLE_TIME_MAX)
                    .timed_out();
                if is_idle && state.jobs.is_empty() && state.threads > state.kept {
                    break;
                }
            }
        }
        state.threads -= 1;
        self.has_ended.notify_all();
    }

    /// Runs a job, during which the thread has the job's name. A panic of the job does not end the thread.
    fn run_job(&self, job: Job) {
        let has_own_name = job.name != self.options.name;
        if has_own_name {
            set_thread_name(job.name);
        }
        // The panic hook has reported it.
        let _ = catch_unwind(AssertUnwindSafe(job.work));
        if has_own_name {
            set_thread_name(self.options.name);
        }
    }

    fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.has_work.notify_all();
    }
}

/// Sets the name that profiles and `top` show for the calling thread.
fn set_thread_name(name: &str) {
    if let Ok(name) = std::ffi::CString::new(name) {
        let _ = rustix::thread::set_name(&name);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::mpsc::channel;

    use super::*;

    fn pool(threads_max: usize, stack_bytes: usize) -> ThreadPool {
        ThreadPool::new(PoolOptions {
            name: "test",
            stack_bytes,
            threads_max,
        })
    }

    #[tokio::test]
    async fn pool_grows_for_jobs_that_run_at_once() {
        let pool = pool(8, STACK_BYTES);
        let all_run = Arc::new(Barrier::new(8));
        let jobs = [(); 8].map(|()| {
            let all_run = Arc::clone(&all_run);
            pool.run(move || all_run.wait())
        });
        for job in jobs {
            job.await.unwrap();
        }
    }

    #[tokio::test]
    async fn job_waits_if_the_pool_cannot_grow_unless_it_must_start_at_once() {
        let pool = pool(1, STACK_BYTES);
        pool.keep_threads(1).unwrap();
        let (end, is_ended) = channel();
        let first = pool.run(move || is_ended.recv());
        let second = pool.run(|| 2);
        assert!(pool.spawn_at_once("third", || {}).is_err());
        end.send(()).unwrap();
        first.await.unwrap().unwrap();
        assert_eq!(second.await.unwrap(), 2);
    }

    #[tokio::test]
    async fn job_fails_if_the_system_refuses_the_first_thread() {
        let pool = pool(1, 1 << 60);
        assert!(pool.keep_threads(1).is_err());
        assert!(pool.run(|| {}).await.is_err());
    }

    #[tokio::test]
    async fn thread_outlives_the_panic_of_a_job() {
        let pool = pool(1, STACK_BYTES);
        assert!(pool.run(|| panic!("on purpose")).await.is_err());
        assert_eq!(pool.run(|| 1).await.unwrap(), 1);
    }

    #[test]
    fn stop_waits_for_queued_jobs_and_refuses_further_ones() {
        let pool = pool(1, STACK_BYTES);
        let (sender, done) = channel();
        for number in 0..100 {
            let sender = sender.clone();
            pool.spawn("job", move || sender.send(number).unwrap())
                .unwrap();
        }
        pool.stop(Duration::MAX);
        assert_eq!(Vec::from_iter(done.try_iter()), Vec::from_iter(0..100));
        assert!(pool.spawn("late", || {}).is_err());
    }
}
