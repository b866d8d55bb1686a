//! Background work of the services, in steps on the blocking pool.
use std::sync::Arc;
use std::time::Instant;

use quorate_background::{Throttle, with_long_time_slice};
use quorate_frontend::Status;
use quorate_threads::ThreadPool;
use tokio::sync::Semaphore;

/// Background work of a member. It runs one step at a time.
#[derive(Debug)]
pub(crate) struct BackgroundWork {
    threads: ThreadPool,
    turn: Arc<Semaphore>,
}

impl BackgroundWork {
    pub(crate) fn new(threads: ThreadPool) -> Self {
        let turn = Arc::new(Semaphore::new(1));
        Self { threads, turn }
    }

    /// Runs `work` on `state`, then pauses as long as `throttle` asks. Returns the state and the result of `work`.
    pub(crate) async fn run_step<T: Send + 'static, R: Send + 'static>(
        &self,
        throttle: &mut Throttle,
        mut state: T,
        work: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> Result<(T, R), Status> {
        let timed_work = move || {
            let begun = Instant::now();
            let result = work(&mut state);
            (state, result, begun.elapsed())
        };
        let (state, result, work_time) = self.run(timed_work).await?;
        let pause = throttle.delay_after(work_time);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        Ok((state, result))
    }

    /// Runs `work` on the pool after the previous step has ended. Skips it if the caller is dropped before that.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let job = self.threads.run(move || {
            let _turn = turn;
            with_long_time_slice(work)
        });
        job.await.map_err(|_| Status::STOPPED)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use rustix::process::getpriority_process;

    use super::*;
    use crate::blocking::new_threads;

    #[tokio::test]
    async fn background_work_runs_on_another_thread_with_the_usual_priority() {
        let background = BackgroundWork::new(new_threads());
        let id_and_nice = || {
            let thread = rustix::thread::gettid();
            let nice = getpriority_process(Some(thread)).unwrap();
            (thread, nice)
        };
        let before = id_and_nice();
        let during = background.run(id_and_nice).await.unwrap();
        assert_ne!(during.0, before.0);
        assert_eq!(during.1, before.1);
        assert_eq!(id_and_nice(), before);
    }

    #[tokio::test]
    async fn background_thread_ends_with_its_owner() {
        let background = BackgroundWork::new(new_threads());
        let id = background.run(rustix::thread::gettid).await.unwrap();
        let task = std::path::PathBuf::from(format!("/proc/self/task/{}", id.as_raw_nonzero()));
        assert!(task.exists());
        drop(background);
        let ended = async {
            while task.exists() {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
        };
        let ended = tokio::time::timeout(std::time::Duration::from_secs(60), ended);
        ended.await.expect("the thread has ended");
    }

    #[tokio::test]
    async fn cancelled_background_work_never_starts() {
        let background = BackgroundWork::new(new_threads());
        let (go, gone) = mpsc::channel::<()>();
        let (started, has_started) = mpsc::channel();
        let mut first = Box::pin(background.run(move || gone.recv()));
        let mut second = Box::pin(background.run(move || started.send(())));
        tokio::select! {
            biased;
            _ = &mut first => unreachable!("it is told to end below"),
            _ = &mut second => unreachable!("it stands behind"),
            () = std::future::ready(()) => {}
        }
        drop(second);
        go.send(()).unwrap();
        first.await.unwrap().unwrap();
        background.run(|| ()).await.unwrap();
        assert!(has_started.try_recv().is_err());
    }
}
