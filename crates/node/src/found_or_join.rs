//! Start of a member without data: it starts a new cluster, or joins a running one.
use std::time::{Duration, Instant};

use quorate_net::Listener;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{ClusterId, MemberId};
use quorate_tls::ClientTls;
use quorate_transport::{PeerClient, serve_while_starting};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use crate::bootstrap::Start;
use crate::config::{self, Config, InitialClusterConfig, Url};
use crate::startup_log::url_texts;
use crate::version;

/// Time in which each other member must respond whether this member has run before. Source: etcd v3.7.1
/// server/config/config.go BootstrapTimeoutEffective.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that the other members have after one has responded.
const LATE_TIMEOUT: Duration = Duration::from_millis(200);
/// Time in which a member of a running cluster must respond with its member list. Source: etcd v3.7.1
/// server/etcdserver/cluster_util.go.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(10);
/// Oldest cluster version that this member can join. Source: etcd v3.7.1 api/version/version.go MinClusterVersion.
const MIN_CLUSTER_VERSION: (u32, u32) = (3, 0);

/// Returns the `Start` with which this member founds a new cluster of the initial members.
pub(crate) fn new_cluster(config: &Config, initial: &InitialClusterConfig) -> Start {
    let members = initial.members.iter();
    let texts = |(name, urls): (&'_ String, &Vec<Url>)| (name.clone(), url_texts(urls));
    let members: Vec<(String, Vec<String>)> = members.map(texts).collect();
    let members = members.iter().map(|(name, urls)| (&name[..], urls.clone()));
    Start::new_cluster(members, &initial.token, &config.name)
}

/// Id and members of a running cluster, as one of its members reports them.
#[derive(Clone, Debug, PartialEq)]
struct RunningCluster {
    cluster_id: ClusterId,
    members: Vec<pb::Member>,
}

impl RunningCluster {
    /// Returns the id of the member `name` in the running cluster, matched by its peer URLs. Fails unless the running
    /// and the initial cluster have the same members. Retries to resolve host names until `until`.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/api/membership/cluster.go ValidateClusterAndAssignIDs.
    fn find_member_id(
        &self,
        name: &str,
        initial: &InitialClusterConfig,
        until: Instant,
    ) -> Result<MemberId, String> {
        let reject = |why: String| {
            let members: Vec<String> = self.members.iter().map(format_member).collect();
            format!(
                "error validating peerURLs {{ClusterID:{} Members:[{}] RemovedMemberIDs:[]}}: {why}",
                self.cluster_id,
                members.join(" ")
            )
        };
        if self.members.len() != initial.members.len() {
            return Err(reject("member count is unequal".to_owned()));
        }
        let mut own = None;
        for member in &self.members {
            let mut urls = member
                .peer_ur_ls
                .iter()
                .map(|text| Url::parse(text))
                .collect::<Result<Vec<_>, _>>()
                .map_err(reject)?;
            urls.sort();
            let mut difference = String::new();
            // This compares the texts first, without resolving names: the name of a stopped member may not resolve
            // right now.
            let is_same = |(_, initial): &(&String, &Vec<Url>)| **initial == urls;
            let found = initial.members.iter().find(is_same);
            let found = found.or_else(|| {
                initial.members.iter().find(|(_, initial)| {
                    config::same_addresses(&urls, initial, until)
                        .map_err(|why| difference = why)
                        .is_ok()
                })
            });
            let Some((found, _)) = found else {
                return Err(reject(format!(
                    "PeerURLs: no match found for existing member ({:x}, {:?}), last resolver error ({difference})",
                    member.id, member.peer_ur_ls
                )));
            };
            if found == name {
                own = Some(MemberId(member.id));
            }
        }
        own.ok_or_else(|| reject(format!("no member of the cluster has the URLs of {name:?}")))
    }

    /// Returns a suffix for an error message if a member with this name has run already, and otherwise an empty string.
    ///
    /// The initial cluster then has the name twice, which counts as one member with more URLs.
    fn describe_duplicate_name(&self, name: &str) -> String {
        let has_run_with_name = |m: &&pb::Member| m.name == name && !m.client_ur_ls.is_empty();
        let message = |m: &pb::Member| format!("; member {:x} is named {name:?} already", m.id);
        self.members
            .iter()
            .find(has_run_with_name)
            .map_or_else(String::new, message)
    }

    /// Returns true if the id of a member was computed from its peer URLs and this cluster token. This shows that the
    /// cluster was founded with the token.
    fn has_initial_member_of(&self, token: &str) -> bool {
        let id_of = |member: &pb::Member| quorate_core::member_id(&member.peer_ur_ls, token, None);
        self.members
            .iter()
            .any(|member| id_of(member).0 == member.id)
    }

    /// Fails if the cluster shows that this member, which has no data, has run before.
    ///
    /// The member is recognized by its id `own` or by `own_urls`; the cluster knows client URLs only of members that
    /// have run.
    ///
    /// Differs from etcd, which lets such a member join again under its old id, or create a second cluster.
    fn check_not_bootstrapped(&self, own: u64, own_urls: &[String]) -> Result<(), String> {
        let is_own =
            |m: &pb::Member| m.id == own || m.peer_ur_ls.iter().any(|url| own_urls.contains(url));
        let has_run = |m: &&pb::Member| is_own(m) && !m.client_ur_ls.is_empty();
        let Some(own) = self.members.iter().find(has_run).map(|m| m.id) else {
            return Ok(());
        };
        tracing::error!(
            "local-member-id" = %MemberId(own),
            "cluster-id" = %self.cluster_id,
            "data was lost; remove this member and add it anew"
        );
        Err(format!("member {own:x} has already been bootstrapped"))
    }
}

/// Formats a member as Go prints etcd's struct.
fn format_member(member: &pb::Member) -> String {
    format!(
        "&{{ID:{:x} RaftAttributes:{{PeerURLs:[{}] IsLearner:{}}} Attributes:{{Name:{} ClientURLs:[{}]}}}}",
        member.id,
        member.peer_ur_ls.join(" "),
        member.is_learner,
        member.name,
        member.client_ur_ls.join(" ")
    )
}

/// Returns the `Start` of a member without data, after asking the other members whether it may found or join the
/// cluster. Meanwhile it answers their requests on `listeners` at once, saying that it has not started.
///
/// # Errors
/// Returns an error if the member has run before, or cannot join.
/// Source: etcd v3.7.1 server/etcdserver/bootstrap.go bootstrapNewClusterNoWAL, bootstrapExistingClusterNoWAL.
pub(crate) fn bootstrap_without_wal(
    config: &Config,
    tls: &ClientTls,
    initial: &InitialClusterConfig,
    listeners: &[Listener],
) -> Result<Start, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| format!("cannot ask other members: {e}"))?;
    let start = runtime.block_on(async {
        for listener in listeners.iter().filter_map(|l| l.try_clone().ok()) {
            tokio::spawn(serve_while_starting(listener, version::ETCD_VERSION));
        }
        if initial.joins {
            join_existing_cluster(config, tls, initial).await
        } else {
            bootstrap_new_cluster(config, tls, initial).await
        }
    });
    // Resolving a host name may take long, and nothing waits for the result.
    runtime.shutdown_background();
    start
}

