//! Priority and pauses of background work, such as a defragmentation or the sending of a snapshot, and the scheduling
//! policy of the other threads.
//!
//! **This crate is not offered**, and may change with any release.

mod priority;
mod scheduling;
mod system;
mod throttle;
mod write_latency;

// Public signatures use types of this crate.
pub use quorate_core;

pub use priority::{lengthen_time_slice, lower_thread_priority, with_long_time_slice};
pub use scheduling::{SAMPLE_INTERVAL, Scheduling, thread_cpu_time};
pub use throttle::Throttle;
pub use write_latency::record_write_latency;
