//! Twins: a second process with the flags of a member and an empty disk. It must not evict that member.
use quorate_node::healing::rejoin::{Refusal, Verdict};

use super::World;
use crate::Random;
use crate::check::Violation;

/// Lifetime of a twin, in election timeouts.
const TWIN_ELECTIONS: u64 = 8;

#[derive(Debug)]
pub(in crate::world) struct Twin {
    /// True if the member's address leads to the twin by now, while the member keeps its connections.
    pub(super) has_address: bool,
    /// Time at which it ends.
    pub(in crate::world) end_ms: u64,
}

impl World {
    pub(in crate::world) fn start_twin(&mut self, number: u64, random: &mut Random) {
        let mut starting = self.starting(number);
        starting.twin = Some(Twin {
            has_address: random.one_in(2),
            end_ms: self.now_ms + TWIN_ELECTIONS * starting.flags.election_ms,
        });
        self.write_trace(|| format!("m{number} gets a twin: {:?}", starting.twin));
        self.decide(starting);
    }

    /// Checks the verdict of the member on `machine` about a twin of machine `number`. A twin that has the address is a
    /// member's successor once that one is not heard any more.
    pub(super) fn check_twin(
        &mut self,
        twin: &Twin,
        number: u64,
        machine: u64,
        verdict: &Result<Verdict, Refusal>,
    ) {
        let member = &self.machines[&number];
        let voter = &self.machines[&machine];
        let reported_ms = voter
            .clock
            .at(self.now_ms)
            .saturating_sub(2 * voter.limits.tick_ms);
        let link = voter.links.get(&member.member_id);
        let is_listed = voter.member().is_some_and(|v| {
            v.status()
                .members()
                .iter()
                .any(|m| m.id == member.member_id.0)
        });
        let is_heard = is_listed && link.is_some_and(|since_ms| *since_ms < reported_ms);
        match verdict {
            Err(_) => self.hit("twin was refused"),
            Ok(Verdict::NotListed) => {}
            Ok(Verdict::Take(_)) if twin.has_address => {}
            Ok(_) if twin.has_address && !is_heard => {}
            Ok(verdict) => {
                let text = format!("m{machine} tells a twin of m{number}: {verdict:?}");
                self.fail(Violation::new("twins evict nobody", text));
            }
        }
    }
}
