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

/// The status at some URLs, and what the same URLs show without a login.
pub(super) struct Responses {
    pub(super) statuses: ByUrl<pb::StatusResponse>,
    pub(super) health_checks: ByUrl<Examined>,
}

impl Responses {
    /// Returns a member as it has responded at the first of its client URLs, or else of `endpoints`, that leads to it.
    pub(super) fn examine(&self, member: pb::Member, endpoints: &[String]) -> Examined {
        let urls = Vec::from_iter(member.client_ur_ls.iter().chain(endpoints));
        let found = urls.iter().find_map(|url| {
            let status = self.statuses.get(*url)?.as_ref().ok()?;
            (status.header?.member_id == member.id).then(|| ((*url).clone(), status.clone()))
        });
        let Some((endpoint, status)) = found else {
            let error = match urls.first().and_then(|url| self.statuses.get(*url)) {
                Some(Err(error)) => error.clone(),
                _ => NoResponse::because("a different member responds at its URL"),
            };
            // Only a given endpoint is known to be meant for this machine.
            let is_given = |url: &String| endpoints.iter().any(|endpoint| url.ends_with(endpoint));
            let is_refusing = error.is_refused && member.client_ur_ls.first().is_some_and(is_given);
            return Examined {
                is_refusing,
                ..Examined::unseen(member, error.reason)
            };
        };
        let seen = self.health_check_of(member.id, &endpoint);
        Examined {
            fails_reads: seen.is_some_and(|seen| seen.fails_reads),
            was_read: seen.is_some_and(|seen| seen.was_read),
            metrics: seen.and_then(|seen| seen.metrics.clone()),
            status: Ok(status),
            endpoint,
            ..Examined::unseen(member, String::new())
        }
    }

    /// Prefers the member's own URL, which may lead into another cluster, to the `activity` that it has told through a peer.
    pub(super) fn combine(
        &self,
        member: pb::Member,
        endpoints: &[String],
        activity: Option<&MemberActivity>,
    ) -> Examined {
        let direct = self.examine(member.clone(), endpoints);
        match (activity, direct.status.is_ok()) {
            (Some(activity), true) => Examined {
                endpoint: direct.endpoint,
                status: direct.status,
                fails_reads: direct.fails_reads,
                was_read: direct.was_read,
                ..Examined::through_peer(member, activity)
            },
            (Some(activity), false) => Examined::through_peer(member, activity),
            (None, true) => direct,
            // A member without a leader takes no login.
            (None, false) => match self.health_check_of(member.id, &direct.endpoint) {
                Some(seen) => Examined {
                    member,
                    ..seen.clone()
                },
                None => direct,
            },
        }
    }

    /// Returns what a URL shows without a login, if that is the member with this id.
    fn health_check_of(&self, id: u64, url: &str) -> Option<&Examined> {
        let seen = self.health_checks.get(url)?.as_ref().ok();
        seen.filter(|seen| seen.member.id == id)
    }

    /// Returns true if no member has responded at a URL.
    pub(super) fn is_silent(&self, url: &str) -> bool {
        self.status(url).is_none()
    }

    /// Returns the URLs with the ids of their leaders, if there is more than one leader. One list of members cannot show
    /// that a URL leads into another cluster.
    pub(super) fn different_leaders(&self) -> Option<Vec<(String, u64)>> {
        let named = Vec::from_iter(self.statuses.keys().filter_map(|url| {
            let leader = self.status(url)?.leader;
            (![0, OTHER_MEMBER].contains(&leader)).then(|| (url.clone(), leader))
        }));
        let differ = named.windows(2).any(|pair| pair[0].1 != pair[1].1);
        differ.then_some(named)
    }

    fn status(&self, url: &str) -> Option<&pb::StatusResponse> {
        let told = self.statuses.get(url)?.as_ref().ok();
        told.or_else(|| {
            self.health_checks
                .get(url)?
                .as_ref()
                .ok()?
                .status
                .as_ref()
                .ok()
        })
    }
}
