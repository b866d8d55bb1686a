//! `run.sh`: runs the server, and passes a request to stop on to it.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::Variables;
use crate::failure::{Failure, Outcome, exit_status};
use crate::shared::interrupt::Interrupt;
use crate::shared::system::end_with_parent;
use crate::terminal::print_error;

/// Time for which the pod of a removed member waits to be deleted. After its restart the member would add itself again.
const REMOVED_PAUSE: Duration = Duration::from_secs(120);

/// Runs the server as a child process, and returns when it has exited. On SIGINT or SIGTERM, sends it SIGTERM.
///
/// On Kubernetes, if the server exits because its member was removed, this waits for `REMOVED_PAUSE` before it returns.
pub(super) async fn run(variables: Variables, args: &[Vec<u8>]) -> Outcome {
    let mut interrupt = Interrupt::new()?;
    let environment = variables.for_server(args).map_err(Failure::error)?;
    let failed = |error: std::io::Error| Failure::error(format!("cannot run the server: {error}"));
    let this_program = std::env::current_exe().map_err(failed)?;
    let mut command = Command::new(this_program.with_file_name("quorate"));
    command.args(args.iter().map(|arg| OsStr::from_bytes(arg)));
    command.env_clear().envs(environment);
    end_with_parent(&mut command);
    let mut server = command.spawn().map_err(failed)?;
    let pid = Pid::from_child(&server);
    let mut ended = tokio::task::spawn_blocking(move || server.wait());
    let status = tokio::select! {
        joined = &mut ended => {
            let waited = joined.map_err(|error| failed(error.into()))?;
            waited.map_err(failed)?
        }
        () = interrupt.wait() => {
            let _ = kill_process(pid, Signal::TERM);
            drop(ended.await);
            return Ok(());
        }
    };
    if !status.success() {
        let code = status.code().and_then(|code| u8::try_from(code).ok());
        let message = format!("the server exited with {status}");
        return Err(Failure::new(code.unwrap_or(exit_status::ERROR), message));
    }
    // A running server exits successfully without a signal only after its member was removed.
    if variables.is_yes("ETCD_ON_K8S") && !args.iter().any(|arg| only_prints(arg)) {
        print_error(
            "This member was removed. It will rejoin unless its pod is deleted within two minutes.",
        );
        let _ = tokio::time::timeout(REMOVED_PAUSE, interrupt.wait()).await;
    }
    Ok(())
}

/// Returns true for an argument with which the server only prints something.
fn only_prints(arg: &[u8]) -> bool {
    let name = arg.strip_prefix(b"--").or(arg.strip_prefix(b"-"));
    matches!(name, Some(b"version" | b"help" | b"h" | b"check"))
}
