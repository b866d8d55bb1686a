//! The NOSPACE alarm that a member raises when an applied request exceeds its quota.
use quorate_proto::etcdserverpb as pb;

use super::Member;
use crate::actions::LogEvent;
use crate::waiters::{Caller, Waiter};
use crate::{Error, Request, SubmitResult};

impl Member {
    /// Proposes this member's NOSPACE alarm. `over_quota` are the callers whose requests exceeded the quota. As in
    /// etcd, they get their error only after the alarm is applied, so each is registered as a waiter under a new id.
    pub(super) fn raise_nospace_alarm(&mut self, over_quota: Vec<Caller>) {
        self.actions.notices.push(LogEvent::QuotaExceeded);
        let mut waiter_ids = Vec::with_capacity(over_quota.len());
        for caller in over_quota {
            let id = self.ids.next();
            self.register(id, Waiter::AwaitingNospaceAlarm(caller));
            waiter_ids.push(id);
        }
        let alarm = Request::Alarm(pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: self.config.member_id.0,
            alarm: pb::AlarmType::Nospace.into(),
        });
        let mut entries = Vec::new();
        self.add_own_proposal(&alarm, Waiter::Alarm(waiter_ids), &mut entries);
        self.propose(entries);
    }

    /// Replies `NoSpace` to the callers with these request ids, which were waiting for the NOSPACE alarm.
    pub(super) fn reply_no_space(&mut self, ids: Vec<u64>) {
        for id in ids {
            if let Some(Waiter::AwaitingNospaceAlarm(caller)) = self.callers.waiters.take(id) {
                self.reply(caller.token, SubmitResult::Failed(Error::NoSpace));
            }
        }
    }
}
