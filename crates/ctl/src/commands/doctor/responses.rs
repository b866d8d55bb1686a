//! The responses at some URLs, each of which was asked once.

use std::collections::BTreeMap;

use quorate_insight::doctor::Examined;
use quorate_insight::service::MemberActivity;
use quorate_proto::etcdserverpb as pb;

use super::health_check::OTHER_MEMBER;

/// The response at each URL, or the reason why there was none.
pub(super) type ByUrl<T> = BTreeMap<String, Result<T, NoResponse>>;

/// Reason why no member has responded at a URL.
#[derive(Clone, Debug)]
pub(super) struct NoResponse {
    pub(super) reason: String,
    /// True if the port has refused the connection.
    pub(super) is_refused: bool,
}

impl NoResponse {
    pub(super) fn because(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            is_refused: false,
        }
    }
}

/// The results of the `Status` call and of the HTTP health check, which needs no login, at each URL.
pub(super) struct Responses {
    pub(super) statuses: ByUrl<pb::StatusResponse>,
    pub(super) health_checks: ByUrl<Examined>,
}

impl Responses {
    /// Returns the state of `member`, from the first of its client URLs, or else of `endpoints`, at which it returned
    /// its status. If there is none, the result has the error of the first URL in place of a status.
    pub(super) fn examine(&self, member: pb::Member, endpoints: &[String]) -> Examined {
        let urls = Vec::from_iter(member.client_ur_ls.iter().chain(endpoints));
        let reached = urls.iter().find_map(|&url| {
            let status = self.statuses.get(url)?.as_ref().ok()?;
            let is_this_member = status.header?.member_id == member.id;
            is_this_member.then(|| (url.clone(), status.clone()))
        });
        let Some((endpoint, status)) = reached else {
            let error = match urls.first().and_then(|url| self.statuses.get(*url)) {
                Some(Err(error)) => error.clone(),
                _ => NoResponse::because("a different member responds at its URL"),
            };
            // A refused connection counts only at a given endpoint. Other client URLs may not be meant for this machine.
            let is_given = |url: &String| endpoints.iter().any(|endpoint| url.ends_with(endpoint));
            let is_refusing = error.is_refused && member.client_ur_ls.first().is_some_and(is_given);
            return Examined {
                is_refusing,
                ..Examined::unseen(member, error.reason)
            };
        };
        let check = self.health_check_of(member.id, &endpoint);
        Examined {
            fails_reads: check.is_some_and(|check| check.fails_reads),
            was_read: check.is_some_and(|check| check.was_read),
            metrics: check.and_then(|check| check.metrics.clone()),
            status: Ok(status),
            endpoint,
            ..Examined::unseen(member, String::new())
        }
    }

    /// Returns the state of `member` from its direct responses and from the `activity` that a peer relayed from it, if
    /// any.
    ///
    /// The direct status is preferred, because it shows what clients see: the URL may lead into another cluster. If
    /// there is neither a direct status nor an activity, the member's health check is used.
    pub(super) fn combine(
        &self,
        member: pb::Member,
        endpoints: &[String],
        activity: Option<&MemberActivity>,
    ) -> Examined {
        let direct = self.examine(member.clone(), endpoints);
        if let Some(activity) = activity {
            let relayed = Examined::through_peer(member, activity);
            if direct.status.is_err() {
                return relayed;
            }
            return Examined {
                endpoint: direct.endpoint,
                status: direct.status,
                fails_reads: direct.fails_reads,
                was_read: direct.was_read,
                ..relayed
            };
        }
        // A member without a leader accepts no login, but still responds to the health check.
        if direct.status.is_err()
            && let Some(check) = self.health_check_of(member.id, &direct.endpoint)
        {
            return Examined {
                member,
                ..check.clone()
            };
        }
        direct
    }

    /// Returns what a URL shows without a login, if that is the member with this id.
    fn health_check_of(&self, id: u64, url: &str) -> Option<&Examined> {
        let check = self.health_checks.get(url)?.as_ref().ok();
        check.filter(|check| check.member.id == id)
    }

    /// Returns true if no member has responded at a URL.
    pub(super) fn is_silent(&self, url: &str) -> bool {
        self.status(url).is_none()
    }

    /// Returns each URL with the ID of the leader reported there, or `None` if all agree. Members that do not name a
    /// leader are left out. This detects a URL that leads into another cluster, which a single member list cannot show.
    pub(super) fn different_leaders(&self) -> Option<Vec<(String, u64)>> {
        let mut leaders = Vec::new();
        for url in self.statuses.keys() {
            if let Some(status) = self.status(url)
                && ![0, OTHER_MEMBER].contains(&status.leader)
            {
                leaders.push((url.clone(), status.leader));
            }
        }
        let &(_, first_leader) = leaders.first()?;
        let differ = leaders.iter().any(|&(_, leader)| leader != first_leader);
        differ.then_some(leaders)
    }

    /// Returns the status that the member at a URL reported, or else the one derived from its health check.
    fn status(&self, url: &str) -> Option<&pb::StatusResponse> {
        if let Ok(status) = self.statuses.get(url)? {
            return Some(status);
        }
        let check = self.health_checks.get(url)?.as_ref().ok()?;
        check.status.as_ref().ok()
    }
}
