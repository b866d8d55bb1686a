//! Asks each member in the best way that works: at its own URL, through another member, or without a login.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use futures_util::future::{join_all, select_ok};
use prost::Message;
use quorate_client::{CallError, Client, RetryPolicy, Settings};
use quorate_insight::doctor::{Examined, Report};
use quorate_insight::service::{MemberActivity, PATH};
use quorate_proto::etcdserverpb as pb;
use tokio::time::Instant;

use super::glimpse::{OTHER_MEMBER, fails_reads, glimpse, ids};
use super::split::Leaders;
use crate::metrics::fetch_metrics;
use crate::run::endpoint::client_for_endpoint;

/// Longest wait at the URL of a member that has responded through another one.
const KNOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings with which members are asked.
pub(in crate::run) struct Survey {
    settings: Settings,
    timeout: Duration,
}

impl Survey {
    pub(in crate::run) fn new(settings: &Settings, timeout: Duration) -> Self {
        let mut settings = settings.clone();
        settings.warn = |_| {};
        Self { settings, timeout }
    }

    pub(super) async fn report(&self) -> Report {
        let lists = self
            .settings
            .endpoints
            .iter()
            .map(|url| Box::pin(self.list(url)));
        let listed = match self.settings.endpoints.is_empty() {
            true => Err(CallError::NoEndpoints),
            false => select_ok(lists).await.map(|(first, _)| first),
        };
        let (client, members) = match listed {
            Ok(listed) => listed,
            Err(error) => return self.report_without_login(&error).await,
        };
        let path = format!("{PATH}Activity");
        let told = self
            .call::<_, String>(&client, &path, "\"health\"".to_owned())
            .await;
        let told: Vec<MemberActivity> = told
            .ok()
            .and_then(|json| serde_json::from_str(&json).ok())
            .unwrap_or_default();
        let urls = members.iter().filter_map(|m| m.client_ur_ls.first());
        let urls = urls.chain(&self.settings.endpoints).collect();
        let examined = members.iter().cloned().map(|member| {
            let activity = told
                .iter()
                .find(|activity| activity.id == member.id && activity.error.is_none());
            self.examine_with(member, activity)
        });
        let brief = self.brief();
        let (mut members, leaders) = tokio::join!(join_all(examined), Leaders::ask(&brief, urls));
        // A member of Quorate that is connected would have responded through the others.
        mark_connected(&mut members, |id| {
            told.iter()
                .all(|activity| activity.id != id || activity.is_foreign)
        });
        let mut report = Report::of(&members, now_s());
        leaders.check(&brief, &mut report).await;
        // Otherwise a silent endpoint is most likely that of a member which has its finding.
        if report.findings.iter().all(|found| found.check != "member") {
            let is_given = |url: &&String| self.settings.endpoints.contains(url);
            for url in leaders.silent.iter().filter(is_given) {
                let problem = format!("no member responds at the endpoint {url}");
                let remedy = "see whether it belongs to this cluster, and whether its clients know";
                report.add("endpoint", None, problem, remedy);
            }
        }
        report
    }

    /// Returns the report for the case that the members cannot be listed, because of `error`.
    async fn report_without_login(&self, error: &CallError) -> Report {
        let mut anonymous = self.brief();
        anonymous.settings.credentials = None;
        let leaders = Leaders::ask(&anonymous, self.settings.endpoints.iter().collect());
        let (mut report, leaders) = tokio::join!(self.glance(), leaders);
        leaders.check(&anonymous, &mut report).await;
        if report.has_quorum == Some(true) {
            let problem = format!("only what needs no login was checked: {error}");
            let remedy = match self.settings.credentials {
                Some(_) => "log in as root, at a voter that reaches its leader",
                None => "give --user root, and an endpoint of a voter",
            };
            report.add("login", None, problem, remedy);
        }
        report
    }

    /// Returns the same survey for URLs that are not worth a long wait.
    fn brief(&self) -> Self {
        Self::new(&self.settings, self.timeout.min(KNOWN_TIMEOUT))
    }

    /// Returns the leader of the member at a URL, if it has one and tells its id. Fails if no member responds there.
    pub(super) async fn leader_at(&self, url: &str) -> Result<Option<u64>, String> {
        let status = match self.status(url).await {
            Ok(status) => status,
            Err(_) => glimpse(&self.settings, url, self.timeout).await?.status?,
        };
        Ok(Some(status.leader).filter(|id| ![0, OTHER_MEMBER].contains(id)))
    }

