//! The command of `lock` and the processes that it starts.
//!
//! They stay in the process group of this program, so that a terminal and its Ctrl-C still reach them. To stop them, they are
//! looked up in `/proc`.

use std::process::{Child, Command};
use std::time::Duration;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

use crate::shared::system;

/// Time between two checks whether the processes have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of searches for processes that were started during the previous search.
const SEARCHES_MAX: usize = 16;

/// Starts a command that gets SIGTERM when the calling thread ends, and so if this program is killed.
pub(crate) fn spawn(mut command: Command) -> io::Result<Child> {
    system::end_with_parent(&mut command);
    command.spawn()
}

/// Sends SIGTERM to a process and its descendants, and SIGKILL to those that are left at `kill_at`. Returns false if one of them
/// belongs to another user and is left.
pub(crate) async fn stop(root: Pid, kill_at: Instant) -> bool {
    let mut tree = vec![root];
    // The processes are suspended while they are listed, so that none can start a child that misses the signal.
    freeze(&mut tree);
    send(&tree, Signal::TERM);
    send(&tree, Signal::CONT);
    while !tree.is_empty() && Instant::now() < kill_at {
        tokio::time::sleep_until(kill_at.min(Instant::now() + POLL_INTERVAL)).await;
        add_children(&mut tree);
        tree.retain(|pid| is_running(*pid));
    }
    freeze(&mut tree);
    send(&tree, Signal::KILL)
}

/// Suspends the processes in `tree`, and adds and suspends their descendants. Suspending keeps them from starting a
/// process that the next signal would miss.
fn freeze(tree: &mut Vec<Pid>) {
    for _ in 0..SEARCHES_MAX {
        send(tree, Signal::STOP);
        if !add_children(tree) {
            return;
        }
    }
}

/// Sends a signal to each process. Returns false if that is not permitted for one of them.
fn send(tree: &[Pid], signal: Signal) -> bool {
    let mut is_permitted = true;
    for &pid in tree {
        if kill_process(pid, signal) == Err(Errno::PERM) {
            is_permitted = false;
        }
    }
    is_permitted
}

/// Adds the children of the processes. Returns true if there were new ones.
fn add_children(tree: &mut Vec<Pid>) -> bool {
    let Ok(entries) = fs::read_dir("/proc") else {
        return false;
    };
    let len_before = tree.len();
    for entry in entries.flatten() {
        let name = entry.file_name();
        if let Some(pid) = name.to_str().and_then(parse_pid)
            && !tree.contains(&pid)
            && let Some((_, parent)) = state_and_parent(pid)
            && tree.contains(&parent)
        {
            tree.push(pid);
        }
    }
    tree.len() > len_before
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok()?)
}

fn is_running(pid: Pid) -> bool {
    match state_and_parent(pid) {
        Some((state, _)) => state != 'Z',
        None => rustix::process::test_kill_process(pid) != Err(Errno::SRCH),
    }
}

/// Returns the state letter and the parent of a process, or `None` if they cannot be read.
///
/// Source: proc_pid_stat(5).
fn state_and_parent(pid: Pid) -> Option<(char, Pid)> {
    let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The name of the program comes first, in parentheses, and may contain any character.
    let (_, after_name) = stat.rsplit_once(") ")?;
    let mut fields = after_name.split(' ');
    let state = fields.next()?.chars().next()?;
    let parent = parse_pid(fields.next()?)?;
    Some((state, parent))
}
