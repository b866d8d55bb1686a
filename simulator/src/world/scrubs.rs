//! Scrubs of a member's log and database, with the reactions of `node/src/healing/scrub.rs`. A round is one event.
use std::sync::Arc;

use quorate_wal::LogReader;

use super::World;
use crate::check::Violation;
use crate::node::Machine;

/// Bytes in one step of the defragmentation that follows a finding.
const COPY_STEP_BYTES: u64 = 16 << 10;

impl World {
    pub(super) fn scrub(&mut self, number: u64) {
        let machine = self.machine(number).filter(|m| !m.is_paused(self.now_ms));
        let Some((disk, member)) = machine.and_then(|m| Some((m.disk.clone(), m.member()?))) else {
            return;
        };
        let backend = member.stores().backend.clone();
        let synced = member.status().applied();
        let in_log = LogReader::new(Arc::new(disk.clone()), &Machine::wal_dir())
            .scrub(synced, &mut |_| true);
        let in_log = in_log.unwrap_or_else(|error| vec![error]);
        let mut position = Some(0);
        let mut has_suspects = false;
        while let Some(step) = position.and_then(|from| backend.scrub_step(&disk, from).ok()) {
            has_suspects |= !step.suspects.is_empty();
            position = step.next;
        }
        if let Some(error) = in_log.first() {
            if !self.may_fail(number) {
                let text = format!("the scrub of m{number} finds: {error}");
                return self.fail(Violation::new("disks that nothing happened to", text));
            }
            self.hit("scrub found damage in the log");
            if let Some(running) = self.running(number) {
                running.wal.cut();
                running.member.force_snapshot();
            }
        }
        if has_suspects {
            self.hit("scrub found suspect pages");
        }
        let are_unused = || matches!(backend.find_damage(&disk), Ok(Some(f)) if f.is_empty());
        if has_suspects && !are_unused() {
            backend.suspect_damage();
            self.defragment(number, COPY_STEP_BYTES);
        }
        drop(backend);
        self.finish_event(number, Ok(()));
    }
}
