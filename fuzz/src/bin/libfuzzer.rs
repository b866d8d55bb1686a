//! Runs the target that `QUORATE_FUZZ_TARGET` names under libFuzzer.
#![no_main]

use std::env;
use std::sync::LazyLock;

use quorate_fuzz::{TARGETS, Target};
use rustix::time::{ClockId, clock_gettime};

/// Longest processor time for one input, in seconds. libFuzzer's own limit would also count the time of other programs.
const SECONDS_MAX: i64 = 2;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("QUORATE_FUZZ_TARGET").unwrap_or_default();
    let target = TARGETS.iter().find(|target| target.name == name);
    target.expect("QUORATE_FUZZ_TARGET names a target")
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let begun = clock_gettime(ClockId::ThreadCPUTime);
    TARGET.run(input);
    let time = clock_gettime(ClockId::ThreadCPUTime) - begun;
    assert!(time.tv_sec < SECONDS_MAX, "the input takes {time:?}");
});
