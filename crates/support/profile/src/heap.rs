//! The heap profile: samples of allocations, and their sums by stack.
//!
//! The distances between samples, in allocated bytes of a thread, are exponentially distributed. So a block of `size`
//! bytes is sampled with the probability `1 - exp(-size / mean)`, and a sample counts as the inverse of that.
//!
//! Source: Go 1.26 runtime/pprof/protomem.go `scaleHeapSample`.
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::sync::{Mutex, PoisonError};

use quorate_random::SplitMix64;

use crate::allocator::current_stack;
use crate::profile::{Kind, Profile, Stack};

/// Mean distance between samples, in bytes. Source: Go 1.26 runtime/mprof.go `MemProfileRate`.
pub(crate) const SAMPLE_BYTES: u32 = 512 << 10;
/// Largest number of frames of a sample.
const FRAMES_MAX: usize = 96;
/// Largest number of different stacks. Samples with further stacks are summed without a stack.
const STACKS_MAX: usize = 16_384;
/// Largest number of sampled blocks in use, enough for a heap of 128 GiB. Further samples are dropped.
const BLOCKS_MAX: usize = 1 << 18;
const FILTER_BITS: u32 = 18;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static NEXT_SEED: AtomicU64 = AtomicU64::new(0);
static SAMPLES: Mutex<Samples> = Mutex::new(Samples {
    stacks: BTreeMap::new(),
    sums: Vec::new(),
    blocks: BTreeMap::new(),
});
/// Number of sampled blocks for each hash of an address. A block whose counter is 0 was not sampled, and is freed
/// without the lock.
static FILTER: [AtomicU8; 1 << FILTER_BITS] = [const { AtomicU8::new(0) }; 1 << FILTER_BITS];

// These have no destructor, so using them allocates nothing and works until the thread has ended.
thread_local! {
    /// Bytes until the next sample; 0 before the first allocation of the thread.
    static BYTES_LEFT: Cell<usize> = const { Cell::new(0) };
    /// True while the thread works on the samples. Its allocations are not sampled then, which would deadlock.
    static IS_INSIDE: Cell<bool> = const { Cell::new(false) };
}

/// Starts the sampling of [`SamplingAllocator`](crate::SamplingAllocator), for the rest of the process.
pub fn enable_heap_sampling() {
    IS_ENABLED.store(true, Relaxed);
}

/// Returns the estimated allocations since [`enable_heap_sampling`], and those that are still in use.
pub fn heap_profile() -> Profile {
    let mut profile = Profile::new(Kind::Heap);
    without_sampling(|| {
        let copy: Vec<(Vec<u64>, Sums)> = with_samples(|samples| {
            let stacks = samples.stacks.iter();
            let copy = stacks.map(|(stack, &at)| (stack.clone(), samples.sums[at]));
            copy.collect()
        });
        for (addresses, sums) in copy {
            let values = [
                sums.allocated.objects,
                sums.allocated.bytes,
                sums.allocated.objects - sums.freed.objects,
                sums.allocated.bytes - sums.freed.bytes,
            ];
            let thread = None;
            profile.add(Stack { thread, addresses }, &values.map(round));
        }
    });
    profile
}

struct Samples {
    /// Position in `sums` for each stack.
    stacks: BTreeMap<Vec<u64>, usize>,
    sums: Vec<Sums>,
    /// Position in `sums` and size of each sampled block in use, by address.
    blocks: BTreeMap<usize, (usize, usize)>,
}

#[derive(Clone, Copy, Default)]
struct Sums {
    allocated: Estimate,
    freed: Estimate,
}

#[derive(Clone, Copy, Default)]
struct Estimate {
    objects: f64,
    bytes: f64,
}

