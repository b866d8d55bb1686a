//! The decision whether the member list of a peer stops this member, when, and whether a loss is proven.
use quorate_proto::MemberId;

use super::ADVICE;
use crate::output::FailureKind;
use crate::parts::context::Context;
use crate::parts::guard::introductions::LineageCheck;
use crate::parts::guard::{DataGuard, View};

impl DataGuard {
    /// Decides for each member whose member list has shown another history whether this member must stop. A member
    /// whose history was restarted on purpose never does.
    pub(crate) fn judge_ignored_members(&mut self, cx: &mut Context, view: View<'_>) {
        for (id, evidence) in self.data_loss.ignored_members.clone() {
            let is_unpublished = self.data_loss.is_unpublished;
            let must_stop = match self.check_lineage_of(id) {
                // The lineages could be compared directly, which overrules the list.
                LineageCheck::Conclusive => {
                    self.data_loss.ignored_members.remove(&id);
                    false
                }
                // The comparison is still awaited. Only a member that has not published itself yet stops without it.
                LineageCheck::Pending => is_unpublished && self.may_be_stopped_by(view, id),
                // Only the list is left as evidence. A member that has lost all data may know none of its cluster's
                // current members, so it also stops for an unknown peer whose cluster has its own quorum and may have a
                // leader.
                LineageCheck::Inconclusive => {
                    let has_live_cluster = evidence.has_own_quorum && self.may_have_leader(id);
                    self.may_be_stopped_by(view, id) || (is_unpublished && has_live_cluster)
                }
            };
            if must_stop && !self.data_loss.is_new_history && !cx.has_failed() {
                let what = format!(
                    "member {} {} (if you bootstrapped this cluster again on purpose, stop that member instead)",
                    MemberId(id),
                    evidence.description
                );
                self.schedule_failure(cx, view, id, &what);
            }
        }
    }

    /// Returns the kind and the text of the failure after member `id` has shown a loss of data. `what` describes the
    /// evidence. The kind is `DataLost` if the loss is proven to be this member's, and `Contradicted` if it may be the
    /// other one's.
    pub(super) fn judge_loss(
        &self,
        cx: &Context,
        view: View<'_>,
        id: u64,
        what: &str,
    ) -> (FailureKind, String) {
        let Some(both) = self.describe_doubt(cx, view, id) else {
            return (FailureKind::DataLost, format!("{what}: {ADVICE}"));
        };
        let text = format!(
            "{what}, but the two lineages cannot be compared, so either member may have the wrong data; no loss is recorded. {both}. If \
             the other members have started without their data, stop them and bring it back. Otherwise move this member's data aside, \
             remove this member and add it again"
        );
        (FailureKind::Contradicted, text)
    }

    /// Stops this member because it has lost data: at once if it is the only voter or has never published itself with
    /// its current data, otherwise after half an election timeout, so that the other members can detect the same loss.
    /// `what` describes the evidence of member `id`.
    fn schedule_failure(&mut self, cx: &mut Context, view: View<'_>, id: u64, what: &str) {
        let (kind, mut why) = self.judge_loss(cx, view, id, what);
        // The others may have added a learner that this member rejected because of its lower limit.
        if self.data_loss.has_rejected_learner {
            why.push_str(", with the highest --max-learners that the cluster has had");
        }
        if view.node.is_sole_voter() || self.data_loss.is_unpublished {
            return cx.fail_member(kind, why);
        }
        let at_ms = cx.now_ms + cx.settings.election_timeout_ms() / 2;
        self.data_loss
            .scheduled_failure
            .get_or_insert((at_ms, kind, why));
    }

    /// Stops this member if a stop for lost data was scheduled and is due.
    pub(crate) fn run_scheduled_failure(&mut self, cx: &mut Context) {
        let now_ms = cx.now_ms;
        let failure = self
            .data_loss
            .scheduled_failure
            .take_if(|(at_ms, ..)| now_ms >= *at_ms);
        if let Some((_, kind, why)) = failure {
            cx.fail_member(kind, why);
        }
    }
}
