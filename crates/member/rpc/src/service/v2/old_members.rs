//! Refusal of requests for the tree while members of etcd 3.5 or older may be in the cluster.
//!
//! Such members serve the v2 API from a store of their own. With two trees, two clients could create the same lock.
use std::rc::Rc;
use std::time::Duration;

use futures_util::stream;
use http_body_util::StreamBody;
use hyper::header::USER_AGENT;
use hyper::http::request::Parts;
use quorate_frontend::gateway::{BodyError, HttpBody};
use quorate_proto::etcdserverpb::Member;
use quorate_proto::{MemberId, Version};
use quorate_v2::{Error, ErrorCode};

use super::Api;
use super::response::{self, Reply, with_cluster_id};

/// First version of etcd without a v2 store.
const WITHOUT_V2_STORE: Version = Version { major: 3, minor: 6 };

/// Cluster version until the leader has reached all members, whatever their versions are.
///
/// Source: etcd v3.7.1 api/version/version.go `MinClusterVersion`.
const UNDECIDED: Version = Version { major: 3, minor: 0 };

/// Time for which a request waits until the versions of the members are known, in milliseconds. The leader asks for
/// them every four seconds.
const VERSIONS_WAIT_MS: u64 = 5_000;
const VERSIONS_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Interval at which the versions are checked for the log and for open watches.
const MONITOR_INTERVAL: Duration = Duration::from_millis(500);

/// Beginnings of the `User-Agent` of python-etcd and Patroni. They try another member only after a broken connection, and
/// not after any status.
const AGENTS_THAT_IGNORE_STATUS: [&str; 2] = ["python-urllib3/", "Patroni/"];

const CAUSE: &str = "the cluster may include members running etcd 3.5 or older, which have a separate v2 store; use one of them";

/// Presence of members with a v2 store of their own in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OldMembers {
    None,
    Unknown,
    /// All have been replaced, and the cluster version is about to rise.
    JustReplaced,
    Possible,
}

impl OldMembers {
    /// Decides by the cluster version, which is a lower bound of all members' versions. If it is below 3.6, old members
    /// are possible unless all others are known to be newer and no downgrade is enabled.
    ///
    /// If the cluster version is not decided yet, for example because an initial member has never started, decides by
    /// the other members. `others` returns the version of each, if it is known, and whether it has served clients.
    fn new(
        cluster: Option<Version>,
        is_downgrading: bool,
        others: impl FnOnce() -> Vec<(Option<Version>, bool)>,
    ) -> Self {
        if let Some(cluster) = cluster
            && cluster != UNDECIDED
        {
            if cluster >= WITHOUT_V2_STORE {
                return Self::None;
            }
            let is_known_new = |(version, _)| version >= Some(WITHOUT_V2_STORE);
            if !is_downgrading && others().into_iter().all(is_known_new) {
                return Self::JustReplaced;
            }
            return Self::Possible;
        }
        let of_member = |(version, has_started): (Option<Version>, bool)| match version {
            Some(version) if version < WITHOUT_V2_STORE => Self::Possible,
            None if has_started => Self::Unknown,
            Some(_) | None => Self::None,
        };
        // The variants are ordered by their risk, so the worst member decides.
        let verdicts = others().into_iter().map(of_member);
        verdicts.max().unwrap_or(Self::None)
    }
}

impl Api {
    /// Returns whether members with another tree are in the cluster, as far as this member knows now.
    pub(super) fn old_members(&self) -> OldMembers {
        let view = &self.context.handles.view;
        let cluster = Version::parse(&view.cluster_version());
        OldMembers::new(cluster, view.downgrade_target().is_some(), || {
            let members = view.members();
            let others = members.iter().filter(|m| m.id != view.member_id().0);
            // A member publishes its client URLs before it serves clients.
            let known =
                others.map(|member| (self.version_of(member), !member.client_ur_ls.is_empty()));
            known.collect()
        })
    }

    /// Returns true if no member with a separate v2 store is in the cluster, so that this member may serve its tree.
    /// Waits up to `VERSIONS_WAIT_MS` if that is not known yet, and then returns false.
    pub(super) async fn has_only_tree(&self) -> bool {
        let mut deadline_ms = None;
        loop {
            match self.old_members() {
                OldMembers::None => return true,
                OldMembers::Possible => return false,
                OldMembers::Unknown | OldMembers::JustReplaced => {}
            }
            let now_ms = self.context.now_ms();
            let deadline_ms = *deadline_ms.get_or_insert(now_ms + VERSIONS_WAIT_MS);
            if now_ms >= deadline_ms {
                return false;
            }
            tokio::time::sleep(VERSIONS_POLL_INTERVAL).await;
        }
    }

