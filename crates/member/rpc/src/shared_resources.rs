//! Resources that the services of all threads of a member share.
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_frontend::memory_budget::ConnectionUsage;
use quorate_frontend::{Call, Registry};
use quorate_threads::ThreadPool;
use tokio::sync::Semaphore;

use crate::background::BackgroundWork;
use crate::blocking::{BlockingPool, WorkPermits, new_threads};
use crate::file_reads::FileThreads;

/// Time that a stopping member waits for its blocking pool. Nobody needs the results any more, so a long job, such as the hash of a
/// large store, does not hold up the shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Limits, locks and threads of one member.
#[derive(Debug)]
pub(crate) struct SharedResources {
    pub(crate) threads: ThreadPool,
    pub(crate) background: BackgroundWork,
    /// Lock that lets the member run one defragmentation at a time.
    pub(crate) defragment_lock: Arc<Semaphore>,
    pub(crate) file_threads: Arc<FileThreads>,
    permits: WorkPermits,
    /// Memory of the large responses to calls without a connection.
    own_usage: Arc<ConnectionUsage>,
}

/// Place where the services of a member find their resources. These end with the last of the services.
#[derive(Debug, Default)]
pub(crate) struct ResourceSlot(Mutex<Weak<SharedResources>>);

impl ResourceSlot {
    /// Returns the resources of the running services, or new ones if there are none. `event_log_bytes`, the budget of
    /// the event log, determines the number of file threads.
    pub(crate) fn share(
        &self,
        registry: &Registry,
        event_log_bytes: usize,
    ) -> Arc<SharedResources> {
        let mut slot = self.0.lock();
        slot.upgrade().unwrap_or_else(|| {
            let threads = new_threads();
            let resources = Arc::new(SharedResources {
                background: BackgroundWork::new(threads.clone()),
                threads,
                defragment_lock: Arc::new(Semaphore::new(1)),
                file_threads: FileThreads::new(registry, event_log_bytes),
                permits: WorkPermits::new(registry),
                own_usage: ConnectionUsage::new(Arc::default()),
            });
            *slot = Arc::downgrade(&resources);
            resources
        })
    }
}

/// Keeps the threads of a member's services, even while there are no services.
#[derive(Clone, Debug)]
pub struct ServiceThreads {
    _resources: Arc<SharedResources>,
}

impl Drop for SharedResources {
    fn drop(&mut self) {
        self.threads.stop(STOP_TIMEOUT);
    }
}

impl SharedResources {
    /// Starts one thread of each pool, so that no call needs a new one.
    pub(crate) fn start_threads(self: Arc<Self>) -> io::Result<ServiceThreads> {
        self.threads.keep_threads(1)?;
        self.file_threads.pool.keep_threads(1)?;
        Ok(ServiceThreads { _resources: self })
    }

    /// Returns the blocking pool for the work of a call.
    pub(crate) fn pool(&self, call: &Call) -> BlockingPool {
        BlockingPool {
            threads: self.threads.clone(),
            permits: self.permits.clone(),
            origin: call.origin(),
            usage: call.usage().unwrap_or(&self.own_usage).clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_shared_within_a_member_and_end_with_its_services() {
        let registry = Registry::new(1);
        let member = ResourceSlot::default();
        let other = ResourceSlot::default();
        let threads = [(); 2].map(|()| member.share(&registry, 0));
        let _defragmenting = threads[0].defragment_lock.clone().try_acquire_owned();
        assert!(threads[1].defragment_lock.try_acquire().is_err());
        let other = other.share(&registry, 0);
        assert!(other.defragment_lock.try_acquire().is_ok());
        drop(threads);
        assert!(member.0.lock().upgrade().is_none());
    }
}
