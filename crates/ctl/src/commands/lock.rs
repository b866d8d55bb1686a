//! Command `lock`.
//!
//! Differs from etcd: a command whose lock is lost is stopped. etcdctl lets it run beside that of the next holder.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{self, ExitStatus, Stdio};

use bytes::Bytes;
use rustix::process::Pid;
use tokio::time::Instant;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome};
use crate::go::quote::quote;
use crate::shared::concurrency::{Holder, Loss};
use crate::shared::interrupt::Interrupt;
use crate::shared::process_tree;

const TTL: Flag<i64> = Flag::new(
    "ttl",
    "seconds until the lock is released if this process dies",
)
.default("10");

pub(crate) const COMMAND: Command = Command::new(
    "lock <lockname> [exec-command arg1 arg2 ...]",
    "Acquires a lock and optionally runs a command",
    |call| block_on(lock(call)),
)
.under(Heading::Concurrency)
.flags(&[&TTL]);

/// TTL of the lease if `--ttl` is not positive, in seconds.
///
/// Source: etcd v3.7.1 `client/v3/concurrency/session.go` `defaultSessionTTL`.
pub(crate) const TTL_DEFAULT_S: i64 = 60;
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
/// arrives. Fails if the lock is lost before.
async fn lock(invocation: Invocation) -> Outcome {
    let Some((name, command)) = invocation.args.split_first() else {
        return Err(Failure::bad_args(
            "lock takes a lock name argument and an optional command to execute",
        ));
    };
    let name = name.clone();
    let command = command.to_vec();
    let ctx = invocation.connect().await?;
    let mut interrupt = Interrupt::new()?;
    let ttl = Some(ctx.flags.get(&TTL)).filter(|ttl| *ttl > 0);
    let ttl = ttl.unwrap_or(TTL_DEFAULT_S);

    let expired = "mutex: session is expired";
    let held = Holder::acquire(&ctx, &name[..], Bytes::new(), ttl, expired, &mut interrupt).await?;
    if command.is_empty() {
        return held.hold_until_signal("session expired", interrupt).await;
    }
    run_while_locked(&ctx, held, &command).await
}

/// Runs `command`, and releases the lock after its end. Stops the command if the lock is lost.
async fn run_while_locked(ctx: &Connected, mut held: Holder<'_>, command: &[Vec<u8>]) -> Outcome {
    let lost =
        |loss: Loss, consequence: &str| Failure::error(format!("lock lost: {loss}; {consequence}"));
    let status = match process_tree::spawn(prepare(&held, command)) {
        Err(error) => Err(error),
        Ok(mut child) => {
            let pid = Pid::from_child(&child);
            tokio::select! {
                biased;
                waited = tokio::task::spawn_blocking(move || child.wait()) => {
                    waited.map_err(io::Error::other).flatten()
                }
                loss = held.hold() => {
                    // The command gets SIGTERM, and SIGKILL at `kill_at`: after the lease's safety margin, but no later
                    // than the lease can expire and another holder can begin.
                    let validity = held.validity();
                    let kill_at = validity.end().min(Instant::now() + validity.margin());
                    let consequence = if process_tree::stop(pid, kill_at).await {
                        "the command was stopped"
                    } else {
                        "the command could not be stopped and may still be running"
                    };
                    return Err(lost(loss, consequence));
                }
            }
        }
    };
    // A release is useful until the lease expires, even if that is after the command timeout.
    let deadline = ctx
        .deadline()
        .map(|deadline| deadline.max(held.validity().end()));
    let released = held.release(deadline).await;
    // An inner error means that the key was already gone, so the lock was lost while the command ran.
    if let Ok(Err(loss)) = released {
        return Err(lost(loss, "the command ran to completion"));
    }
    // A failure of the command takes precedence over a failed release.
    to_outcome(&command[0], status)?;
    released.map(drop)
}

/// Builds the child process for `command`, with the lock's key in `ETCD_LOCK_KEY` and its revision in `ETCD_LOCK_REV`.
/// If this program's environment already sets one of these variables, that value is kept.
fn prepare(held: &Holder<'_>, command: &[Vec<u8>]) -> process::Command {
    let mut words = command.iter().cloned().map(OsString::from_vec);
    let mut child = process::Command::new(words.next().unwrap_or_default());
    let key = OsString::from_vec(held.key().to_vec());
    let revision = held.header.revision.to_string().into();
    for (name, value) in [("ETCD_LOCK_KEY", key), ("ETCD_LOCK_REV", revision)] {
        child.env(name, std::env::var_os(name).unwrap_or(value));
    }
    child.args(words).stdin(Stdio::null());
    child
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
            // Go's text is in lower case, and lacks the error number.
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