fn peer_client(config: &Config, tls: &ClientTls, timeout: Duration) -> PeerClient {
    PeerClient::with_tls(timeout, config.links.local_address, Some(tls.clone()))
}

/// Returns the peer URLs of all members but this one, sorted.
fn other_peer_urls(config: &Config, initial: &InitialClusterConfig) -> Vec<String> {
    let others = initial
        .members
        .iter()
        .filter(|(name, _)| **name != config.name);
    let mut urls: Vec<String> = others.flat_map(|(_, urls)| url_texts(urls)).collect();
    urls.sort();
    urls
}

/// Requests the cluster id and the member list from a peer URL. Returns `None` if the request fails or the list is
/// empty.
async fn fetch_cluster(
    client: &PeerClient,
    url: &str,
    timeout: Duration,
) -> Option<RunningCluster> {
    match client.members(&[url.to_owned()], timeout).await {
        Ok((_, members)) if members.is_empty() => None,
        Ok((cluster_id, members)) => Some(RunningCluster {
            cluster_id,
            members,
        }),
        Err(error) => {
            tracing::warn!(address = %format_args!("{url}/members"), error = %error, "failed to get cluster response");
            None
        }
    }
}

/// Returns the `Start` for founding a new cluster. Fails if another member reports that this one has run before: it has
/// then lost its data, and under its old id it could lose writes that it had acknowledged.
///
/// Differs from etcd, which trusts the first response. The member that sent it may have lost its data too.
async fn bootstrap_new_cluster(
    config: &Config,
    tls: &ClientTls,
    initial: &InitialClusterConfig,
) -> Result<Start, String> {
    let start = new_cluster(config, initial);
    let own = start.identity().map_or(0, |identity| identity.member_id);
    // A member that was added to the cluster later has another id there than in a new one.
    let own_urls = initial.members.get(&config.name);
    let own_urls = own_urls.map_or_else(Vec::new, |urls| url_texts(urls));
    let client = peer_client(config, tls, BOOTSTRAP_TIMEOUT);
    let mut requests = JoinSet::new();
    for url in other_peer_urls(config, initial) {
        let client = client.clone();
        requests.spawn(async move { fetch_cluster(&client, &url, BOOTSTRAP_TIMEOUT).await });
    }
    let mut deadline = Instant::now() + BOOTSTRAP_TIMEOUT;
    while let Ok(Some(response)) = timeout_at(deadline.into(), requests.join_next()).await {
        let Ok(Some(running)) = response else {
            continue;
        };
        // With another token, the new cluster is meant to replace the running one, so equal peer URLs are no error.
        let is_same_token = running.has_initial_member_of(&initial.token);
        running.check_not_bootstrapped(own, if is_same_token { &own_urls } else { &[] })?;
        deadline = deadline.min(Instant::now() + LATE_TIMEOUT);
    }
    Ok(start)
}

