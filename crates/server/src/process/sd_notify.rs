//! Notifies the service manager that the member serves, or that its start makes progress. Units with `Type=notify`
//! wait for this.
//!
//! Source: sd_notify(3) of systemd; etcd v3.7.1 server/etcdmain/etcd.go `notifySystemd`.
use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{env, fs, io, thread};

/// Environment variable with the socket of the service manager.
const SOCKET: &str = "NOTIFY_SOCKET";

/// Time between two looks at the work of a start.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Message that gives the start another 90 seconds.
const EXTEND_TIMEOUT: &str = "EXTEND_TIMEOUT_USEC=90000000";
/// Processor time in one interval that counts as progress, in hundredths of a second. Waiting for a quorum takes less.
const PROGRESS_TICKS_MIN: u64 = 10;
/// Traffic of the disk in one interval that counts as progress.
const PROGRESS_BYTES_MIN: u64 = 256 << 10;
/// Number of intervals with progress after which the next line is logged.
const INTERVALS_PER_LINE: u64 = 5;

/// Logs the progress of the start and extends its time limit while the process works, until this is dropped. So the limit ends a
/// member that waits for a quorum, but not one that converts, reads or receives a large database.
pub(crate) struct StartProgress {
    _stop: Sender<()>,
}

impl StartProgress {
    /// Starts to report progress. Returns `None` if no thread can be started.
    pub(crate) fn report() -> Option<Self> {
        let socket = env::var_os(SOCKET).filter(|socket| !socket.is_empty());
        let (stop, stopped) = channel();
        let run = move || {
            report_while_working(socket.as_deref(), &stopped, PROGRESS_INTERVAL, Work::so_far)
        };
        let builder = thread::Builder::new().name("start-progress".to_owned());
        builder.spawn(run).ok().map(|_| Self { _stop: stop })
    }
}

/// Resources that the process has used.
#[derive(Clone, Copy)]
struct Work {
    processor_ticks: u64,
    disk_bytes: u64,
}

impl Work {
    /// Reads the counters of this process. One that the system lacks is 0. Source: proc_pid_stat(5), proc_pid_io(5).
    fn so_far() -> Self {
        let [stat, io] = ["/proc/self/stat", "/proc/self/io"]
            .map(|path| fs::read_to_string(path).unwrap_or_default());
        // `utime` and `stime` are fields 14 and 15. Field 2 is the name in parentheses, which may contain spaces.
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        let times = after_name.split_whitespace().skip(11).take(2);
        let bytes = io.lines().filter_map(|line| {
            line.strip_prefix("read_bytes: ")
                .or(line.strip_prefix("write_bytes: "))
        });
        Self {
            processor_ticks: times.flat_map(str::parse::<u64>).sum(),
            disk_bytes: bytes.flat_map(str::parse::<u64>).sum(),
        }
    }
}

/// Reports each `interval` in which `work` has grown enough, until `stopped` is closed.
fn report_while_working(
    socket: Option<&OsStr>,
    stopped: &Receiver<()>,
    interval: Duration,
    mut work: impl FnMut() -> Work,
) {
    let mut before = work();
    let mut intervals = 0;
    while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
        let now = work();
        if now.processor_ticks >= before.processor_ticks + PROGRESS_TICKS_MIN
            || now.disk_bytes >= before.disk_bytes + PROGRESS_BYTES_MIN
        {
            if let Some(socket) = socket {
                // A failure is not logged here, because `notify_systemd` reports a socket that does not work.
                let _ = send(socket, EXTEND_TIMEOUT);
            }
            intervals += 1;
            if intervals % INTERVALS_PER_LINE == 0 {
                let seconds = now.processor_ticks / 100;
                tracing::info!(
                    "cpu-seconds" = seconds,
                    "disk-bytes" = now.disk_bytes,
                    "the start is making progress"
                );
            }
        }
        before = now;
    }
}

/// Tells the service manager that the process is ready, if `NOTIFY_SOCKET` is set. An error is only logged, because the
/// member serves all the same.
pub(crate) fn notify_systemd() {
    let Some(socket) = env::var_os(SOCKET).filter(|socket| !socket.is_empty()) else {
        return;
    };
    tracing::info!("notifying init daemon");
    match send(&socket, "READY=1") {
        Ok(()) => tracing::info!("successfully notified init daemon"),
        Err(error) => tracing::error!(%error, "failed to notify systemd for readiness"),
    }
}

/// Sends a message to the socket at a path, or at an abstract name if it begins with `@`.
fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sent = UnixDatagram::unbound()?;
    sent.send_to_addr(message.as_bytes(), &address)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_limit_of_start_is_extended_only_after_work() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        let (stop, stopped) = channel();
        let mut stop = Some(stop);
        let mut samples = vec![
            (0, 0),
            (1, 4_096),
            (200, 4_096),
            (201, 1 << 30),
            (202, 1 << 30),
        ]
        .into_iter();
        report_while_working(Some(path.as_os_str()), &stopped, Duration::ZERO, || {
            let (processor_ticks, disk_bytes) = samples.next().unwrap();
            stop.take_if(|_| samples.len() == 0);
            Work {
                processor_ticks,
                disk_bytes,
            }
        });
        manager.set_nonblocking(true).unwrap();
        let mut message = [0; 64];
        for _ in 0..2 {
            let len = manager.recv(&mut message).unwrap();
            assert_eq!(&message[..len], EXTEND_TIMEOUT.as_bytes());
        }
        assert!(manager.recv(&mut message).is_err());
    }

    #[test]
    fn processor_time_of_the_process_counts_as_work() {
        let before = Work::so_far().processor_ticks;
        assert!((0..1_000_000).any(|_| Work::so_far().processor_ticks > before));
    }

    #[test]
    fn readiness_is_sent_to_path_and_abstract_socket() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let name = format!("quorate-readiness-{}", std::process::id());
        let abstract_address = SocketAddr::from_abstract_name(name.as_bytes()).unwrap();
        let at_path = (UnixDatagram::bind(&path).unwrap(), path.into_os_string());
        let at_name = (
            UnixDatagram::bind_addr(&abstract_address).unwrap(),
            format!("@{name}").into(),
        );
        for (manager, socket) in [at_path, at_name] {
            send(&socket, "READY=1").unwrap();
            let mut message = [0; 16];
            let len = manager.recv(&mut message).unwrap();
            assert_eq!(&message[..len], b"READY=1");
        }
        assert!(send(OsStr::new("/nobody/listens/here"), "READY=1").is_err());
    }
}