impl Estimate {
    /// Adds the number of objects and bytes that one sampled block of `size` bytes statistically stands for.
    fn add_sample(&mut self, size: usize) {
        let size = size as f64;
        let probability = -(-size / f64::from(SAMPLE_BYTES)).exp_m1();
        self.objects += 1.0 / probability;
        self.bytes += size / probability;
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn round(value: f64) -> i64 {
    value.round() as i64
}

#[inline]
pub(crate) fn is_enabled() -> bool {
    IS_ENABLED.load(Relaxed)
}

/// Counts a new allocation towards this thread's next sample, and samples it if due. Returns `block` unchanged.
#[inline(never)]
pub(crate) fn allocated(block: *mut u8, size: usize) -> *mut u8 {
    let left = BYTES_LEFT.get();
    if size < left {
        BYTES_LEFT.set(left - size);
    } else if !block.is_null() {
        without_sampling(|| sample(block.addr(), size, left));
    }
    block
}

/// Records an allocation with its stack, and draws the distance to the next sample. `left` is the thread's remaining
/// distance in bytes; 0 means that its first one must be drawn, and the allocation may then fall short of it.
#[cold]
fn sample(address: usize, size: usize, left: usize) {
    let left = if left == 0 { next_distance() } else { left };
    if size < left {
        return BYTES_LEFT.set(left - size);
    }
    // The unwinder takes a lock of the dynamic linker, so it must not run inside the lock of the samples.
    let mut stack = current_stack(FRAMES_MAX);
    with_samples(|samples| {
        let filter = filter_count(address);
        // The sample is dropped if there are too many, or if the filter's counter for this address would overflow.
        if samples.blocks.len() >= BLOCKS_MAX || filter.load(Relaxed) == u8::MAX {
            return;
        }
        // Beyond the limit, new stacks share the sums of the empty stack.
        if samples.stacks.len() >= STACKS_MAX && !samples.stacks.contains_key(&stack) {
            stack.clear();
        }
        stack.shrink_to_fit();
        let next_position = samples.sums.len();
        let position = *samples.stacks.entry(stack).or_insert(next_position);
        if position == next_position {
            samples.sums.push(Sums::default());
        }
        samples.sums[position].allocated.add_sample(size);
        samples.blocks.insert(address, (position, size));
        filter.fetch_add(1, Relaxed);
    });
    BYTES_LEFT.set(next_distance());
}

/// Records that a block is about to be freed, if it was sampled.
#[inline(never)]
pub(crate) fn freeing(address: usize) {
    // A relaxed load is enough: passing the block from the allocating thread to this one has made its increment visible.
    let count = filter_count(address);
    if count.load(Relaxed) == 0 {
        return;
    }
    without_sampling(|| {
        with_samples(|samples| {
            if let Some((at, size)) = samples.blocks.remove(&address) {
                samples.sums[at].freed.add_sample(size);
                count.fetch_sub(1, Relaxed);
            }
        });
    });
}

/// Returns the counter of sampled blocks whose addresses have the same hash. If it is 0, this block was not sampled.
fn filter_count(address: usize) -> &'static AtomicU8 {
    // Fibonacci hashing: the high bits of the product depend on all bits of the address.
    let hash = (address as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - FILTER_BITS);
    &FILTER[usize::try_from(hash).unwrap_or(0)]
}

/// Draws the random number of allocated bytes until the next sample, at least 1.
fn next_distance() -> usize {
    let bits = SplitMix64::new(NEXT_SEED.fetch_add(1, Relaxed)).next_u64();
    // The highest 53 bits give a uniform number in (0, 1], whose negative logarithm is exponentially distributed.
    let uniform = ((bits >> 11) + 1) as f64 / (1_u64 << 53) as f64;
    let distance = round(-uniform.ln() * f64::from(SAMPLE_BYTES));
    usize::try_from(distance).unwrap_or(0).max(1)
}

/// Runs `work` without sampling its allocations. Skips `work` if this thread is already inside such a call.
fn without_sampling(work: impl FnOnce()) {
    if !IS_INSIDE.replace(true) {
        work();
        IS_INSIDE.set(false);
    }
}

fn with_samples<T>(work: impl FnOnce(&mut Samples) -> T) -> T {
    work(&mut SAMPLES.lock().unwrap_or_else(PoisonError::into_inner))
}
