//! Asks each member in the best way that works: at its own URL, through another member, or without a login.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use jiff::Timestamp;
use prost::Message;
use quorate_client::{
    CallError, Client, RetryPolicy, Settings, accepts_connections, http_get_response,
};
use quorate_insight::doctor::{Examined, Report};
use quorate_insight::operator::{EventsRequest, EventsResponse};
use quorate_insight::service::{MemberActivity, OPERATOR_PATH, PATH};
use quorate_proto::etcdserverpb as pb;
use tokio::time::Instant;

use super::health_check::{RESPONSE_BYTES_MAX, health_check, ids};
use super::responses::{ByUrl, NoResponse, Responses};
use crate::shared::endpoints::client_for_endpoint;

/// Longest wait for a response that only confirms what is known in another way.
const KNOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a leader that was replaced has found that out: two election timeouts of the default length, and a margin.
const SETTLE_TIME: Duration = Duration::from_millis(2_500);

/// The settings with which members are asked.
pub(crate) struct Survey {
    settings: Settings,
    timeout: Duration,
}

impl Survey {
    pub(crate) fn new(settings: &Settings, timeout: Duration) -> Self {
        let mut settings = settings.clone();
        settings.warn = |_| {};
        Self { settings, timeout }
    }

    /// Examines all members and returns the findings. `compares_hashes` adds a comparison of their `HashKV`.
    ///
    /// If the members cannot be listed, only the HTTP health checks are used. `metrics_url` is that of a local member,
    /// which is then asked if no endpoint responds.
    pub(super) async fn report(
        &self,
        compares_hashes: bool,
        metrics_url: Option<String>,
    ) -> Report {
        let (client, members) = match self.first_list().await {
            Ok(listed) => listed,
            Err(error) => return self.report_without_login(&error, metrics_url).await,
        };
        let (activities, events) = tokio::join!(self.activities(&client), self.events(&client));
        let activity_of = |id| {
            activities
                .iter()
                .find(|activity| activity.id == id && activity.error.is_none())
        };
        // If all members have reported through a peer, their own URLs only confirm that, and get a short timeout.
        let brief = self.brief();
        let have_all_reported = members
            .iter()
            .all(|member| activity_of(member.id).is_some());
        let survey = if have_all_reported { &brief } else { self };
        let responses = survey.ask(&self.urls(&members)).await;
        let mut members = Vec::from_iter(members.into_iter().map(|member| {
            let activity = activity_of(member.id);
            responses.combine(member, &self.settings.endpoints, activity)
        }));
        members.sort_by(|a, b| a.member.name.cmp(&b.member.name));
        for examined in members.iter_mut().filter(|m| m.status.is_err()) {
            let activity = activities.iter().find(|a| a.id == examined.member.id);
            examined.waiting = activity.and_then(|activity| activity.waiting);
        }
        brief.mark_closed(&mut members, &responses).await;
        // A connected Quorate member would have reported through its peers. So a member can be connected and yet silent
        // only if it is not in `activities`, or runs etcd.
        mark_connected(&mut members, |id| {
            activities
                .iter()
                .all(|activity| activity.id != id || activity.is_foreign)
        });
        let mut report = Report::of(&members, now_s());
        report.note_deletion(&events.unwrap_or_default().events, now_s());
        if compares_hashes {
            self.compare_hashes(&members, &mut report).await;
        } else {
            report.note_uncompared_members(&members);
        }
        brief.check_leaders(&responses, &mut report).await;
        // Endpoints without a response are reported only if the check "member" has no finding, such as an unreachable
        // member. Otherwise they most likely belong to that member, and would repeat its finding.
        let misses_member = report.findings.iter().any(|f| f.check == "member");
        if !misses_member && !report.is_recovering() {
            let endpoints = BTreeSet::from_iter(&self.settings.endpoints);
            for url in endpoints.into_iter().filter(|url| responses.is_silent(url)) {
                let problem = format!("no member is reachable at {url}");
                let remedy = "if a member is starting there, its log says what it waits for; otherwise check that this endpoint still \
                    belongs to the cluster";
                report.add("endpoint", None, problem, remedy);
            }
        }
        report
    }

