//! The wrapper around the global allocator, and the stack of a sampled allocation.
#![expect(
    unsafe_code,
    reason = "an allocator is an unsafe trait, and it must not wait for the lock of the safe unwinder"
)]
use std::alloc::{GlobalAlloc, Layout};

use crate::heap;

/// Allocator that samples the allocations of another one, after [`enable_heap_sampling`](crate::enable_heap_sampling).
/// Before that, each call costs one relaxed load.
#[derive(Debug)]
pub struct SamplingAllocator<A>(pub A);

// SAFETY: each method passes its arguments to the inner allocator and returns its result. The sampling uses only the
// address of a block, and does not unwind.
unsafe impl<A: GlobalAlloc> GlobalAlloc for SamplingAllocator<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if !heap::is_enabled() {
            // SAFETY: the caller keeps the same contract.
            return unsafe { self.0.alloc(layout) };
        }
        // SAFETY: as above.
        heap::allocated(unsafe { self.0.alloc(layout) }, layout.size())
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if !heap::is_enabled() {
            // SAFETY: the caller keeps the same contract.
            return unsafe { self.0.alloc_zeroed(layout) };
        }
        // SAFETY: as above.
        heap::allocated(unsafe { self.0.alloc_zeroed(layout) }, layout.size())
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // The sample is removed first: once the block is free, another thread may sample the same address.
        if heap::is_enabled() {
            heap::freeing(block.addr());
        }
        // SAFETY: the caller keeps the same contract, and the block is from the inner allocator.
        unsafe { self.0.dealloc(block, layout) }
    }

    /// Counts a reallocation as the release of the old block and the allocation of a new one.
    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        if !heap::is_enabled() {
            // SAFETY: the caller keeps the same contract, and the block is from the inner allocator.
            return unsafe { self.0.realloc(block, layout, new_size) };
        }
        heap::freeing(block.addr());
        // SAFETY: as above.
        heap::allocated(unsafe { self.0.realloc(block, layout, new_size) }, new_size)
    }
}

/// Returns the addresses of the calls on this thread's stack, innermost first.
pub(crate) fn current_stack(frames_max: usize) -> Vec<u64> {
    let mut stack = Vec::with_capacity(frames_max);
    let visit = |frame: &backtrace::Frame| {
        // A return address is after its call, and may belong to the next line or function.
        if let Some(call_address) = (frame.ip().addr() as u64).checked_sub(1) {
            stack.push(call_address);
        }
        stack.len() < frames_max
    };
    // SAFETY: on Linux this is `_Unwind_Backtrace`, which any number of threads may call at once. The lock of the safe
    // variant is for other systems, and is also held while symbols are read, which takes long.
    unsafe { backtrace::trace_unsynchronized(visit) };
    stack
}
