//! CPU and heap profiles of this process in the format of pprof.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! | profile | source of the stacks |
//! |---|---|
//! | [`cpu_profile`] | a timer on the CPU clock of each thread sends `SIGPROF`; the handler copies the stack |
//! | [`heap_profile`] | [`SamplingAllocator`] records about one allocation in 512 KiB |
//! | [`thread_profile`] | none: it counts the threads by name |
//!
//! The signal handler takes no lock, allocates nothing and reads no memory of the interrupted code: the kernel makes the
//! copy. The thread that records the profile unwinds the copies with the `.eh_frame` tables, which every Rust and C
//! program on Linux has. So frame pointers are not needed, and a wrong table can only shorten a stack.
//!
//! ```
//! use quorate_profile::{SamplingAllocator, enable_heap_sampling, heap_profile};
//!
//! #[global_allocator]
//! static ALLOCATOR: SamplingAllocator<std::alloc::System> = SamplingAllocator(std::alloc::System);
//!
//! enable_heap_sampling();
//! let _held = std::hint::black_box(vec![1_u8; 32 << 20]);
//! assert!(heap_profile().to_text().contains("33554432"));
//! ```
#![cfg_attr(
    not(target_os = "linux"),
    expect(dead_code, reason = "only Linux has a CPU profile")
)]

mod allocator;
mod heap;
mod module;
mod pprof;
mod profile;
mod symbols;
mod system;
mod threads;

pub use allocator::SamplingAllocator;
pub use heap::{enable_heap_sampling, heap_profile};
pub use profile::Profile;
pub use system::cpu_profile;
pub use threads::thread_profile;
