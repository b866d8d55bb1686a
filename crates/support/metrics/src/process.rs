//! Metrics of this process, as the operating system reports them.
//!
//! The names are those of Prometheus' client library for Go, because dashboards look for them. `process_*` and `os_fd_*` have
//! their usual meaning. Metrics `go_*` show the counterpart in this process, if there is one. The others are always 0:
//! they are placeholders. The table of metrics names the counterparts.
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::{Resource, getrlimit};

use crate::TextEncoder;

/// Ticks per second in `/proc`: `USER_HZ`, which Linux fixes for programs.
const TICKS_PER_SECOND: f64 = 100.0;
/// Value of Go's memory limit if there is none.
const NO_LIMIT: f64 = 9_223_372_036_854_775_807.0;
/// Label for the version of Go.
const GO_VERSION: &str = "none (rust)";

/// Writes the metrics of this process.
#[derive(Debug)]
pub struct ProcessSource {
    started_unix_s: f64,
}

impl ProcessSource {
    /// Creates the source with the start time of the process, or with `now` if the system does not report it.
    pub fn new(now: SystemTime) -> Self {
        let now = now.duration_since(UNIX_EPOCH);
        let now_s = now.unwrap_or_default().as_secs_f64();
        Self {
            started_unix_s: started_unix_s().unwrap_or(now_s),
        }
    }

    /// Writes the metrics `process_*`, `os_fd_*` and `go_*`. Leaves out those that the system does not report.
    pub fn render(&self, out: &mut TextEncoder) {
        self.write_process(out);
        write_files(out);
        write_go(out);
    }

    /// Writes the start time, processor time, memory and network traffic of the process.
    fn write_process(&self, out: &mut TextEncoder) {
        out.etcd_metric("process_start_time_seconds")
            .float_sample(&[], self.started_unix_s);
        if let Some(ticks) = cpu_ticks() {
            out.etcd_metric("process_cpu_seconds_total")
                .float_sample(&[], ticks / TICKS_PER_SECOND);
        }
        let status = Status::read();
        for (name, field) in [
            ("process_resident_memory_bytes", "VmRSS"),
            ("process_virtual_memory_bytes", "VmSize"),
        ] {
            if let Some(bytes) = status.bytes(field) {
                out.etcd_metric(name).float_sample(&[], bytes);
            }
        }
        // Without a limit, Go's client library reports the largest 64-bit number.
        let limit = getrlimit(Resource::As).current.unwrap_or(u64::MAX);
        out.etcd_metric("process_virtual_memory_max_bytes")
            .sample(&[], limit);
        if let Some([received, sent]) = network_bytes() {
            out.etcd_metric("process_network_receive_bytes_total")
                .sample(&[], received);
            out.etcd_metric("process_network_transmit_bytes_total")
                .sample(&[], sent);
        }
    }
}

/// Writes the metrics of open file descriptors and their limit.
fn write_files(out: &mut TextEncoder) {
    let limit = open_file_limit();
    for name in ["process_max_fds", "os_fd_limit"] {
        out.etcd_metric(name).sample(&[], limit);
    }
    // The count leaves out the descriptor that this listing itself has opened.
    if let Ok(files) = fs::read_dir("/proc/self/fd") {
        let open = files.count().saturating_sub(1) as u64;
        for name in ["process_open_fds", "os_fd_used"] {
            out.etcd_metric(name).sample(&[], open);
        }
    }
}

/// Writes the metrics that have the names of Go's runtime, with their counterparts in this process.
fn write_go(out: &mut TextEncoder) {
    out.etcd_metric("go_info").labelled_sample(&[GO_VERSION], 1);
    out.etcd_metric("etcd_server_go_version")
        .labelled_sample(&[GO_VERSION], 1);
    out.etcd_metric("go_gc_gomemlimit_bytes")
        .float_sample(&[], NO_LIMIT);
    let processors = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    out.etcd_metric("go_sched_gomaxprocs_threads")
        .sample(&[], processors);
    let status = Status::read();
    if let Some(threads) = status.number("Threads") {
        out.etcd_metric("go_threads").sample(&[], threads);
        // `add` sums up the amounts of all sources. The connection threads add their tasks.
        out.add("go_goroutines", threads);
    }
    // Resident anonymous memory stands for the heap in use, and private writable mappings for the whole heap.
    let (Some(used), Some(data), Some(stack)) = (
        status.bytes("RssAnon"),
        status.bytes("VmData"),
        status.bytes("VmStk"),
    ) else {
        return;
    };
    let idle = (data - used).max(0.0);
    for (name, bytes) in [
        ("alloc", used),
        ("heap_alloc", used),
        ("heap_inuse", used),
        ("heap_sys", data),
        ("heap_idle", idle),
        ("heap_released", idle),
        ("stack_inuse", stack),
        ("stack_sys", stack),
        ("sys", data + stack),
    ] {
        out.etcd_metric(&format!("go_memstats_{name}_bytes"))
            .float_sample(&[], bytes);
    }
}

