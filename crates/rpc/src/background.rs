//! Thread for background work of the services.
use std::io;
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;
use quorate_background::{Throttle, lower_thread_priority};
use tokio::sync::oneshot;

use crate::status::{Code, Status};

type Job = Box<dyn FnOnce() + Send>;

/// Queue of the background thread that [`run`] uses, one for the whole process. **Limit:** one job per caller.
static JOBS: Mutex<Option<mpsc::Sender<Job>>> = Mutex::new(None);

/// Runs `work` on `state` on the background thread, then pauses as long as `throttle` asks. Returns the state and the
/// result of `work`. The process runs one step at a time.
pub(crate) async fn run_step<T: Send + 'static, R: Send + 'static>(
    throttle: &mut Throttle,
    mut state: T,
    work: impl FnOnce(&mut T) -> R + Send + 'static,
) -> Result<(T, R), Status> {
    let done = run(move || {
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

/// Runs work on the background thread of the process. Work is skipped if its caller goes away before it starts.
async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    let (done, result) = oneshot::channel();
    let job = move || {
        if !done.is_closed() {
            let _ = done.send(work());
        }
    };
    submit(Box::new(job)).map_err(|e| Status::new(Code::Unknown, e.to_string()))?;
    // Receiving fails only if the thread panicked.
    result.await.map_err(|_| Status::STOPPED)
}

/// Queues a job for the background thread, and starts that thread if it is not running.
fn submit(job: Job) -> io::Result<()> {
    let mut jobs = JOBS.lock();
    let job = match &*jobs {
        None => job,
        Some(jobs) => match jobs.send(job) {
            Ok(()) => return Ok(()),
            Err(mpsc::SendError(job)) => job,
        },
    };
    let (sender, queue) = mpsc::channel::<Job>();
    let builder = thread::Builder::new().name("background".to_owned());
    builder.spawn(move || {
        lower_thread_priority();
        job();
        queue.into_iter().for_each(|job| job());
    })?;
    *jobs = Some(sender);
    Ok(())
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn background_work_runs_on_one_low_priority_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let id_and_nice = || {
            let thread = rustix::thread::gettid();
            let nice = getpriority_process(Some(thread)).unwrap();
            (thread, nice)
        };
        let before = id_and_nice();
        let first = runtime.block_on(run(id_and_nice)).unwrap();
        let second = runtime.block_on(run(id_and_nice)).unwrap();
        assert_eq!(first, second);
        assert_ne!(first.0, before.0);
        assert!(first.1 >= before.1.max(10));
        assert_eq!(id_and_nice(), before);
    }

    #[test]
    fn cancelled_background_work_never_starts() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.block_on(async {
            let (go, gone) = mpsc::channel::<()>();
            let mut first = Box::pin(run(move || gone.recv()));
            let mut second = Box::pin(run(|| unreachable!("its caller has gone")));
            tokio::select! {
                biased;
                _ = &mut first => unreachable!("it is told to end below"),
                _ = &mut second => unreachable!("it stands behind"),
                () = std::future::ready(()) => {}
            }
            drop(second);
            go.send(()).unwrap();
            first.await.unwrap().unwrap();
            run(|| ()).await.unwrap();
        });
    }
}
