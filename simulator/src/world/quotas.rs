//! Requests of a leader for the usage of the other members' quotas, and for their conditions.
use quorate_core::Member;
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

    /// Gives a member the reports of the members `ids`, and these its own, as far as it reaches them.
    pub(super) fn report_quotas(&mut self, number: u64, ids: &[MemberId]) {
        let told = self
            .running(number)
            .and_then(|r| r.member.status().leader_report());
        let mut usages = Vec::new();
        let mut conditions = Vec::new();
        for &id in ids {
            let status = self.reachable_member(number, id).map(Member::status);
            if let Some((status, told)) = status.as_ref().zip(told) {
                status.driver().handle_leader_report(told);
            }
            usages.push((id, status.as_ref().and_then(|status| status.quota_usage())));
            conditions.push((id, status.map(|status| status.condition())));
        }
        if let Some(running) = self.running(number) {
            running.member.handle_member_quotas(&usages);
            running.member.handle_member_conditions(conditions);
        }
    }
}
