//! Tests of the store's public API.

#![expect(
    clippy::unwrap_used,
    reason = "a helper of a test fails as the test does"
)]

mod aged;
mod allocations;
mod compaction;
mod concurrency;
mod etcd_hashes;
mod growth;
mod harness;
mod hooked_disk;
mod limits;
mod misuse;
mod model;
mod paging;
mod pinned;
mod put_guard;
mod quirks;
mod random;
mod watch_fairness;
mod watch_faults;
mod watch_grouping;
mod watch_growth;
mod watch_model;
mod watch_real;
mod watch_script;
mod watch_signals;
mod watch_store;
