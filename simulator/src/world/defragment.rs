//! Defragmentation of a member's database. Each step is a separate event.
use quorate_backend::{DefragmentOptions, DefragmentStep, Error};

use super::{Event, World};

impl World {
    /// Starts to defragment a member's database in steps of `step_bytes`, unless this is already in progress. The caller need not
    /// wait, as in the server.
    pub fn defragment(&mut self, number: u64, step_bytes: u64) {
        let Some(running) = self.running(number) else {
            return;
        };
        if running.defragmentation.is_some() {
            return;
        }
        let options = DefragmentOptions {
            step_bytes: usize::try_from(step_bytes).unwrap_or(usize::MAX),
            gain_bytes_min: 0,
        };
        // This fails only after a failed write, and then the next flush stops the member.
        if let Ok(job) = running.member.stores().backend.defragment(options) {
            running.defragmentation = Some(job);
            self.write_trace(|| format!("m{number} begins to defragment its database"));
            self.schedule_disk_step(number, Event::Defragment);
        }
    }

    pub(super) fn defragment_step(&mut self, number: u64) -> Result<(), String> {
        let Some(running) = self.running(number) else {
            return Ok(());
        };
        let Some(job) = running.defragmentation.take() else {
            return Ok(());
        };
        let compacts = running.compaction.is_some();
        let flushes = running.flush.is_some();
        match job.step() {
            Ok(DefragmentStep::More(job)) => {
                running.defragmentation = Some(job);
                self.schedule_disk_step(number, Event::Defragment);
            }
            Ok(DefragmentStep::Done(done)) => {
                self.write_trace(|| format!("m{number} has defragmented its database: {done:?}"));
                for (is, name) in [
                    (done.copied, "database defragmented"),
                    (done.copied && compacts, "defragmented while compacting"),
                    (done.copied && flushes, "defragmented while flushing"),
                ] {
                    if is {
                        self.hit(name);
                    }
                }
            }
            Err(Error::Replaced) => {
                self.write_trace(|| {
                    format!("m{number} gives up defragmenting a database that is replaced")
                });
            }
            // The member continues. If the disk really fails, the next flush reports it.
            Err(error) if self.may_fail(number) => {
                self.write_trace(|| format!("m{number} fails to defragment its database: {error}"));
            }
            Err(error) => return Err(format!("cannot defragment the database: {error}")),
        }
        Ok(())
    }

    fn schedule_disk_step(&mut self, number: u64, event: Event) {
        let ms = self.draw_disk_ms(number, 1);
        self.after(ms, number, event);
    }
}