    /// Examines the members at the endpoints without a login. Their peers are known only by their ids.
    pub(in crate::run) async fn glance(&self) -> Report {
        let endpoints = &self.settings.endpoints;
        let found = join_all(
            endpoints
                .iter()
                .map(|url| glimpse(&self.settings, url, self.timeout)),
        )
        .await;
        let (mut members, mut reasons) = (Vec::<Examined>::new(), Vec::new());
        for (url, found) in endpoints.iter().zip(found) {
            match found {
                Ok(found)
                    if members
                        .iter()
                        .any(|known| known.member.id == found.member.id) => {}
                Ok(found) => members.push(found),
                Err(reason) => reasons.push(format!("{url}: {reason}")),
            }
        }
        if members.is_empty() {
            let (mut report, problem) = (
                Report::default(),
                format!("No member serves here. {}", reasons.join("; ")),
            );
            let remedy = "see whether the members run, and read their logs; check --endpoints and the certificates";
            report.add("member", None, problem, remedy).critical();
            return report;
        }
        let metrics = members
            .iter()
            .filter_map(|examined| examined.metrics.as_ref());
        let mut peers =
            BTreeSet::from_iter(metrics.flat_map(|m| ids(m, "etcd_network_known_peers")));
        peers.retain(|id| members.iter().all(|known| known.member.id != *id));
        members.extend(peers.into_iter().map(|id| {
            let member = pb::Member {
                id,
                ..Default::default()
            };
            Examined::unseen(
                member,
                "no member at --endpoints is connected to it".to_owned(),
            )
        }));
        mark_connected(&mut members, |_| true);
        let mut report = Report::of(&members, now_s());
        report.notes.extend(reasons);
        report
    }

    /// Asks a member at the first of its client URLs, or else of the given endpoints, at which it responds itself.
    pub(in crate::run) async fn examine(&self, member: pb::Member) -> Examined {
        let endpoints = Vec::from_iter(
            member
                .client_ur_ls
                .iter()
                .chain(&self.settings.endpoints)
                .cloned(),
        );
        let responses = join_all(endpoints.iter().map(|url| self.status(url))).await;
        let mut examined =
            Examined::unseen(member, "another member responds at its URL".to_owned());
        for (at, (endpoint, response)) in endpoints.into_iter().zip(responses).enumerate() {
            match response {
                Ok(status)
                    if status
                        .header
                        .is_some_and(|header| header.member_id == examined.member.id) =>
                {
                    examined.metrics = fetch_metrics(&self.settings, &endpoint, self.timeout)
                        .await
                        .ok();
                    examined.fails_reads = status.leader != 0
                        && examined.metrics.is_some()
                        && fails_reads(&self.settings, &endpoint, self.timeout).await;
                    (examined.endpoint, examined.status) = (endpoint, Ok(status));
                    break;
                }
                Err(error) if at == 0 => examined.status = Err(error.to_string()),
                _ => {}
            }
        }
        examined
    }

    /// Prefers the member's own URL, which may lead into another cluster, to the `activity` that it has told through a peer.
    async fn examine_with(
        &self,
        member: pb::Member,
        activity: Option<&MemberActivity>,
    ) -> Examined {
        if let Some(activity) = activity {
            let direct = self.brief().examine(member.clone()).await;
            let told = Examined::through_peer(member, activity);
            return match direct.status.is_ok() {
                true => Examined {
                    endpoint: direct.endpoint,
                    status: direct.status,
                    fails_reads: direct.fails_reads,
                    ..told
                },
                false => told,
            };
        }
        // A member without a leader takes no login.
        let url = member.client_ur_ls.first().cloned().unwrap_or_default();
        let (direct, seen) = tokio::join!(
            self.examine(member),
            glimpse(&self.settings, &url, self.timeout)
        );
        match seen {
            Ok(seen) if direct.status.is_err() && seen.member.id == direct.member.id => Examined {
                member: direct.member,
                ..seen
            },
            _ => direct,
        }
    }

    /// Returns the members as the one at an endpoint knows them. That needs no quorum, but a login does.
    async fn list(&self, endpoint: &str) -> Result<(Client, Vec<pb::Member>), CallError> {
        let client = client_for_endpoint(&self.settings, endpoint).await?;
        let request = pb::MemberListRequest {
            linearizable: false,
        };
        let list: pb::MemberListResponse =
            self.call(&client, "Cluster/MemberList", request).await?;
        Ok((client, list.members))
    }

    async fn status(&self, endpoint: &str) -> Result<pb::StatusResponse, CallError> {
        let client = client_for_endpoint(&self.settings, endpoint).await?;
        self.call(&client, "Maintenance/Status", pb::StatusRequest {})
            .await
    }

    async fn call<Q, A>(&self, client: &Client, method: &str, request: Q) -> Result<A, CallError>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let deadline = Instant::now().checked_add(self.timeout);
        client
            .call(method, &request, deadline, RetryPolicy::Repeatable)
            .await
    }
}

/// Marks those members that have told nothing, that `may_be_silent`, and that another one is connected to.
fn mark_connected(members: &mut [Examined], may_be_silent: impl Fn(u64) -> bool) {
    for at in 0..members.len() {
        let id = members[at].member.id;
        let is_reached = members.iter().any(|other| other.reaches(id) == Some(true));
        members[at].is_only_connected =
            members[at].status.is_err() && is_reached && may_be_silent(id);
    }
}

fn now_s() -> f64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs_f64()
}
