//! Faults of the calls that change names. Such a call may fail after a part of its effect.
use quorate_core::BACKEND_FILE;
use quorate_disk::{FailureEffect, Fault, OperationKind};

use super::World;
use crate::Random;
use crate::node::Machine;

/// Bytes of rows in one step of a defragmentation. It ends after a few steps.
const STEP_BYTES: u64 = 64 << 10;

impl World {
    /// Makes the next rename, removal or directory sync of a machine fail.
    pub(super) fn fail_next_change_of_a_name(&mut self, number: u64, random: &mut Random) {
        use OperationKind::{Remove, Rename, SyncDir};
        self.draw_failure_effect(number, random);
        let kind = random.pick(&[Rename, Rename, Remove, SyncDir]);
        self.fail_next_operation(number, kind.unwrap_or(Rename));
    }

    /// Makes a member defragment its database. Half of the time, the rename of the complete copy fails.
    pub(super) fn replace_database(&mut self, number: u64, random: &mut Random) {
        self.defragment(number, STEP_BYTES);
        if random.one_in(2) {
            return;
        }
        self.draw_failure_effect(number, random);
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        let copy = Machine::snap_dir().join(format!("{BACKEND_FILE}.replacement"));
        machine.is_faulty = true;
        machine
            .disk
            .inject_next_in(&copy, OperationKind::Rename, Fault::Fail);
        self.write_trace(|| format!("the next replacement of m{number}'s database will fail"));
    }

    /// Makes a machine's disk unable to replace an open file. That is no failure, so the member must keep running.
    pub(super) fn move_to_share(&mut self, number: u64) {
        if let Some(machine) = self.machines.get(&number) {
            machine.disk.refuse_to_replace_open_files();
            self.write_trace(|| format!("m{number}'s disk cannot replace open files"));
        }
    }

    fn draw_failure_effect(&mut self, number: u64, random: &mut Random) {
        let effect = random.pick(&FailureEffect::ALL).unwrap_or_default();
        if let Some(machine) = self.machines.get(&number) {
            machine.disk.set_failure_effect(effect);
            self.write_trace(|| format!("failures of m{number}'s disk have the effect {effect:?}"));
        }
    }
}
