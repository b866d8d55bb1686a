//! The NOSPACE alarm that a member raises when an applied request exceeds its quota.
use quorate_proto::etcdserverpb as pb;

use super::Proposals;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::parts::next_step::OwnRequest;
use crate::parts::peers::Peers;
use crate::parts::raft_node::RaftNode;
use crate::waiters::{Caller, Waiter};
use crate::{Error, Request, Stores, SubmitResult};

impl Proposals {
    /// Proposes this member's NOSPACE alarm. `over_quota` are the callers whose requests exceeded the quota. As in
    /// etcd, they get their error only after the alarm is applied, so each is registered as a waiter under a new id.
    pub(crate) fn raise_nospace_alarm(
        &mut self,
        cx: &mut Context,
        node: &mut RaftNode,
        stores: &Stores,
        peers: &Peers,
        over_quota: Vec<Caller>,
    ) {
        cx.log(LogEvent::QuotaExceeded);
        let mut waiter_ids = Vec::with_capacity(over_quota.len());
        for caller in over_quota {
            let id = cx.ids.next();
            self.register(cx, id, Waiter::AwaitingNospaceAlarm(caller));
            waiter_ids.push(id);
        }
        let request = Request::Alarm(pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: cx.settings.member_id.0,
            alarm: pb::AlarmType::Nospace.into(),
        });
        let waiter = Waiter::Alarm(waiter_ids);
        self.propose_own(cx, node, stores, peers, OwnRequest { request, waiter });
    }

    /// Replies `NoSpace` to the callers with these request ids, which were waiting for the NOSPACE alarm.
    pub(crate) fn reply_no_space(&mut self, cx: &mut Context, ids: Vec<u64>) {
        for id in ids {
            if let Some(Waiter::AwaitingNospaceAlarm(caller)) = self.waiters.take(id) {
                cx.reply(caller.token, SubmitResult::Failed(Error::NoSpace));
            }
        }
    }
}
