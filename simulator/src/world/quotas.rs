//! Requests of a leader for the usage of the other members' quotas.
use quorate_proto::MemberId;

use super::{Event, World};

/// Maximum time until all responses have arrived, in milliseconds.
const ANSWER_MS_MAX: u64 = 20;

impl World {
    /// Sends the requests if the member on machine `number` wants that now.
    pub(super) fn ask_quotas_when_due(&mut self, number: u64) {
        let running = self.running(number);
        if let Some(ids) = running.and_then(|r| r.member.take_quota_request(|_| true)) {
            let ms = 1 + self.comparison_random.below(ANSWER_MS_MAX);
            self.after(ms, number, Event::MemberQuotas(ids));
        }
    }

    /// Gives a member the usage of the members `ids`, as far as it reaches them.
    pub(super) fn report_quotas(&mut self, number: u64, ids: &[MemberId]) {
        let usage = |id| self.reachable_member(number, id)?.status().quota_usage();
        let reports: Vec<_> = ids.iter().map(|id| (*id, usage(*id))).collect();
        if let Some(running) = self.running(number) {
            running.member.handle_member_quotas(&reports);
        }
    }
}
