//! The method `Maintenance.Defragment`.
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_auth::Operation;
use quorate_backend::{
    DefragmentJob, DefragmentOptions, DefragmentResult, DefragmentStep, Error, Sizes,
};
use quorate_background::Throttle;
use quorate_frontend::{Call, Code, Message, Status, UnaryResponse};
use quorate_proto::etcdserverpb as pb;
use tokio::sync::OwnedSemaphorePermit;

use super::context::Context;

/// Pause before the next attempt while the server defragments by itself.
const BUSY_PAUSE: Duration = Duration::from_millis(20);
/// Longest time that the response waits while the space of the old file is freed.
const FREEING_WAIT: Duration = Duration::from_secs(1);

/// Progress of a defragmentation, for the log.
#[derive(Clone, Debug)]
pub enum DefragmentEvent {
    /// The defragmentation begins, with a database of these sizes.
    Started(Sizes),
    /// The defragmentation succeeded.
    Finished {
        /// Result of the defragmentation.
        what: DefragmentResult,
        /// Duration of the defragmentation.
        took: Duration,
    },
    /// The defragmentation failed with this error. The database is unchanged.
    Failed(String),
}

/// Function that receives defragmentation events.
type DefragmentCallback = dyn Fn(&DefragmentEvent) + Send + Sync;

/// Optional receiver of defragmentation events.
#[derive(Clone, Default)]
pub struct DefragmentLog(pub Option<Arc<DefragmentCallback>>);

impl std::fmt::Debug for DefragmentLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let is_there = self.0.is_some();
        f.debug_tuple("DefragmentLog").field(&is_there).finish()
    }
}

impl DefragmentLog {
    fn notify(&self, event: &DefragmentEvent) {
        if let Some(log) = &self.0 {
            log(event);
        }
    }
}

/// Defragments the member's database. Once begun, the work continues until it is done or the member stops, even if the
/// caller goes away. Otherwise a defragmentation that takes longer than its callers wait would never be finished.
pub(super) fn defragment(context: &Rc<Context>, call: &Call) -> UnaryResponse {
    let context = context.clone();
    let call = call.clone();
    UnaryResponse::later(async move {
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::Maintenance)?;
        let lock = context.resources.defragment_lock.clone();
        // Acquiring fails only if the runtime shuts down.
        let permit = lock.acquire_owned().await.map_err(|_| Status::STOPPED)?;
        let work = tokio::task::spawn_local(run(context, permit));
        work.await.map_err(|_| Status::STOPPED)?
    })
}

/// Runs one whole defragmentation, logs its progress, and returns the response. Holds `permit` until the work ends.
async fn run(context: Rc<Context>, permit: OwnedSemaphorePermit) -> Result<Message, Status> {
    let log = &context.options.defragment_log;
    let backend = context.handles.live.backend();
    // While this guard lives, the metrics and, if so configured, the health service report the defragmentation.
    let in_progress = context.registry.maintenance().begin_defragment();
    let begun = Instant::now();
    log.notify(&DefragmentEvent::Started(backend.sizes()));
    let background = &context.resources.background;
    let mut throttle = Throttle::new(context.handles.view.clone());
    let result = loop {
        let backend = context.handles.live.backend();
        let begin = move |(): &mut ()| backend.defragment(DefragmentOptions::default());
        let ((), started) = background.run_step(&mut throttle, (), begin).await?;
        match started {
            Ok(job) => break run_steps(&context, &mut throttle, job).await?,
            // An automatic defragmentation is running. Try again until it has ended.
            Err(Error::Defragmenting) => tokio::time::sleep(BUSY_PAUSE).await,
            Err(error) => break Err(error),
        }
    };
    drop(in_progress);
    drop(permit);
    match result {
        Ok(what) => {
            let took = begun.elapsed();
            log.notify(&DefragmentEvent::Finished { what, took });
            let header = context.header_since_3_8();
            Ok(context.encode(&pb::DefragmentResponse { header }))
        }
        Err(error) => {
            let text = error.to_string();
            log.notify(&DefragmentEvent::Failed(text.clone()));
            Err(Status::new(Code::Unknown, text))
        }
    }
}

/// Runs the last steps of a job, which free the space of the old file, with their pauses. Stops at the first failed step.
async fn free_old_file(context: Rc<Context>, job: DefragmentJob) -> Result<(), Status> {
    let mut throttle = Throttle::new(context.handles.view.clone());
    let background = &context.resources.background;
    // A step consumes the job, and puts it back if there is more to do.
    let step = |unfinished: &mut Option<DefragmentJob>| {
        let Some(job) = unfinished.take() else { return };
        if let Ok(DefragmentStep::More(job)) = job.step() {
            *unfinished = Some(job);
        }
    };
    let mut unfinished = Some(job);
    while let Some(job) = &unfinished {
        tokio::time::sleep(job.pause_min()).await;
        (unfinished, ()) = background.run_step(&mut throttle, unfinished, step).await?;
    }
    Ok(())
}

/// Runs the steps of `job` as background work until the copy is in use. The inner result is that of the job; the outer one
/// is an error if the member stops.
async fn run_steps(
    context: &Rc<Context>,
    throttle: &mut Throttle,
    mut job: DefragmentJob,
) -> Result<Result<DefragmentResult, Error>, Status> {
    let background = &context.resources.background;
    loop {
        if let Some(done) = job.early_result() {
            // The copy is in use. If freeing the old file takes long, it continues after the response.
            let freeing = tokio::task::spawn_local(free_old_file(context.clone(), job));
            let _ = tokio::time::timeout(FREEING_WAIT, freeing).await;
            return Ok(Ok(done));
        }
        // A step consumes the job, so it takes it out of an `Option`.
        let step = |job: &mut Option<DefragmentJob>| job.take().map(DefragmentJob::step);
        let (_, stepped) = background.run_step(throttle, Some(job), step).await?;
        let Some(stepped) = stepped else {
            unreachable!("the job was given to the step")
        };
        job = match stepped {
            Ok(DefragmentStep::More(job)) => job,
            Ok(DefragmentStep::Done(done)) => return Ok(Ok(done)),
            Err(error) => return Ok(Err(error)),
        };
    }
}
