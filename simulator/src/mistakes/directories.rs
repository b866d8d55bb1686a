//! Data directories that are deleted, hidden, put back or copied, also under a running member.
use std::path::Path;

use quorate_disk::{CrashPolicy, Disk as _, SimDisk, create_dir_durable};
use quorate_node::start::LastFailure;

use super::holdings::Entries;
use super::host::Host;
use super::{CheckResult, Run, STEP_MS};
use crate::node::DATA_DIR;

/// Steps between two checks of a member's paths.
const CHECK_STEPS: u64 = 10;
const CAUSE: &str = "its path no longer leads to its files";

/// Fate of a directory that has left its path. The path is empty afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// It exists only while a process has it open.
    Deleted,
    /// It is elsewhere, and can come back.
    Hidden,
}

impl Host {
    /// Takes the directory from its path. A running member keeps it open.
    pub(super) fn lose_directory(&mut self, loss: Loss) {
        self.loss = self.loss.or(Some(loss));
        if self.member().is_none() {
            self.end(None, 0);
        }
    }

    /// Leaves only what is at the path, now that no process has a directory open.
    pub(super) fn close_directory(&mut self) {
        self.postponed_exit = None;
        if let Some(loss) = self.loss.take() {
            let closed = std::mem::replace(&mut self.machine.disk, SimDisk::new(self.address));
            if loss == Loss::Hidden {
                self.hidden.push(closed);
            }
            self.lost_id = None;
        }
    }

    /// Puts a hidden directory back, unless a member runs on another one.
    pub(super) fn return_directory(&mut self) {
        self.loss.take_if(|loss| *loss == Loss::Hidden);
        if self.member().is_none()
            && let Some(hidden) = self.hidden.pop()
        {
            self.end(None, 0);
            self.machine.disk = hidden;
            self.refusal = None;
            self.lost_id = None;
        }
    }

    /// Returns a copy of what is at the path.
    pub(super) fn copy_directory(&self) -> SimDisk {
        match self.loss {
            Some(_) => SimDisk::new(self.address),
            None => self.machine.disk.crash(&CrashPolicy::KeepAll),
        }
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.member()
            .is_some_and(|member| member.status().suspension().is_some())
    }
}

impl Run {
    /// Suspends or resumes a member once a second, as the server's check of its paths does.
    pub(super) fn check_paths(&mut self, number: u64) -> CheckResult {
        // The hosts do not check at the same moment.
        let is_due = (self.now_ms / STEP_MS + 3 * number).is_multiple_of(CHECK_STEPS);
        let host = self.host(number);
        if !is_due || host.loss.is_some() == host.is_suspended() {
            return Ok(());
        }
        if host.loss.is_some() {
            self.suspend(number);
        } else if let Some((last, why)) = host.postponed_exit.take() {
            return self.fail(number, last, &why);
        } else if let Some(member) = host.member_mut() {
            member.resume();
            self.coverage.hit("member resumed with its directory");
            self.note(&format!("m{number} resumes"));
        }
        Ok(())
    }

    fn suspend(&mut self, number: u64) {
        self.note(&format!("m{number} is suspended"));
        if let Some(member) = self.host(number).member_mut() {
            member.suspend(CAUSE.to_owned());
        }
    }

    /// Ends a running member. One whose files are lost keeps running instead, unless it leaves them for a rejoin.
    pub(super) fn exit(&mut self, number: u64, last: LastFailure, why: &str) -> CheckResult {
        let host = self.host(number);
        if host.loss.is_none() {
            return self.fail(number, last, why);
        }
        if last != LastFailure::LostFiles {
            if host.postponed_exit.is_none() {
                host.postponed_exit = Some((last, why.to_owned()));
                self.suspend(number);
            }
            return Ok(());
        }
        let held = self.held_by(number, Entries::All);
        self.coverage.hit("member gave up its lost files");
        self.fail(number, last, why)?;
        self.check_kept(number, &held, why)
    }
}

/// Copies each file of one data directory over another, as `cp -a` and `sync` do. Other files stay.
pub(super) fn copy_over(from: &SimDisk, to: &SimDisk) {
    let mut dirs = vec![Path::new(DATA_DIR).to_owned()];
    while let Some(dir) = dirs.pop() {
        let Ok(names) = from.list(&dir) else {
            continue;
        };
        let _ = create_dir_durable(to, &dir);
        for path in names.into_iter().map(|name| dir.join(name)) {
            match from.peek(&path) {
                Ok(bytes) => _ = to.poke(&path, bytes),
                Err(_) => dirs.push(path),
            }
        }
        let _ = to.sync_dir(&dir);
    }
}
