//! Control groups of cgroup v1, which limit the resources of a member.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::{Failure, Outcome};

/// A child of this process's control group. Dropping it removes the group, so end its processes first.
#[derive(Debug)]
pub struct Cgroup {
    dir: PathBuf,
}

impl Cgroup {
    /// Creates a group without limits, for a controller such as `memory`.
    ///
    /// # Errors
    /// The system has no such controller, or this process may not use it.
    pub fn create(controller: &str) -> Outcome<Cgroup> {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = groups
            .lines()
            .find_map(|line| line.split_once(&format!(":{controller}:")));
        let (_, own) =
            own.ok_or_else(|| Failure::new(format!("there is no {controller} cgroup")))?;
        let pid = std::process::id();
        let number = CREATED.fetch_add(1, Relaxed);
        let dir = format!("/sys/fs/cgroup/{controller}{own}/quorate-{pid}-{number}");
        fs::create_dir(&dir)?;
        Ok(Cgroup { dir: dir.into() })
    }

    /// Returns the command that runs a program in the group.
    #[must_use]
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-ec", r#"echo $$ >"$0/cgroup.procs"; exec "$@""#]);
        command.arg(&self.dir).arg(program);
        command
    }

    /// Changes a setting such as `memory.limit_in_bytes`.
    ///
    /// # Errors
    /// The kernel lacks the setting, or rejects the value.
    pub fn set(&self, setting: &str, value: &str) -> Outcome {
        Ok(fs::write(self.dir.join(setting), value)?)
    }

    /// Returns the number of its processes that the kernel has killed for lack of memory.
    ///
    /// # Errors
    /// It is not a group of the controller `memory`.
    pub fn oom_kills(&self) -> Outcome<u64> {
        let text = fs::read_to_string(self.dir.join("memory.oom_control"))?;
        let count = text
            .lines()
            .find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok());
        count.ok_or_else(|| Failure::new("the kernel does not count the killed processes"))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.dir);
    }
}
