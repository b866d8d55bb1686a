//! Lists the disk writes of all starts in a run, so that the run can be repeated with a power loss at each of them.
use quorate_disk::{OperationKind, SimDisk};
use quorate_node::start::Plan;

#[cfg(test)]
mod tests;

/// The plans and writes of a run.
#[derive(Default)]
pub(super) struct CrashPoints {
    /// True if they are recorded. No power loss is drawn in a start then.
    pub(super) is_enabled: bool,
    plans: Vec<Plan>,
    /// For each step that may write: its plan, whether it opens the directory, and the numbers of its writing operations.
    steps: Vec<(Plan, bool, Vec<u64>)>,
    /// The step and the operation before which the power fails.
    crash: Option<(usize, u64)>,
}

impl CrashPoints {
    pub(super) fn note_plan(&mut self, plan: Plan) {
        if self.is_enabled && !self.plans.contains(&plan) {
            self.plans.push(plan);
        }
    }

    /// Begins a step. Returns the seed of the power loss if that is due in it.
    pub(super) fn begin(&self, disk: &SimDisk) -> Option<u64> {
        if self.is_enabled {
            disk.start_trace();
        }
        let (_, operation) = self.crash.filter(|(step, _)| *step == self.steps.len())?;
        disk.power_off_at(disk.operations() + operation);
        Some(operation)
    }

    /// Ends a step. The moment after its last operation is a crash point too.
    pub(super) fn end(&mut self, disk: &SimDisk, plan: Plan, opens: bool) {
        use OperationKind::{Exists, Len, Lock, Map, Read, ReadDir};
        if self.is_enabled {
            let trace = disk.take_trace();
            let writes = (0..).zip(&trace).filter(|(_, operation)| {
                !matches!(operation.kind, Exists | Len | Lock | Map | Read | ReadDir)
            });
            let numbers = writes.map(|(number, _)| number).chain([trace.len() as u64]);
            self.steps.push((plan, opens, numbers.collect()));
        }
    }
}
