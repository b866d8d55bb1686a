//! Reads of the WAL for followers that lag behind.
use quorate_core::LogReadJob;

use super::events::split_machine;
use super::{Event, World};
use crate::check::Violation;

impl World {
    pub(super) fn begin_log_read(&mut self, number: u64, job: Option<LogReadJob>) {
        if job.is_some()
            && let Some(running) = self.running(number)
        {
            running.log_read = job;
            let ms = self.draw_disk_ms(number, 1);
            self.after(ms, number, Event::ReadLog);
        }
    }

    /// Reads the entries. The member may have lost its leadership since the request.
    pub(super) fn finish_log_read(&mut self, number: u64) {
        let Some((machine, running)) = split_machine(self.machines.get_mut(&number)) else {
            return;
        };
        let Some(read) = running.read_log(machine.disk) else {
            return;
        };
        let error = read.entries.as_ref().err();
        // The member may have given the entries up since the request.
        let damage =
            error.filter(|error| !matches!(error, quorate_wal::Error::MissingEntries { .. }));
        let damage = damage.map(ToString::to_string);
        let is_read = error.is_none();
        running.member.handle_log_read(read);
        match damage {
            Some(error) if !self.may_fail(number) => {
                let text = format!("m{number} cannot read its log for a follower: {error}");
                self.fail(Violation::new("disks that nothing happened to", text));
            }
            Some(_) => self.hit("log for a follower was damaged"),
            None if is_read => self.hit("follower got entries from the WAL"),
            None => {}
        }
    }
}
