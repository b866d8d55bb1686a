//! Twins: a second process with the flags of a member and an empty disk. It must not evict that member.
use quorate_node::rejoin::{Refusal, Verdict};

use super::{Application, World};
use crate::Random;
use crate::check::Violation;

/// Lifetime of a twin, in election timeouts.
const TWIN_ELECTIONS: u64 = 8;

#[derive(Debug)]
pub(super) struct Twin {
    /// True if the member's address leads to the twin by now, while the member keeps its connections.
    pub(super) has_address: bool,
}

impl World {
    pub(in crate::world) fn start_twin(&mut self, number: u64, random: &mut Random) {
        let mut application = self.application(number);
        let has_address = random.one_in(2);
        application.twin = Some(Twin { has_address });
        self.write_trace(|| format!("m{number} gets a twin: {:?}", application.twin));
        self.read_lists(application);
    }

    pub(super) fn twin_goes_on(&self, application: &Application) -> bool {
        let end_ms = application.begun_ms + TWIN_ELECTIONS * application.applicant.election_ms;
        self.now_ms < end_ms && !self.nemesis.is_over()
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
        let (member, voter) = (&self.machines[&number], &self.machines[&machine]);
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
