//! Profiles of this test's own process.
#![expect(clippy::unwrap_used, reason = "a test ends where something is wrong")]

use std::alloc::System;
use std::cell::Cell;
use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use std::{io, thread};

use quorate_profile::{
    Profile, SamplingAllocator, cpu_profile, enable_heap_sampling, heap_profile, thread_profile,
};

#[global_allocator]
static ALLOCATOR: SamplingAllocator<System> = SamplingAllocator(System);

/// Returns the sum of one value over the stacks that contain all these texts, in this order.
fn sum(text: &str, value: usize, parts: &[&str]) -> i64 {
    let has_parts = |stack: &&str| {
        let after = |rest, part| str::split_once(rest, part).map(|(_, rest)| rest);
        parts.iter().copied().try_fold(*stack, after).is_some()
    };
    let value = |stack: &str| {
        stack
            .split_whitespace()
            .nth(value)
            .unwrap()
            .parse::<i64>()
            .unwrap()
    };
    text.split("\n\n")
        .skip(1)
        .filter(has_parts)
        .map(value)
        .sum()
}

/// Allocates and unwinds, so that signals arrive while the locks of both are held.
#[inline(never)]
fn inner_work() {
    for size in 1..100 {
        black_box(Vec::<u8>::with_capacity(size << 10));
    }
}

#[inline(never)]
fn outer_work(is_done: &AtomicBool) {
    while !is_done.load(Relaxed) {
        inner_work();
    }
}

/// Calls `work` with a stack that is deeper than the copied part.
#[inline(never)]
fn recurse(depth: usize, work: &dyn Fn()) {
    let frame = black_box([0_u8; 4096]);
    match depth {
        0 => work(),
        _ => recurse(depth - 1, work),
    }
    black_box(&frame);
}

/// Records until a profile has the wanted samples. A busy machine may leave the threads no time in one attempt.
fn record_until(is_complete: impl Fn(&str) -> bool) -> Result<(), String> {
    let mut text = String::new();
    for _ in 0..60 {
        let profile = cpu_profile(Duration::from_millis(300), || false);
        text = profile.map_err(|error| error.to_string())?.to_text();
        if is_complete(&text) {
            return Ok(());
        }
    }
    Err(text)
}

/// This is one test, because only one profile can be recorded at a time.
#[test]
fn cpu_profile_has_stacks_of_busy_threads_and_excludes_second_profile() {
    enable_heap_sampling();
    let is_done = AtomicBool::new(false);
    let recorded = thread::scope(|scope| {
        let named = |name: &str| thread::Builder::new().name(name.to_owned());
        named("shallow")
            .spawn_scoped(scope, || outer_work(&is_done))
            .unwrap();
        let deep = || recurse(100, &|| outer_work(&is_done));
        named("deep").spawn_scoped(scope, deep).unwrap();
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                thread::scope(|scope| drop(scope.spawn(inner_work)));
            }
        });
        let recorded = record_until(|text| {
            sum(
                text,
                0,
                &["shallow\n", "inner_work", "outer_work", "thread_start"],
            ) > 0
                && sum(text, 0, &["deep\n", "outer_work", "recurse", "recurse"]) > 0
        });
        is_done.store(true, Relaxed);
        recorded
    });
    recorded.unwrap_or_else(|text| panic!("{text}"));

    let second = Cell::new(None);
    let cancel = || {
        second.set(
            cpu_profile(Duration::ZERO, || false)
                .err()
                .map(|error| error.kind()),
        );
        true
    };
    cpu_profile(Duration::MAX, cancel).unwrap();
    assert_eq!(second.get(), Some(io::ErrorKind::ResourceBusy));
}

#[inline(never)]
fn allocate_blocks() -> Vec<Vec<u8>> {
    let mut blocks = Vec::with_capacity(32 << 10);
    for _ in 0..32 << 10 {
        let mut block = Vec::with_capacity(2 << 10);
        block.reserve_exact(4 << 10);
        blocks.push(black_box(block));
    }
    blocks
}

#[test]
fn heap_profile_estimates_allocated_and_used_bytes() {
    const USED: i64 = 128 << 20;
    const ALLOCATED: i64 = 192 << 20;
    enable_heap_sampling();
    let bytes = |profile: &Profile| {
        let text = profile.to_text();
        for stack in text
            .split("\n\n")
            .filter(|stack| stack.contains("allocate_blocks"))
        {
            let innermost = stack.lines().nth(1).unwrap();
            assert!(innermost.contains("allocate_blocks"), "{stack}");
        }
        [1, 3].map(|value| sum(&text, value, &["allocate_blocks"]))
    };
    // With 256 samples, the standard deviation is 6 percent.
    let is_near = |estimate: i64, real: i64| (estimate - real).abs() < real * 2 / 5;
    let blocks = allocate_blocks();
    let before = heap_profile();
    let [allocated, used] = bytes(&before);
    assert!(
        is_near(allocated, ALLOCATED) && is_near(used, USED),
        "{allocated} {used}"
    );
    thread::scope(|scope| drop(scope.spawn(|| drop(blocks))));
    let after = heap_profile();
    assert_eq!(bytes(&after), [allocated, 0]);
    assert_eq!(bytes(&after.since(before)), [0, -used]);
}

#[test]
fn thread_profile_counts_threads_by_name() {
    let list = || thread_profile().unwrap().to_text();
    let thread = thread::Builder::new()
        .name("counted".to_owned())
        .spawn(list);
    assert_eq!(sum(&thread.unwrap().join().unwrap(), 0, &["counted"]), 1);
}
