//! An allocator that counts the memory of each thread, as a measure of work that does not depend on the machine.
#![expect(unsafe_code, reason = "an allocator is unsafe to implement")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Allocations of one piece of work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    /// Number of allocations.
    pub(crate) count: usize,
    /// Most bytes that were in use at once, beyond those before the work.
    pub(crate) peak_bytes: usize,
    bytes: usize,
}

const UNUSED: Usage = Usage {
    count: 0,
    peak_bytes: 0,
    bytes: 0,
};

thread_local! {
    static USAGE: Cell<Usage> = const { Cell::new(UNUSED) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: both methods pass their arguments on to the system's allocator, and the counter allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let mut usage = USAGE.get();
        usage.count += 1;
        usage.bytes += layout.size();
        usage.peak_bytes = usage.peak_bytes.max(usage.bytes);
        USAGE.set(usage);
        // SAFETY: the caller's promises hold for this call too.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        let mut usage = USAGE.get();
        usage.bytes = usage.bytes.saturating_sub(layout.size());
        USAGE.set(usage);
        // SAFETY: the pointer came from `System.alloc` with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Runs `work`, and returns what it has allocated on this thread.
pub(crate) fn measure(work: impl FnOnce()) -> Usage {
    USAGE.set(UNUSED);
    work();
    USAGE.get()
}
