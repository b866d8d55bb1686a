//! Thread for background work of the services.
use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_background::{Throttle, lengthen_time_slice};
use quorate_frontend::{Code, Status};
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// Time that a stopping member waits for the step in progress.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Background thread of a member. It starts with the first job, and ends when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct BackgroundThread(Mutex<Option<Running>>);

#[derive(Debug)]
struct Running {
    /// **Limit:** one job per caller.
    jobs: mpsc::Sender<Job>,
    /// Disconnects when the thread has done its last job.
    ended: mpsc::Receiver<()>,
    thread: JoinHandle<()>,
}

impl BackgroundThread {
    /// Runs `work` on `state` on the background thread, then pauses as long as `throttle` asks. Returns the state and the
    /// result of `work`. The member runs one step at a time.
    pub(crate) async fn run_step<T: Send + 'static, R: Send + 'static>(
        &self,
        throttle: &mut Throttle,
        mut state: T,
        work: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> Result<(T, R), Status> {
        let done = self.run(move || {
            let begun = Instant::now();
            let done = work(&mut state);
            (state, done, begun.elapsed())
        });
        let (what, done, worked) = done.await?;
        let pause = throttle.delay_after(worked);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        Ok((what, done))
    }

    /// Runs work on the background thread. Work is skipped if its caller goes away before it starts.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (done, result) = oneshot::channel();
        let job = move || {
            if !done.is_closed() {
                let _ = done.send(work());
            }
        };
        self.submit(Box::new(job))
            .map_err(|e| Status::new(Code::Unknown, e.to_string()))?;
        // Receiving fails only if the thread panicked.
        result.await.map_err(|_| Status::STOPPED)
    }

    /// Queues a job for the background thread, and starts that thread if it is not running.
    fn submit(&self, job: Job) -> io::Result<()> {
        let mut running = self.0.lock();
        let job = match &*running {
            None => job,
            Some(running) => match running.jobs.send(job) {
                Ok(()) => return Ok(()),
                Err(mpsc::SendError(job)) => job,
            },
        };
        let ((jobs, queue), (alive, ended)) = (mpsc::channel::<Job>(), mpsc::channel());
        let builder = thread::Builder::new().name("background".to_owned());
        let thread = builder.spawn(move || {
            let _alive = alive;
            lengthen_time_slice();
            job();
            queue.into_iter().for_each(|job| job());
        })?;
        *running = Some(Running {
            jobs,
            ended,
            thread,
        });
        Ok(())
    }
}

impl Drop for BackgroundThread {
    fn drop(&mut self) {
        let Some(Running {
            jobs,
            ended,
            thread,
        }) = self.0.get_mut().take()
        else {
            return;
        };
        drop(jobs);
        // A step on a disk that hangs must not hold up the shutdown.
        if ended.recv_timeout(STOP_TIMEOUT) == Err(mpsc::RecvTimeoutError::Disconnected) {
            // A panic of the thread was reported when it happened.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn background_work_runs_on_one_thread_with_the_usual_priority() {
        let background = BackgroundThread::default();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let id_and_nice = || {
            let thread = rustix::thread::gettid();
            let nice = getpriority_process(Some(thread)).unwrap();
            (thread, nice)
        };
        let before = id_and_nice();
        let first = runtime.block_on(background.run(id_and_nice)).unwrap();
        let second = runtime.block_on(background.run(id_and_nice)).unwrap();
        assert_eq!(first, second);
        assert_ne!(first.0, before.0);
        assert_eq!(first.1, before.1);
        assert_eq!(id_and_nice(), before);
    }

    #[tokio::test]
    async fn background_thread_ends_with_its_owner() {
        let background = BackgroundThread::default();
        let id = background.run(rustix::thread::gettid).await.unwrap();
        let task = std::path::PathBuf::from(format!("/proc/self/task/{}", id.as_raw_nonzero()));
        assert!(task.exists());
        drop(background);
        let ended = async {
            while task.exists() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let ended = tokio::time::timeout(Duration::from_secs(60), ended);
        ended.await.expect("the thread has ended");
    }

    #[test]
    fn cancelled_background_work_never_starts() {
        let background = BackgroundThread::default();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.block_on(async {
            let (go, gone) = mpsc::channel::<()>();
            let mut first = Box::pin(background.run(move || gone.recv()));
            let mut second = Box::pin(background.run(|| unreachable!("its caller has gone")));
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
        });
    }
}
