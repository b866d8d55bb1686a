//! Counters of the requests for keys of the v2 API.
//!
//! Differs from etcd 3.7, which counts the steps by which it writes the list of members into a snapshot.
use quorate_metrics::{Counter, TextEncoder};

/// Names of the actions that a client can ask for, apart from reads.
const WRITES: [&str; 6] = [
    "compareAndDelete",
    "compareAndSwap",
    "create",
    "delete",
    "set",
    "update",
];

/// Numbers of requests, successful or not.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v2store/metrics.go.
#[derive(Debug, Default)]
pub struct V2StoreCounters {
    /// Plain and recursive reads.
    reads: [Counter; 2],
    writes: [Counter; WRITES.len()],
}

impl V2StoreCounters {
    /// Counts a read.
    pub fn count_read(&self, is_recursive: bool) {
        self.reads[usize::from(is_recursive)].add(1);
    }

    /// Counts a write with this action, such as `set`.
    pub fn count_write(&self, action: &str) {
        if let Some(at) = WRITES.iter().position(|counted| *counted == action) {
            self.writes[at].add(1);
        }
    }

    /// Writes the counters of reads and of writes, by action.
    pub(super) fn write(&self, text: &mut TextEncoder) {
        text.etcd_metric("etcd_debugging_store_reads_total");
        for (action, count) in ["get", "getRecursive"].into_iter().zip(&self.reads) {
            text.labelled_sample(&[action], count.get());
        }
        text.etcd_metric("etcd_debugging_store_writes_total");
        for (action, count) in WRITES.into_iter().zip(&self.writes) {
            text.labelled_sample(&[action], count.get());
        }
    }
}