    /// Returns the response of `respond`, or a refusal if another tree may exist. Checks that
    /// again afterwards, since this member may learn of a downgrade only when it applies the request.
    pub(super) async fn with_only_tree<F: Future<Output = Reply>>(
        &self,
        head: &Parts,
        respond: impl FnOnce() -> F,
    ) -> Reply {
        if self.has_only_tree().await {
            let reply = respond().await;
            if self.has_only_tree().await {
                return reply;
            }
        }
        self.refusal(head, CAUSE)
    }

    /// Returns the client URLs of the other members that run etcd 3.5 or older, or whose version is unknown. If there
    /// is none, returns those of all members.
    pub(super) fn urls_of_old_members(&self, head: &Parts) -> Vec<String> {
        let view = &self.context.handles.view;
        let members = view.members();
        let (this_member, others): (Vec<_>, Vec<_>) = members
            .iter()
            .partition(|member| member.id == view.member_id().0);
        let may_be_old = |member: &&Member| match self.version_of(member) {
            Some(version) => version < WITHOUT_V2_STORE,
            None => true,
        };
        let mut listed: Vec<&Member> = others.iter().copied().filter(may_be_old).collect();
        if listed.is_empty() {
            // The last old member was just replaced. All will serve as soon as the cluster version has risen.
            listed = members.iter().collect();
        } else if ignores_status(head) {
            // python-etcd fails if the list lacks the member that has sent it. It tries the URLs from the end, so this
            // member goes first.
            listed.splice(..0, this_member);
        }
        let urls = listed.into_iter().flat_map(|member| &member.client_ur_ls);
        urls.cloned().collect()
    }

    /// Returns the response that sends a client to another member.
    fn refusal(&self, head: &Parts, cause: &str) -> Reply {
        let body = if ignores_status(head) {
            // A failing body breaks the connection, which makes these clients try another member.
            HttpBody::Other(Box::pin(StreamBody::new(stream::iter([Err(BodyError)]))))
        } else {
            HttpBody::full(Error::key(ErrorCode::RaftInternal, cause).to_json())
        };
        with_cluster_id(&self.context.handles.view, response::json(503, body))
    }

    fn version_of(&self, member: &Member) -> Option<Version> {
        self.peer_version.as_ref()?(MemberId(member.id))
    }
}

/// Logs when the refusal begins and when it ends, and ends the open watches when it begins. Runs until the member stops.
pub(super) async fn monitor(api: Rc<Api>) {
    let mut was_refusing = false;
    while api.context.is_serving() {
        let version = api.context.handles.view.cluster_version();
        match api.old_members() {
            OldMembers::Possible if !was_refusing => {
                was_refusing = true;
                api.shared.refusal_began.notify_waiters();
                tracing::warn!(
                    "cluster-version" = &*version,
                    "refusing v2 requests for keys and users until the cluster version is 3.6 or higher; members running etcd 3.5 or older have a separate v2 store"
                );
            }
            OldMembers::None if was_refusing => {
                was_refusing = false;
                tracing::info!(
                    "cluster-version" = &*version,
                    "serving v2 requests; v2 keys from former members running etcd 3.5 or older are not included"
                );
            }
            _ => {}
        }
        tokio::time::sleep(MONITOR_INTERVAL).await;
    }
}

/// Returns true if the client of a request stays with a member that responds, whatever the status is.
fn ignores_status(head: &Parts) -> bool {
    let agent = head.headers.get(USER_AGENT).map(|agent| agent.as_bytes());
    let is_agent = |name: &&str| agent.is_some_and(|agent| agent.starts_with(name.as_bytes()));
    AGENTS_THAT_IGNORE_STATUS.iter().any(is_agent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_version_decides_and_otherwise_the_members_that_have_started() {
        use OldMembers::{JustReplaced, None, Possible, Unknown};
        let new = ("3.7.1", true);
        let old = ("3.5.24", true);
        let unreached = ("", true);
        let never_started = ("", false);
        for (cluster, others, expected) in [
            ("3.7.0", &[unreached][..], None),
            ("3.6.0", &[new], None),
            ("3.5.0", &[new, old], Possible),
            ("3.5.0", &[new, unreached], Possible),
            ("3.5.0", &[new, new], JustReplaced),
            ("3.4.0", &[], JustReplaced),
            ("", &[], None),
            ("", &[new, new], None),
            ("", &[new, unreached], Unknown),
            ("", &[old, unreached], Possible),
            ("3.0.0", &[new, never_started], None),
            ("3.0.0", &[old, never_started], Possible),
            ("3.0.0", &[new, ("3.4.16", false)], Possible),
        ] {
            let known = others.iter().map(|(v, has)| (Version::parse(v), *has));
            let verdict = OldMembers::new(Version::parse(cluster), false, || known.collect());
            assert_eq!(verdict, expected, "{cluster} {others:?}");
        }
    }
}
