//! The CPU profile.
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use quorate_random::SplitMix64;

use super::signal::{SampleReader, ThreadTimer};
use super::unwind::Unwinder;
use crate::profile::{Kind, PERIOD_NS, Profile, Stack};
use crate::threads::{thread_ids, thread_name};

/// Time between two reads of the samples.
const DRAIN_INTERVAL: Duration = Duration::from_millis(10);
/// Reads of the samples between two searches for new threads.
const DRAINS_PER_SCAN: u32 = 10;
/// Largest number of different stacks. Samples with further stacks are summed without a stack.
const STACKS_MAX: usize = 65_536;

/// Lock that is held while a profile is recorded.
static RECORDING: Mutex<()> = Mutex::new(());

/// Records where the threads of this process use the CPU. Blocks for `duration`, or until `is_canceled` returns true.
///
/// A thread that starts meanwhile is sampled from at most 100 ms later on. The handler for `SIGPROF` stays installed
/// afterwards.
///
/// # Errors
///
/// `ResourceBusy` if another profile is being recorded, `Unsupported` except on Linux for x86-64 and AArch64, or
/// the error of a system call.
pub fn cpu_profile(duration: Duration, is_canceled: impl Fn() -> bool) -> io::Result<Profile> {
    let Ok(_recording) = RECORDING.try_lock() else {
        let text = "cpu profiling already in use";
        return Err(io::Error::new(io::ErrorKind::ResourceBusy, text));
    };
    let mut recorder = Recorder {
        threads: BTreeMap::new(),
        reader: SampleReader::start()?,
        unwinder: Unwinder::new(),
        profile: Profile::new(Kind::Cpu),
    };
    let started = Instant::now();
    let mut drains = 0_u32;
    while started.elapsed() < duration && !is_canceled() {
        if drains.is_multiple_of(DRAINS_PER_SCAN) {
            recorder.update_threads()?;
        }
        thread::sleep(DRAIN_INTERVAL);
        recorder.drain();
        drains = drains.wrapping_add(1);
    }
    recorder.profile.duration = started.elapsed();
    Ok(recorder.profile)
}

struct Recorder {
    /// Name and timer of each thread. The timers are dropped before the reader.
    threads: BTreeMap<i32, (Option<String>, ThreadTimer)>,
    reader: SampleReader,
    unwinder: Unwinder,
    profile: Profile,
}

impl Recorder {
    /// Starts timers for new threads, and deletes those of threads that have ended. Fails if no thread has a timer afterwards.
    fn update_threads(&mut self) -> io::Result<()> {
        let ids = thread_ids()?;
        self.threads.retain(|id, _| ids.contains(id));
        for id in ids {
            if self.threads.contains_key(&id) {
                continue;
            }
            // A random first period gives a thread that runs for less than one period its fair chance of being sampled.
            let seed = self.profile.started_unix_ns ^ i64::from(id);
            let first_ns = SplitMix64::new(seed.cast_unsigned()).below(PERIOD_NS as u64) + 1;
            let first_ns = i32::try_from(first_ns).unwrap_or(PERIOD_NS);
            match ThreadTimer::start(&self.reader, id, first_ns, PERIOD_NS) {
                Ok(timer) => drop(self.threads.insert(id, (None, timer))),
                // The thread has ended since it was listed.
                Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ESRCH)) => {}
                Err(error) => return Err(error),
            }
        }
        if self.threads.is_empty() {
            return Err(io::Error::other(
                "this system has no CPU timers for threads",
            ));
        }
        Ok(())
    }

    /// Unwinds the waiting samples and adds them to the profile. Lost samples are added without a stack.
    fn drain(&mut self) {
        let values = |periods: u32| {
            [
                i64::from(periods),
                i64::from(periods) * i64::from(PERIOD_NS),
            ]
        };
        let lost = self.reader.drain(|sample| {
            // A new thread has its parent's name at first, so the name is read at its first sample.
            let mut thread = None;
            if let Some((name, _timer)) = self.threads.get_mut(&sample.thread_id) {
                if name.is_none() {
                    *name = thread_name(sample.thread_id);
                }
                thread = name.clone();
            }
            let addresses = self.unwinder.unwind(sample.registers, &sample.stack);
            let mut stack = Stack { thread, addresses };
            // Beyond the limit, new stacks are summed under the empty stack.
            if self.profile.samples.len() >= STACKS_MAX
                && !self.profile.samples.contains_key(&stack)
            {
                stack = Stack::default();
            }
            self.profile.add(stack, &values(sample.periods));
        });
        if lost > 0 {
            self.profile.add(Stack::default(), &values(lost));
        }
    }
}