/// Asks the other members in turn for their member lists. Returns the first cluster that matches the initial cluster,
/// with the id of this member in it.
///
/// Differs from etcd, which trusts the first response. A member that has not applied the addition yet does not know
/// this one.
async fn find_own_member(
    config: &Config,
    tls: &ClientTls,
    initial: &InitialClusterConfig,
) -> Result<(RunningCluster, MemberId), String> {
    let mut first_error = None;
    let client = peer_client(config, tls, MEMBERS_TIMEOUT);
    let deadline = Instant::now() + config::LOOKUP_TIMEOUT;
    for url in other_peer_urls(config, initial) {
        let Some(running) = fetch_cluster(&client, &url, MEMBERS_TIMEOUT).await else {
            continue;
        };
        match running.find_member_id(&config.name, initial, deadline) {
            Ok(id) => return Ok((running, id)),
            Err(why) => {
                first_error =
                    first_error.or(Some(why + &running.describe_duplicate_name(&config.name)))
            }
        }
    }
    Err(first_error.unwrap_or_else(|| {
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"
            .to_owned()
    }))
}

/// Returns the `Start` for joining a running cluster. Fails if this member is not listed there, has run before, or does
/// not fit the cluster's version or number of learners.
async fn join_existing_cluster(
    config: &Config,
    tls: &ClientTls,
    initial: &InitialClusterConfig,
) -> Result<Start, String> {
    let (running, member_id) = find_own_member(config, tls, initial).await?;
    running.check_not_bootstrapped(member_id.0, &[])?;
    if !is_compatible(config, tls, &running, member_id).await {
        return Err("incompatible with current running cluster".to_owned());
    }
    let learners = running.members.iter().filter(|m| m.is_learner).count();
    if learners > config.max_learners {
        return Err(format!(
            "number of learners ({learners}) exceeds --max-learners ({})",
            config.max_learners
        ));
    }
    Ok(Start::Join {
        member_id,
        cluster_id: running.cluster_id,
        members: running.members,
    })
}

