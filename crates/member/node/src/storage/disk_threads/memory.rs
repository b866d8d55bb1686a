//! Fits the backend's cache to the memory that the member may use now.
use quorate_config::{MemoryBudgets, MemoryGauge};
use quorate_core::CurrentStores;

/// Sets the capacity of the cache, and logs changes of the memory limit.
pub(super) struct MemoryWatch {
    gauge: MemoryGauge,
    stores: CurrentStores,
    /// Limit at the last check.
    limit_bytes: Option<u64>,
}

impl MemoryWatch {
    pub(super) fn new(budgets: &MemoryBudgets, stores: CurrentStores) -> Self {
        Self {
            gauge: MemoryGauge::new(budgets),
            stores,
            limit_bytes: None,
        }
    }

    /// Fits the cache's capacity to the memory that is available now, and logs if the memory limit has changed.
    pub(super) fn check(&mut self) {
        let memory = self.gauge.measure();
        let backend = self.stores.backend();
        backend.set_cache_capacity(memory.cache_capacity(backend.cache_bytes()));
        let before = self.limit_bytes.replace(memory.limit_bytes);
        if let Some(before) = before.filter(|before| *before != memory.limit_bytes) {
            tracing::info!(
                "previous-bytes" = before,
                "memory-limit-bytes" = memory.limit_bytes,
                "the memory limit has changed; the cache follows it now, and the other budgets at the next start"
            );
        }
    }
}
