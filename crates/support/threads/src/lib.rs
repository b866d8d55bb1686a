//! A pool for blocking work that goes on when the system refuses new threads.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! The blocking pool of tokio lets all its idle threads end, and panics if it cannot start one again. All members of a cluster
//! would do so at the same election. A [`ThreadPool`] keeps some threads instead. If it cannot grow, jobs wait for those.
//!
//! A member has four pools: `blocking` and `file-read` for clients, `jobs` for the node, and `lookup` for DNS. A job such as `install`
//! lends its name to its thread. Only threads that decode or apply transactions have a large stack (`TXN_STACK_BYTES`).

mod pool;

pub use pool::{PoolOptions, STACK_BYTES, ThreadPool};
