//! The timers that interrupt running threads, and the signal handler that copies their stacks.
//!
//! The handler makes one system call and uses atomics, so it is safe at any instruction. It never reads the stack
//! itself: `pwrite` copies it into a file in memory, and stops at the first page that cannot be read.
#![expect(
    unsafe_code,
    reason = "signal handlers, their context and POSIX timers exist only in the C library"
)]
use std::ffi::{c_int, c_void};
use std::fs::File;
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::fs::FileExt as _;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicI32, AtomicU8, AtomicU32, AtomicU64, AtomicUsize};
use std::{io, mem, ptr};

use super::unwind::{Registers, StackCopy};

/// Bytes of a stack that are copied. Frames beyond them are missing in the profile.
const STACK_BYTES: usize = 64 << 10;
/// Bytes below the stack pointer that are copied. At the end of a function, saved registers are there.
const RED_ZONE_BYTES: u64 = 128;
/// Largest number of samples that wait to be unwound. Further ones are counted as lost.
const SLOTS_MAX: usize = 256;

const FREE: u8 = 0;
const WRITING: u8 = 1;
const FULL: u8 = 2;

/// File with `STACK_BYTES` for each slot. It is never closed, because a signal may arrive after its timer is deleted.
static STACKS: OnceLock<File> = OnceLock::new();
static SLOTS: [Slot; SLOTS_MAX] = [const { Slot::new() }; SLOTS_MAX];
static LOST_PERIODS: AtomicU32 = AtomicU32::new(0);

/// Place for one sample. The handler that has changed `state` to `WRITING` owns it, and the reader once it is `FULL`.
struct Slot {
    state: AtomicU8,
    thread_id: AtomicI32,
    periods: AtomicU32,
    registers: [AtomicU64; 4],
    stack_len: AtomicUsize,
}

impl Slot {
    const fn new() -> Self {
        Self {
            state: AtomicU8::new(FREE),
            thread_id: AtomicI32::new(0),
            periods: AtomicU32::new(0),
            registers: [const { AtomicU64::new(0) }; 4],
            stack_len: AtomicUsize::new(0),
        }
    }
}

/// State of an interrupted thread.
pub(crate) struct Sample<'a> {
    pub(crate) thread_id: i32,
    /// Periods of the timer since the thread's previous sample.
    pub(crate) periods: u32,
    pub(crate) registers: Registers,
    pub(crate) stack: StackCopy<'a>,
}

/// Reader of the samples. Only one may exist at a time.
pub(crate) struct SampleReader {
    stacks: &'static File,
    buffer: Vec<u8>,
}

impl SampleReader {
    /// Installs the handler, and drops samples of earlier profiles. The handler stays, since the default action of a late
    /// signal would end the process.
    pub(crate) fn start() -> io::Result<Self> {
        if !cfg!(any(target_arch = "x86_64", target_arch = "aarch64")) {
            let text = "CPU profiles require x86-64 or AArch64";
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }
        let stacks = match STACKS.get() {
            Some(stacks) => stacks,
            None => {
                let file = create_memory_file()?;
                STACKS.get_or_init(|| file)
            }
        };
        install_handler()?;
        let buffer = vec![0; STACK_BYTES];
        let mut reader = Self { stacks, buffer };
        reader.drain(|_| {});
        Ok(reader)
    }

    /// Passes all waiting samples to `visit`. Returns the number of timer periods whose samples were lost since the
    /// last call.
    pub(crate) fn drain(&mut self, mut visit: impl FnMut(Sample<'_>)) -> u32 {
        for (at, slot) in SLOTS.iter().enumerate() {
            if slot.state.load(Acquire) != FULL {
                continue;
            }
            let [pc, sp, fp, lr] = slot.registers.each_ref().map(|value| value.load(Relaxed));
            let buffer = &mut self.buffer[..slot.stack_len.load(Relaxed)];
            let len = self.stacks.read_at(buffer, (at * STACK_BYTES) as u64);
            let sample = Sample {
                thread_id: slot.thread_id.load(Relaxed),
                periods: slot.periods.load(Relaxed),
                registers: Registers { pc, sp, fp, lr },
                stack: StackCopy {
                    start: sp.wrapping_sub(RED_ZONE_BYTES),
                    bytes: &buffer[..len.unwrap_or(0)],
                },
            };
            slot.state.store(FREE, Release);
            visit(sample);
        }
        LOST_PERIODS.swap(0, Relaxed)
    }
}

impl Drop for SampleReader {
    fn drop(&mut self) {
        // This frees the memory of the stack copies. If it fails, the next profile reuses that memory.
        let _ = self.stacks.set_len(0);
    }
}

/// Returns the result of a C function, or the error in `errno` if the result is negative.
fn check(result: c_int) -> io::Result<c_int> {
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(result)
}

fn create_memory_file() -> io::Result<File> {
    // SAFETY: the name is a C string.
    let fd = check(unsafe { libc::memfd_create(c"cpu-profile".as_ptr(), libc::MFD_CLOEXEC) })?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { File::from_raw_fd(fd) })
}

/// Installs `handle_signal` for `SIGPROF`. System calls that the signal interrupts are restarted.
fn install_handler() -> io::Result<()> {
    let handler: extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void) = handle_signal;
    // SAFETY: all zeros are a valid `sigaction`, with an empty mask.
    let mut action: libc::sigaction = unsafe { mem::zeroed() };
    action.sa_sigaction = handler as usize;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
    // SAFETY: the handler has the signature that `SA_SIGINFO` demands, and is async-signal-safe.
    check(unsafe { libc::sigaction(libc::SIGPROF, &raw const action, ptr::null_mut()) }).map(drop)
}