/// Returns the limit of open files.
pub fn open_file_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Contents of `/proc/self/status`.
struct Status(String);

/// Returns the resident memory of this process that no file backs, in bytes; `None` if the system does not report it.
pub fn anonymous_bytes() -> Option<u64> {
    Some(Status::read().number("RssAnon")? << 10)
}

impl Status {
    fn read() -> Self {
        Self(fs::read_to_string("/proc/self/status").unwrap_or_default())
    }

    /// Returns the number in the line of `field`; `None` if there is no such line or number.
    fn number(&self, field: &str) -> Option<u64> {
        let named = |line: &'_ str| Some(line.strip_prefix(field)?.strip_prefix(':')?.to_owned());
        let value = self.0.lines().find_map(named)?;
        value.split_whitespace().next()?.parse().ok()
    }

    /// Returns a size in bytes. The system reports it in kilobytes.
    fn bytes(&self, field: &str) -> Option<f64> {
        Some(self.number(field)? as f64 * 1024.0)
    }
}

/// Returns a field of `/proc/self/stat` by its number in proc(5). The field must come after the name.
fn stat_field(number: usize) -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name is in parentheses and may contain spaces. The field after it is the third.
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(number - 3)?.parse().ok()
}

/// Returns the processor time of this process, user and system, in clock ticks.
fn cpu_ticks() -> Option<f64> {
    Some(stat_field(14)? + stat_field(15)?)
}

/// Returns the start time of this process, in seconds since 1970.
fn started_unix_s() -> Option<f64> {
    /// Field of `/proc/self/stat` with the start time, in clock ticks since the boot.
    const START_TIME_FIELD: usize = 22;
    let system = fs::read_to_string("/proc/stat").ok()?;
    let boot = system
        .lines()
        .find_map(|line| line.strip_prefix("btime "))?;
    let boot_s: f64 = boot.trim().parse().ok()?;
    Some(boot_s + stat_field(START_TIME_FIELD)? / TICKS_PER_SECOND)
}

/// Returns the bytes received and sent in the network namespace of this process, like Go's client library.
fn network_bytes() -> Option<[u64; 2]> {
    /// Columns of the byte counts in the line of a device.
    const RECEIVED_COLUMN: usize = 0;
    const SENT_COLUMN: usize = 8;
    let devices = fs::read_to_string("/proc/self/net/dev").ok()?;
    let mut received = 0;
    let mut sent = 0;
    for (_device, columns) in devices.lines().filter_map(|line| line.split_once(':')) {
        let counts: Vec<u64> = columns
            .split_whitespace()
            .filter_map(|count| count.parse().ok())
            .collect();
        received += counts.get(RECEIVED_COLUMN).copied().unwrap_or(0);
        sent += counts.get(SENT_COLUMN).copied().unwrap_or(0);
    }
    Some([received, sent])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str, name: &str) -> f64 {
        let sample = text
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
            .unwrap_or_else(|| panic!("{name} in {text}"));
        sample.parse().unwrap()
    }

    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "the process has a real start time"
    )]
    fn process_metrics_have_plausible_values() {
        let mut out = TextEncoder::default();
        ProcessSource::new(SystemTime::now()).render(&mut out);
        let text = out.finish();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let started = value(&text, "process_start_time_seconds");
        assert!(started <= now.as_secs_f64() + 1.0 && started > now.as_secs_f64() - 86_400.0);
        assert!(value(&text, "process_resident_memory_bytes") > 100_000.0);
        let open = value(&text, "process_open_fds");
        assert!(open >= 3.0 && open < value(&text, "process_max_fds"));
        assert!(value(&text, "go_threads") >= 2.0);
        assert!(value(&text, "go_memstats_heap_sys_bytes") > 0.0);
        assert!(text.contains("go_info{version=\"none (rust)\"} 1"));
    }
}
