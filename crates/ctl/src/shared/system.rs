//! Calls that only Linux has.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Signal, set_parent_process_death_signal};

/// Lets the command get SIGTERM when the thread that starts it ends.
pub(crate) fn end_with_parent(command: &mut Command) {
    let follow_parent = || {
        // An error is ignored, since the command can run without this signal.
        let _ = set_parent_process_death_signal(Some(Signal::TERM));
        Ok(())
    };
    #[expect(
        unsafe_code,
        reason = "the standard library cannot set this attribute of a child"
    )]
    // SAFETY: The closure makes one system call, and neither allocates nor locks.
    unsafe {
        command.pre_exec(follow_parent);
    }
}
