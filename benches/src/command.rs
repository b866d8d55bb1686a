//! Measures a command: time, CPU time and peak memory.
use std::fs;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::Outcome;

/// Time between two reads of a command's CPU time and memory.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Length of the system's clock tick in seconds.
const TICK_S: f64 = 0.01;

/// Time and memory that a command needed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    /// Time from its start to its end, in seconds.
    pub seconds: f64,
    /// CPU time in seconds.
    pub cpu_s: f64,
    /// Peak of its resident memory in MiB.
    pub peak_mb: f64,
}

/// Runs a command until it exits, and returns its figures.
///
/// # Errors
/// It cannot be started, or fails.
pub fn measure(command: &mut Command) -> Outcome<Figures> {
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let started = Instant::now();
    let mut child = command.spawn()?;
    let mut figures = Figures::default();
    let status = loop {
        // A process that has just exited has no figures any more. The last ones that were read count.
        if let Some(usage) = read_usage(child.id()) {
            figures = usage;
        }
        if let Some(status) = child.try_wait()? {
            break status;
        }
        sleep(POLL_INTERVAL);
    };
    figures.seconds = started.elapsed().as_secs_f64();
    if status.success() {
        return Ok(figures);
    }
    // The output has only a few lines, which are still in the pipe.
    let stderr = child.wait_with_output()?.stderr;
    let said = String::from_utf8_lossy(&stderr);
    Err(format!("{command:?} ended with {status}: {said}").into())
}

/// Reads CPU time and peak memory of a process.
fn read_usage(pid: u32) -> Option<Figures> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = stat.rsplit_once(')')?.1.split_whitespace();
    let ticks = fields
        .skip(11)
        .take(2)
        .map(|field| field.parse::<f64>().ok());
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?;
    let peak_kb: f64 = peak.split_whitespace().next()?.parse().ok()?;
    Some(Figures {
        seconds: 0.0,
        cpu_s: ticks.sum::<Option<f64>>()? * TICK_S,
        peak_mb: peak_kb / 1024.0,
    })
}