/// Asks the other members for the cluster version. Returns true if at least one reports a valid version, and this
/// member can join all valid ones.
///
/// Source: etcd v3.7.1 server/etcdserver/cluster_util.go isCompatibleWithCluster.
async fn is_compatible(
    config: &Config,
    tls: &ClientTls,
    running: &RunningCluster,
    own: MemberId,
) -> bool {
    let timeout = Duration::from_millis(quorate_core::request_timeout_ms(
        crate::crate_options::ms(config.election_timeout()),
    ));
    let client = peer_client(config, tls, timeout);
    let mut versions = Vec::new();
    let mut downgrades = false;
    for member in running.members.iter().filter(|m| m.id != own.0) {
        if !downgrades {
            let response = client.downgrade_enabled(&member.peer_ur_ls, timeout).await;
            downgrades = response.unwrap_or(false);
        }
        match client.versions(&member.peer_ur_ls, timeout).await {
            Ok(found) => versions.push(found.cluster.unwrap_or_default()),
            Err(error) => {
                tracing::warn!("remote-member-id" = %format_args!("{:x}", member.id), error = %error, "failed to get version");
            }
        }
    }
    are_versions_compatible(&versions, downgrades)
}

/// Returns true if at least one of the reported cluster versions is valid, and this member can join all valid ones.
/// During a downgrade (`downgrades`) they must be one minor version above its own.
fn are_versions_compatible(cluster_versions: &[String], downgrades: bool) -> bool {
    let (major, minor) = version::MAJOR_MINOR;
    let (min, max) = if downgrades {
        ((major, minor + 1), (major, minor + 1))
    } else {
        (MIN_CLUSTER_VERSION, (major, minor))
    };
    let parsed: Vec<(u32, u32)> = cluster_versions
        .iter()
        .filter_map(|text| version::major_minor(text))
        .collect();
    let all_fit = parsed.iter().all(|version| (min..=max).contains(version));
    all_fit && !parsed.is_empty()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;
    use crate::config::Loaded;

    fn initial(members: &[(&str, &str)]) -> InitialClusterConfig {
        let members: BTreeMap<_, _> = members
            .iter()
            .map(|(name, url)| ((*name).to_owned(), vec![Url::parse(url).unwrap()]))
            .collect();
        InitialClusterConfig {
            members,
            token: "t".to_owned(),
            joins: true,
        }
    }

    fn running(members: &[(u64, &str)]) -> RunningCluster {
        let member = |(id, url): &(u64, &str)| pb::Member {
            id: *id,
            peer_ur_ls: vec![(*url).to_owned()],
            ..pb::Member::default()
        };
        RunningCluster {
            cluster_id: ClusterId(9),
            members: members.iter().map(member).collect(),
        }
    }

    #[test]
    fn joining_member_is_found_by_its_urls_if_all_members_match() {
        let two = running(&[(1, "http://127.0.0.1:1"), (2, "http://127.0.0.1:2")]);
        let now = Instant::now();
        let own = [("a", "http://127.0.0.1:1"), ("b", "http://127.0.0.1:2")];
        assert_eq!(
            two.find_member_id("b", &initial(&own), now),
            Ok(MemberId(2))
        );
        let error = two
            .find_member_id("b", &initial(&own[1..]), now)
            .unwrap_err();
        assert!(error.contains("member count is unequal"), "{error}");
        let other = [("a", "http://127.0.0.1:3"), ("b", "http://127.0.0.1:2")];
        let error = two.find_member_id("b", &initial(&other), now).unwrap_err();
        assert!(
            error.contains("no match found for existing member (1,"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn new_cluster_may_replace_a_running_one_only_with_another_token() {
        let Loaded::Start { config, .. } =
            config::load(["quorate", "--name=b"].map(Into::into), [])
        else {
            panic!("these flags are fine");
        };
        let tls = ClientTls::new(&config.peer_tls.options, &[]).unwrap();
        for (token, is_refused) in [("t", true), ("old", false)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let (other, own) = (
                format!("http://{}", listener.local_addr().unwrap()),
                "http://127.0.0.1:1",
            );
            let id = quorate_core::member_id(std::slice::from_ref(&other), token, None).0;
            let members = format!(
                r#"[{{"id":{id},"peerURLs":["{other}"]}},{{"id":2,"peerURLs":["{own}"],"clientURLs":["{own}"]}}]"#
            );
            let responder = thread::Builder::new().spawn(move || respond(&listener, &members));
            let start =
                bootstrap_new_cluster(&config, &tls, &initial(&[("a", &other), ("b", own)])).await;
            responder.unwrap().join().unwrap();
            assert_eq!(start.is_err(), is_refused, "{token}");
        }
    }

    /// Responds to one request for the member list.
    fn respond(listener: &TcpListener, members: &str) {
        let (mut stream, _) = listener.accept().unwrap();
        let request_lines = BufReader::new(&stream)
            .lines()
            .take_while(|line| !line.as_ref().unwrap().is_empty());
        assert_eq!(request_lines.count(), 2, "request line and host");
        let length = members.len();
        let head =
            format!("HTTP/1.1 200 OK\r\nX-Etcd-Cluster-ID: 9\r\nContent-Length: {length}\r\n\r\n");
        stream.write_all((head + members).as_bytes()).unwrap();
    }

    /// A member that starts right after its addition may ask a follower that has not applied the addition yet.
    #[tokio::test]
    async fn joining_member_asks_next_member_if_first_one_does_not_list_it() {
        let mut listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let url = |listener: &TcpListener| format!("http://{}", listener.local_addr().unwrap());
        listeners.sort_by_key(url);
        let [a, b] = [0, 1].map(|i| url(&listeners[i]));
        let initial = initial(&[("a", &a), ("b", &b), ("c", "http://127.0.0.1:3")]);
        let old = format!(r#"{{"id":1,"peerURLs":["{a}"]}},{{"id":2,"peerURLs":["{b}"]}}"#);
        let new = format!(r#"[{old},{{"id":3,"peerURLs":["http://127.0.0.1:3"]}}]"#);
        let members = thread::spawn(move || {
            respond(&listeners[0], &format!("[{old}]"));
            respond(&listeners[1], &new);
        });
        let Loaded::Start { config, .. } = config::load(["quorate".into(), "--name=c".into()], [])
        else {
            panic!("no configuration");
        };
        let tls = ClientTls::new(&config.peer_tls.options, &[]).unwrap();
        let (running, own) = find_own_member(&config, &tls, &initial).await.unwrap();
        assert_eq!((running.members.len(), own), (3, MemberId(3)));
        members.join().unwrap();
    }

    #[test]
    fn compatible_cluster_versions_match_etcd() {
        let of = |versions: &[&str]| -> Vec<String> {
            versions.iter().map(|v| (*v).to_owned()).collect()
        };
        assert!(are_versions_compatible(&of(&["3.7.0", "3.6.0"]), false));
        assert!(!are_versions_compatible(&of(&[]), false));
        assert!(!are_versions_compatible(&of(&["not_decided"]), false));
        assert!(!are_versions_compatible(&of(&["3.7.0", "3.8.0"]), false));
        assert!(!are_versions_compatible(&of(&["2.3.0"]), false));
        assert!(are_versions_compatible(&of(&["3.8.0"]), true));
        assert!(!are_versions_compatible(&of(&["3.7.0"]), true));
    }
}
