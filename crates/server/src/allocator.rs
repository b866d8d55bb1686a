//! The memory allocator, and its settings.
#![cfg_attr(
    not(feature = "allocator"),
    expect(dead_code, reason = "the settings are those of mimalloc")
)]

#[cfg(not(feature = "allocator"))]
use std::alloc::System as Allocator;
use std::ffi::{c_int, c_long};

#[cfg(feature = "allocator")]
use mimalloc::MiMalloc as Allocator;

#[cfg(feature = "profiler")]
#[global_allocator]
static ALLOCATOR: quorate_profile::SamplingAllocator<Allocator> =
    quorate_profile::SamplingAllocator(Allocator);
#[cfg(not(feature = "profiler"))]
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Number of mimalloc's option `purge_delay`. Source: mimalloc v3 include/mimalloc.h, mi_option_e.
const PURGE_DELAY: c_int = 15;
/// Milliseconds for which the allocator keeps freed memory before it returns the memory to the system. The next flush
/// needs the memory that a flush has freed. With the default of one second every flush had to pay for new pages.
const PURGE_DELAY_MS: c_long = 10_000;
/// Shorter delays in milliseconds, each for memory limits below a number of bytes. Freed memory counts towards the limit, and
/// under writes of large values it grows as large as the memory in use.
const SHORT_PURGE_DELAYS: [(u64, c_long); 2] = [(1 << 30, 10), (4 << 30, 1_000)];

/// Keeps transparent huge pages out of the process. Each thread has thinly used memory of its own, which would count in
/// steps of a huge page. The allocator's feature `no_thp` only keeps it from asking for them.
#[expect(unsafe_code, reason = "the standard library has no prctl")]
pub(crate) fn disable_huge_pages() {
    let [is_disabled, unused]: [libc::c_ulong; 2] = [1, 0];
    // SAFETY: this request takes only numbers, and sets a flag of the process. If it fails, nothing has changed.
    unsafe {
        libc::prctl(
            libc::PR_SET_THP_DISABLE,
            is_disabled,
            unused,
            unused,
            unused,
        )
    };
}

/// Sets the allocator's options for a memory limit, except for those that the environment sets (`MIMALLOC_PURGE_DELAY`).
#[expect(
    unsafe_code,
    reason = "the allocator's options are set by a C function"
)]
pub(crate) fn configure(limit_bytes: u64) {
    unsafe extern "C" {
        fn mi_option_set_default(option: c_int, value: c_long);
    }
    let short_delay = SHORT_PURGE_DELAYS
        .iter()
        .find(|(below_bytes, _)| limit_bytes < *below_bytes);
    let delay_ms = short_delay.map_or(PURGE_DELAY_MS, |(_, ms)| *ms);
    // SAFETY: the function is part of the allocator that this program is linked with, and is declared as in its header.
    // It takes numbers, stores one of them in a table if the other is in range, and may be called at any time.
    unsafe { mi_option_set_default(PURGE_DELAY, delay_ms) };
}

#[cfg(all(test, feature = "allocator"))]
mod tests {
    use std::env;
    use std::process::Command;

    use super::*;

    const VARIABLE: &str = "MIMALLOC_PURGE_DELAY";

    #[expect(
        unsafe_code,
        reason = "the allocator's options are read by a C function"
    )]
    fn purge_delay() -> c_long {
        unsafe extern "C" {
            fn mi_option_get(option: c_int) -> c_long;
        }
        // SAFETY: the function is declared as in the allocator's header, takes a number, and only reads a table.
        unsafe { mi_option_get(PURGE_DELAY) }
    }

    /// The allocator knows its options by name only in the environment, which it reads when the process starts. So the
    /// test starts itself again with the variable, and finds its value under the option's number.
    #[test]
    fn the_number_of_the_option_is_that_of_its_name() {
        configure(u64::MAX);
        if let Ok(value) = env::var(VARIABLE) {
            assert_eq!(purge_delay().to_string(), value);
            return;
        }
        assert_eq!(purge_delay(), PURGE_DELAY_MS);
        configure(256 << 20);
        assert_eq!(purge_delay(), 10);
        let output = Command::new(env::current_exe().unwrap())
            .args([
                "--exact",
                "allocator::tests::the_number_of_the_option_is_that_of_its_name",
            ])
            .env(VARIABLE, "4321")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && text.contains("1 passed"),
            "{text}"
        );
    }
}
