//! Command `lock`.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus, Stdio};

use bytes::Bytes;
use quorate_client::RetryPolicy;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};

use super::Invocation;
use super::concurrency::{Holder, Interrupt};
use crate::failure::{Failure, Outcome};
use crate::go::quote::quote;
use crate::terminal::print;

/// TTL of the lease if `--ttl` is not positive, in seconds.
///
/// Source: etcd v3.7.1 `client/v3/concurrency/session.go` `defaultSessionTTL`.
pub(super) const TTL_DEFAULT_S: i64 = 60;
/// Exit status if a signal has ended the command.
const SIGNALED: u8 = 255;

/// Names of the signals in Go, from number 1 on.
const SIGNALS: [&str; 15] = [
    "hangup",
    "interrupt",
    "quit",
    "illegal instruction",
    "trace/breakpoint trap",
    "aborted",
    "bus error",
    "floating point exception",
    "killed",
    "user defined signal 1",
    "segmentation fault",
    "user defined signal 2",
    "broken pipe",
    "alarm clock",
    "terminated",
];

/// Runs `lock`: acquires the lock, and holds it until the given command ends or, without a command, until a signal
/// arrives or the lease ends.
pub(super) async fn lock(invocation: Invocation) -> Outcome {
    let Some((name, command)) = invocation.args.split_first() else {
        return Err(Failure::bad_args(
            "lock takes a lock name argument and an optional command to execute",
        ));
    };
    let (name, command) = (name.clone(), command.to_vec());
    let s = invocation.connect().await?;
    let mut interrupt = Interrupt::new()?;
    let ttl = Some(s.flags.int("ttl")).filter(|ttl| *ttl > 0);
    let (ttl, entry) = (ttl.unwrap_or(TTL_DEFAULT_S), (&name[..], Bytes::new()));
    let expired = "mutex: session is expired";
    let mut held = Holder::acquire(&s, entry, ttl, expired, &mut interrupt).await?;
    if !command.is_empty() {
        let ended = run_while_locked(&mut held, &command).await;
        let released = held.release().await;
        return ended.and(released);
    }
    let request = RangeRequest {
        key: held.entry.key.clone(),
        ..RangeRequest::default()
    };
    let policy = RetryPolicy::Repeatable;
    let found: RangeResponse = s.call("KV/Range", request, None, policy).await?;
    if found.kvs.is_empty() {
        return Err(Failure::error("lock lost on init"));
    }
    print(&s.printer.range(&found)?);
    tokio::select! {
        () = interrupt.wait() => held.release().await,
        () = &mut held.lease_ended => Err(Failure::error("session expired")),
    }
}

/// Runs `command` to its end while renewing the lock's lease; the command keeps running if the lease ends. Sets
/// `ETCD_LOCK_KEY` and `ETCD_LOCK_REV` for it, unless this program's environment has them.
async fn run_while_locked(held: &mut Holder<'_>, command: &[Vec<u8>]) -> Outcome {
    let words = command.iter().cloned().map(OsString::from_vec);
    let words: Vec<OsString> = words.collect();
    let mut child = Command::new(&words[0]);
    let key = OsString::from_vec(held.entry.key.to_vec());
    let revision = held.header.revision.to_string().into();
    for (name, value) in [("ETCD_LOCK_KEY", key), ("ETCD_LOCK_REV", revision)] {
        child.env(name, std::env::var_os(name).unwrap_or(value));
    }
    child.args(&words[1..]).stdin(Stdio::null());
    let child = tokio::task::spawn_blocking(move || child.status());
    let renew = async {
        (&mut held.lease_ended).await;
        std::future::pending().await
    };
    let status = tokio::select! {
        status = child => status,
        () = renew => unreachable!("it is never ready"),
    };
    to_outcome(&command[0], status.map_err(io::Error::other).flatten())
}

/// Converts the exit status of the child process `program` to the result of `lock`, with Go's error texts.
fn to_outcome(program: &[u8], status: io::Result<ExitStatus>) -> Outcome {
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(match status.code().map(u8::try_from) {
            Some(Ok(code)) => Failure::new(code, format!("exit status {code}")),
            _ => Failure::new(SIGNALED, signal_text(status)),
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !program.contains(&b'/') => {
            let program = quote(program);
            let text = format!("exec: {program}: executable file not found in $PATH");
            Err(Failure::error(text))
        }
        Err(error) => {
            let text = error.to_string().to_ascii_lowercase();
            let text = text.split(" (os error").next().unwrap_or(&text);
            let program = String::from_utf8_lossy(program);
            Err(Failure::error(format!("fork/exec {program}: {text}")))
        }
    }
}

/// Returns the text for a command that a signal has ended.
fn signal_text(status: ExitStatus) -> String {
    let number = status.signal().unwrap_or_default();
    let name = usize::try_from(number - 1)
        .ok()
        .and_then(|at| SIGNALS.get(at));
    let name = name.map_or_else(|| format!("signal {number}"), |name| (*name).to_owned());
    let dumped = if status.core_dumped() {
        " (core dumped)"
    } else {
        ""
    };
    format!("signal: {name}{dumped}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_status_is_that_of_the_command() {
        let ended = |raw| to_outcome(b"x", Ok(ExitStatus::from_raw(raw)));
        assert_eq!(ended(0), Ok(()));
        assert_eq!(ended(3 << 8), Err(Failure::new(3, "exit status 3")));
        assert_eq!(ended(9), Err(Failure::new(SIGNALED, "signal: killed")));
        let missing = to_outcome(b"x", Err(io::ErrorKind::NotFound.into()));
        let text = "exec: \"x\": executable file not found in $PATH";
        assert_eq!(missing, Err(Failure::error(text)));
    }
}
