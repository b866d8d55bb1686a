//! Resources that the services of all threads of a member share.
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use quorate_frontend::memory_budget::ConnectionUsage;
use quorate_frontend::{Call, Registry};
use tokio::sync::Semaphore;

use crate::background::BackgroundThread;
use crate::blocking::{BlockingPool, WorkPermits};
use crate::file_reads::FileThreads;

/// Limits, locks and the background thread of one member.
#[derive(Debug)]
pub(crate) struct SharedResources {
    pub(crate) background: BackgroundThread,
    /// Lock that lets the member run one defragmentation at a time.
    pub(crate) defragment_lock: Arc<Semaphore>,
    /// Set by the first connection thread.
    pub(crate) file_threads: OnceLock<Arc<FileThreads>>,
    permits: WorkPermits,
    /// Memory of the large responses to calls without a connection.
    own_usage: Arc<ConnectionUsage>,
}

/// Place where the services of a member find their resources. These end with the last of the services.
#[derive(Debug, Default)]
pub(crate) struct ResourceSlot(Mutex<Weak<SharedResources>>);

impl ResourceSlot {
    /// Returns the resources of the running services, or new ones if there are none.
    pub(crate) fn share(&self, registry: &Registry) -> Arc<SharedResources> {
        let mut slot = self.0.lock();
        slot.upgrade().unwrap_or_else(|| {
            let resources = Arc::new(SharedResources {
                background: BackgroundThread::default(),
                defragment_lock: Arc::new(Semaphore::new(1)),
                file_threads: OnceLock::new(),
                permits: WorkPermits::new(registry),
                own_usage: ConnectionUsage::new(Arc::default()),
            });
            *slot = Arc::downgrade(&resources);
            resources
        })
    }
}

impl SharedResources {
    /// Returns the blocking pool for the work of a call.
    pub(crate) fn pool(&self, call: &Call) -> BlockingPool {
        BlockingPool {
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
        let (member, other) = (ResourceSlot::default(), ResourceSlot::default());
        let threads = [(); 2].map(|()| member.share(&registry));
        let _defragmenting = threads[0].defragment_lock.clone().try_acquire_owned();
        assert!(threads[1].defragment_lock.try_acquire().is_err());
        let other = other.share(&registry);
        assert!(other.defragment_lock.try_acquire().is_ok());
        drop(threads);
        assert!(member.0.lock().upgrade().is_none());
    }
}
