//! Defragmentations, which run in parallel with the operations of clients. They use their own random numbers.
use quorate_auth::Operation;

use super::{CheckResult, MixedWorkload};
use crate::plan::{Focus, Plan};
use crate::{Random, World};

/// Settings of defragmentations.
#[derive(Debug)]
pub(super) struct DefragmentSchedule {
    random: Random,
    /// A defragmentation begins with 1 of this many client operations. 0 disables it.
    one_in: u64,
    step_bytes: u64,
}

impl DefragmentSchedule {
    pub(super) fn draw(plan: &Plan) -> Self {
        let mut random = Random::for_purpose(plan.seed, "defragmentations");
        let (one_in, step_bytes) = match plan.focus {
            Some(Focus::Snapshots) => (10, 256),
            _ => (
                random.choose(&[0, 0, 20, 60]),
                random.choose(&[1 << 10, 4 << 10, 32 << 10]),
            ),
        };
        Self {
            one_in,
            step_bytes,
            random,
        }
    }
}

impl MixedWorkload {
    /// Starts to defragment the database of a member if that is due and the client has permission.
    pub(super) fn defragment(&mut self, world: &mut World, client: u64) -> CheckResult {
        let DefragmentSchedule {
            random,
            one_in,
            step_bytes,
        } = &mut self.defragments;
        if *one_in == 0 || !random.one_in(*one_in) {
            return Ok(());
        }
        let step_bytes = *step_bytes;
        let Some(machine) = random.pick(&world.ready()) else {
            return Ok(());
        };
        let Some(identity) = self.identity(world, machine, client)? else {
            return Ok(());
        };
        if self.authorize(world, machine, &identity, &Operation::Maintenance, &[])? {
            world.defragment(machine, step_bytes);
        }
        Ok(())
    }
}