    /// Asks all endpoints for the member list. Returns the first list that arrives, with a client for that endpoint.
    pub(super) async fn first_list(&self) -> Result<(Client, Vec<pb::Member>), CallError> {
        let endpoints = &self.settings.endpoints;
        if endpoints.is_empty() {
            return Err(CallError::NoEndpoints);
        }
        let lists = endpoints.iter().map(|url| Box::pin(self.list(url)));
        let (first, _) = select_ok(lists).await?;
        Ok(first)
    }

    /// Returns the health of all members, as the one behind `client` collects it from its peers. The list is empty if
    /// the call fails, as it does with etcd.
    pub(super) async fn activities(&self, client: &Client) -> Vec<MemberActivity> {
        let path = format!("{PATH}Activity");
        let request = "\"health\"".to_owned();
        match self.call::<_, String>(client, &path, request).await {
            Ok(json) => serde_json::from_str(&json).unwrap_or_default(),
            Err(_) => Vec::new(),
        }
    }

    /// Returns the events of all members. etcd has none.
    pub(super) async fn events(&self, client: &Client) -> Result<EventsResponse, CallError> {
        let path = format!("{OPERATOR_PATH}Events");
        self.call(client, &path, EventsRequest::default()).await
    }

    /// Returns a page that a member serves without a login, or else the reason why it does not.
    pub(super) async fn page(&self, url: &str, path: &str) -> Result<String, String> {
        let request = http_get_response(&self.settings, url, path, None, RESPONSE_BYTES_MAX);
        match tokio::time::timeout(self.timeout, request).await {
            Ok(Ok(response)) => Ok(String::from_utf8_lossy(&response.body).into_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("timed out".to_owned()),
        }
    }

    pub(super) fn endpoints(&self) -> &[String] {
        &self.settings.endpoints
    }

    /// Sets `is_closed` for each silent member, if no other one has a leader. An endpoint that no member lists may lead to any of them.
    async fn mark_closed(&self, members: &mut [Examined], responses: &Responses) {
        if members.iter().any(|m| m.has_leader() == Some(true)) {
            return;
        }
        let is_listed = |endpoint: &String| {
            let mut urls = members.iter().flat_map(|m| &m.member.client_ur_ls);
            urls.any(|url| url.ends_with(endpoint))
        };
        let endpoints = self.settings.endpoints.iter();
        let unlisted = Vec::from_iter(endpoints.filter(|endpoint| !is_listed(endpoint)));
        let mark = async |examined: &mut Examined| {
            let listed = &examined.member;
            let client_urls = listed.client_ur_ls.iter().chain(unlisted.iter().copied());
            // Another member may respond at one of these.
            let silent_urls = client_urls.filter(|url| responses.is_silent(url));
            examined.is_closed = self.are_closed(silent_urls.chain(&listed.peer_ur_ls)).await;
        };
        join_all(members.iter_mut().filter(|m| m.is_silent()).map(mark)).await;
    }

    /// Returns true if none of the URLs accepts connections.
    async fn are_closed(&self, urls: impl Iterator<Item = &String>) -> bool {
        let attempts = urls.map(|url| accepts_connections(&self.settings, url, self.timeout));
        !join_all(attempts).await.contains(&true)
    }

    /// Compares the members' hashes at the newest revision that all have, and adds the result to `report`. One member
    /// is asked at a time, because computing a hash can delay etcd's writes.
    async fn compare_hashes(&self, members: &[Examined], report: &mut Report) {
        let headers = members
            .iter()
            .filter_map(|m| m.status.as_ref().ok()?.header);
        let revision = headers.map(|header| header.revision).min().unwrap_or(0);
        let mut hashes = Vec::new();
        for member in members {
            let hash = async {
                let client = client_for_endpoint(&self.settings, &member.endpoint).await?;
                self.call(
                    &client,
                    "Maintenance/HashKV",
                    pb::HashKvRequest { revision },
                )
                .await
            };
            let hash = hash.await.map_err(|error: CallError| error.to_string());
            hashes.push((member, hash));
        }
        report.check_hashes(revision, &hashes);
    }

    /// Builds a report from HTTP health checks, for when listing the members has failed with `error`. If no endpoint
    /// responds, the local `metrics_url` is checked instead.
    async fn report_without_login(&self, error: &CallError, metrics_url: Option<String>) -> Report {
        let mut anonymous = self.brief();
        anonymous.settings.credentials = None;
        let mut responses = self.ask_with(&self.urls(&[]), &anonymous).await;
        if responses.health_checks.values().all(Result::is_err) {
            let local_checks = self.health_checks(&BTreeSet::from_iter(metrics_url)).await;
            responses.health_checks.extend(local_checks);
        }
        let mut report = anonymous
            .report_of_health_checks(&responses.health_checks)
            .await;
        anonymous.check_leaders(&responses, &mut report).await;
        // The skipped checks are reported only if the cluster is known to have a quorum, which a login needs.
        if report.has_quorum == Some(true) {
            let problem = format!("checks that require authentication were skipped: {error}");
            let remedy = match self.settings.credentials {
                Some(_) => "retry as root against a voter that is connected to the leader",
                None => "retry with --user root against a voter",
            };
            report.add("login", None, problem, remedy);
        }
        report
    }

    /// Returns the same survey for URLs that are not worth a long wait.
    fn brief(&self) -> Self {
        Self::new(&self.settings, self.timeout.min(KNOWN_TIMEOUT))
    }

    /// Adds a finding if the leaders behind the URLs differ, and still do after the time of an election.
    async fn check_leaders(&self, responses: &Responses, report: &mut Report) {
        let Some(leaders) = responses.different_leaders() else {
            return;
        };
        tokio::time::sleep(SETTLE_TIME).await;
        let urls = leaders.into_iter().map(|(url, _)| url).collect();
        if let Some(leaders) = self.ask(&urls).await.different_leaders() {
            report.add_split(&leaders);
        }
    }

    /// Examines the members at the endpoints without a login.
    pub(crate) async fn glance(&self) -> Report {
        let health_checks = self.health_checks(&self.urls(&[])).await;
        self.brief().report_of_health_checks(&health_checks).await
    }

    /// Asks each member at its client URLs, and at the given endpoints.
    pub(crate) async fn examine(&self, members: Vec<pb::Member>) -> Vec<Examined> {
        let responses = self.ask(&self.urls(&members)).await;
        let examine = |member| responses.examine(member, &self.settings.endpoints);
        members.into_iter().map(examine).collect()
    }

    /// Returns the given endpoints, and the client URLs of `members`.
    fn urls(&self, members: &[pb::Member]) -> BTreeSet<String> {
        let urls = members.iter().flat_map(|member| &member.client_ur_ls);
        urls.chain(&self.settings.endpoints).cloned().collect()
    }

    async fn ask(&self, urls: &BTreeSet<String>) -> Responses {
        self.ask_with(urls, self).await
    }

    /// Requests the status and the health check of each URL in parallel. The status call uses the settings and the
    /// timeout of `status_survey`. The health check uses those of `self`, but does not log in.
    async fn ask_with(&self, urls: &BTreeSet<String>, status_survey: &Self) -> Responses {
        let ask = async |url: &String| {
            // The status call would wait for a closed port to open. So a refused connection of the health check is the
            // only outer error, with which `try_join!` cancels that call.
            let check = async {
                match health_check(&self.settings, url, self.timeout).await {
                    Err(error) if error.is_refused => Err(error),
                    check => Ok(check),
                }
            };
            let status = async {
                let status = status_survey.status(url).await;
                Ok(status.map_err(|error| NoResponse::because(error.to_string())))
            };
            let (status, check) = match tokio::try_join!(status, check) {
                Ok(both) => both,
                Err(refusal) => (Err(refusal.clone()), Err(refusal)),
            };
            ((url.clone(), status), (url.clone(), check))
        };
        let (statuses, health_checks) = join_all(urls.iter().map(ask)).await.into_iter().unzip();
        Responses {
            statuses,
            health_checks,
        }
    }

    async fn health_checks(&self, urls: &BTreeSet<String>) -> ByUrl<Examined> {
        let health_checks = urls
            .iter()
            .map(|url| health_check(&self.settings, url, self.timeout));
        urls.iter()
            .cloned()
            .zip(join_all(health_checks).await)
            .collect()
    }

    /// Returns a client for `endpoint`, and the member list as that member knows it. The list needs no quorum, but a
    /// login does.
    async fn list(&self, endpoint: &str) -> Result<(Client, Vec<pb::Member>), CallError> {
        let client = client_for_endpoint(&self.settings, endpoint).await?;
        let request = pb::MemberListRequest {
            linearizable: false,
        };
        let list: pb::MemberListResponse =
            self.call(&client, "Cluster/MemberList", request).await?;
        Ok((client, list.members))
    }

    pub(super) async fn status(&self, endpoint: &str) -> Result<pb::StatusResponse, CallError> {
        let client = client_for_endpoint(&self.settings, endpoint).await?;
        self.call(
            &client,
            "Maintenance/Status",
            pb::StatusRequest::WITH_WARNINGS,
        )
        .await
        .map(pb::StatusResponse::merged)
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

    /// Builds a report from health checks alone. A member that responded at several URLs counts once. Peers that appear
    /// only in the others' metrics are added as unreachable, and each URL that failed becomes a note.
    async fn report_of_health_checks(&self, health_checks: &ByUrl<Examined>) -> Report {
        let mut members = Vec::<Examined>::new();
        let mut errors = Vec::new();
        let mut refused_count = 0;
        for (url, response) in health_checks {
            match response {
                Ok(examined) => {
                    let is_known = members.iter().any(|m| m.member.id == examined.member.id);
                    if !is_known {
                        members.push(examined.clone());
                    }
                }
                Err(error) => {
                    errors.push(format!("{url}: {}", error.reason));
                    refused_count += usize::from(error.is_refused);
                }
            }
        }
        if members.is_empty() {
            return Report::of_no_member(&errors);
        }
        let silent_ids = silent_peer_ids(&members);
        // The URLs of these peers are unknown. They count as stopped only if there are as many refused connections as
        // peers.
        let is_refusing = refused_count >= silent_ids.len();
        let failed = health_checks.iter().filter(|(_, check)| check.is_err());
        let is_closed = !members.iter().any(|m| m.has_leader() == Some(true))
            && errors.len() >= silent_ids.len()
            && self.are_closed(failed.map(|(url, _)| url)).await;
        for id in silent_ids {
            let member = pb::Member {
                id,
                ..Default::default()
            };
            let reason = "no member in --endpoints confirms that it is running".to_owned();
            members.push(Examined {
                is_refusing,
                is_closed,
                ..Examined::unseen(member, reason)
            });
        }
        mark_connected(&mut members, |_| true);
        let mut report = Report::of(&members, now_s());
        report.notes.extend(errors);
        report
    }
}

/// Returns the ids of the peers that the metrics of `members` list, and that are not among them.
fn silent_peer_ids(members: &[Examined]) -> BTreeSet<u64> {
    let mut peer_ids = BTreeSet::new();
    for metrics in members.iter().filter_map(|m| m.metrics.as_ref()) {
        peer_ids.extend(ids(metrics, "etcd_network_known_peers"));
    }
    for examined in members {
        peer_ids.remove(&examined.member.id);
    }
    peer_ids
}

/// Sets `is_only_connected` for each member that has no status, if a Quorate member is connected to it and `may_be_silent`
/// accepts its ID. The connections of etcd members are ignored, because etcd also counts a frozen peer as connected.
fn mark_connected(members: &mut [Examined], may_be_silent: impl Fn(u64) -> bool) {
    // Only Quorate has this metric.
    let is_quorate = |other: &&Examined| {
        let metrics = other.metrics.as_ref();
        metrics.is_some_and(|metrics| metrics.value("quorate_backend_damaged_values").is_some())
    };
    for at in 0..members.len() {
        let id = members[at].member.id;
        let mut quorate_members = members.iter().filter(is_quorate);
        let is_reached = quorate_members.any(|other| other.reaches(id) == Some(true));
        members[at].is_only_connected =
            members[at].status.is_err() && is_reached && may_be_silent(id);
    }
}

fn now_s() -> f64 {
    Timestamp::now().as_duration().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use quorate_insight::Metrics;

    use super::*;

    #[test]
    fn only_quorate_can_vouch_for_a_silent_member() {
        let link = "etcd_network_active_peers{Local=\"1\",Remote=\"2\"} 1\n";
        for (own, is_connected) in [("", false), ("quorate_backend_damaged_values 0\n", true)] {
            let mut members = [1, 2].map(|id| {
                let member = pb::Member {
                    id,
                    ..Default::default()
                };
                Examined::unseen(member, String::new())
            });
            members[0].metrics = Some(Metrics::parse(&format!("{link}{own}")));
            mark_connected(&mut members, |_| true);
            assert_eq!(members[1].is_only_connected, is_connected);
        }
    }
}