/// Handles `SIGPROF`: copies the registers and the stack of the interrupted thread into a free slot, or counts the
/// sample as lost.
extern "C" fn handle_signal(_: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: the kernel passes both, and they are valid until the handler returns.
    let info = unsafe { &*info };
    if info.si_code != libc::SI_TIMER {
        return;
    }
    let Some(stacks) = STACKS.get() else {
        return;
    };
    // SAFETY: a timer's signal has an overrun count and a value. The count lies where other signals have the user id,
    // so `si_uid` reads it.
    let (overruns, timer_value) = unsafe { (info.si_uid(), info.si_value()) };
    let periods = overruns.saturating_add(1);
    let Some((slot_index, slot)) = claim_free_slot() else {
        LOST_PERIODS.fetch_add(periods, Relaxed);
        return;
    };
    // SAFETY: with `SA_SIGINFO` the third argument is a `ucontext_t`. Only the part that the kernel writes is borrowed.
    let registers = registers(unsafe { &(*context.cast::<libc::ucontext_t>()).uc_mcontext });
    let [_, stack_pointer, ..] = registers;
    let start = stack_pointer.wrapping_sub(RED_ZONE_BYTES);
    // SAFETY: the kernel checks the addresses, and only reads them. `errno` is this thread's, and the interrupted code
    // gets its value back. The raw call is no cancellation point, unlike the C library's `pwrite`.
    let copied = unsafe {
        let errno = libc::__errno_location();
        let saved = *errno;
        let fd = libc::c_long::from(stacks.as_raw_fd());
        let offset = slot_index * STACK_BYTES;
        let copied = libc::syscall(libc::SYS_pwrite64, fd, start, STACK_BYTES, offset);
        *errno = saved;
        copied
    };
    for (place, value) in slot.registers.iter().zip(registers) {
        place.store(value, Relaxed);
    }
    // `ThreadTimer::start` has stored the thread's id as the value of the timer.
    let thread_id = i32::try_from(timer_value.sival_ptr.addr()).unwrap_or(0);
    slot.thread_id.store(thread_id, Relaxed);
    slot.periods.store(periods, Relaxed);
    let stack_len = usize::try_from(copied).unwrap_or(0);
    slot.stack_len.store(stack_len, Relaxed);
    slot.state.store(FULL, Release);
}

/// Changes the first free slot to `WRITING`, and returns it with its index. Uses only atomics, since the signal handler calls it.
fn claim_free_slot() -> Option<(usize, &'static Slot)> {
    for (index, slot) in SLOTS.iter().enumerate() {
        let claimed = slot.state.compare_exchange(FREE, WRITING, Acquire, Relaxed);
        if claimed.is_ok() {
            return Some((index, slot));
        }
    }
    None
}

/// Returns the program counter, the stack pointer, the frame pointer and the link register.
#[cfg(target_arch = "x86_64")]
fn registers(context: &libc::mcontext_t) -> [u64; 4] {
    let value = |register: c_int| context.gregs[register.cast_unsigned() as usize].cast_unsigned();
    let pc = value(libc::REG_RIP);
    let sp = value(libc::REG_RSP);
    [pc, sp, value(libc::REG_RBP), 0]
}

#[cfg(target_arch = "aarch64")]
fn registers(context: &libc::mcontext_t) -> [u64; 4] {
    [context.pc, context.sp, context.regs[29], context.regs[30]]
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn registers(_: &libc::mcontext_t) -> [u64; 4] {
    [0; 4]
}

/// Timer on the CPU clock of one thread. A thread that waits gets no signal.
pub(crate) struct ThreadTimer(libc::timer_t);

impl ThreadTimer {
    /// Sends the thread a signal after `first_ns` of CPU time, and then after each `period_ns`. Both are below a
    /// second. The `SampleReader` argument only proves that the signal handler is installed.
    pub(crate) fn start(
        _: &SampleReader,
        thread_id: i32,
        first_ns: i32,
        period_ns: i32,
    ) -> io::Result<Self> {
        // Source: Linux include/linux/posix-timers.h `make_thread_cpuclock`.
        const CPUCLOCK_PERTHREAD_MASK: i32 = 4;
        const CPUCLOCK_SCHED: i32 = 2;
        let clock = (!thread_id << 3) | CPUCLOCK_PERTHREAD_MASK | CPUCLOCK_SCHED;
        // SAFETY: all zeros are valid for these C structures.
        let (mut event, mut times): (libc::sigevent, libc::itimerspec) = unsafe { mem::zeroed() };
        event.sigev_notify = libc::SIGEV_THREAD_ID;
        event.sigev_notify_thread_id = thread_id;
        event.sigev_signo = libc::SIGPROF;
        event.sigev_value.sival_ptr =
            ptr::without_provenance_mut(thread_id.cast_unsigned() as usize);
        let mut id = ptr::null_mut();
        // SAFETY: both pointers are to local values. The reader proves that the signal has its handler.
        check(unsafe { libc::timer_create(clock, &raw mut event, &raw mut id) })?;
        let timer = Self(id);
        times.it_value.tv_nsec = first_ns.into();
        times.it_interval.tv_nsec = period_ns.into();
        // SAFETY: the timer exists, and the pointer is to a local value.
        check(unsafe { libc::timer_settime(timer.0, 0, &raw const times, ptr::null_mut()) })?;
        Ok(timer)
    }
}

impl Drop for ThreadTimer {
    fn drop(&mut self) {
        // SAFETY: the timer exists, also after its thread has ended, and is not used again.
        unsafe { libc::timer_delete(self.0) };
    }
}
