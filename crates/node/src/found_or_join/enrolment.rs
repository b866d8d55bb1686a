//! `--join`: a member without data has itself added as a learner, and derives its initial cluster from the list of members.
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use quorate_tls::ClientTls;
use quorate_transport::PeerClient;

use crate::StartError;
use crate::config::{Config, InitialClusterConfig, Url};
use crate::peers::JOIN_TOPIC;
use crate::startup_log::url_texts;

const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Result of one attempt.
enum Attempt {
    Listed(InitialClusterConfig),
    Added,
    Failed(String),
    /// All members are etcd, or earlier releases.
    Unsupported,
}

/// Waits until the cluster at the URLs of `--join` lists this member. Whether it may take that place is decided afterwards.
pub(super) async fn enrol(
    config: &Config,
    tls: &ClientTls,
) -> Result<InitialClusterConfig, StartError> {
    let client = PeerClient::with_tls(
        config.election_timeout(),
        config.links.local_address,
        Some(tls.clone()),
    );
    let mut logged = String::new();
    loop {
        match attempt(config, &client).await {
            Attempt::Listed(initial) => return Ok(initial),
            Attempt::Unsupported => return Err(StartError::NobodyEnrols),
            Attempt::Added => tracing::info!("the cluster has added this member as a learner"),
            Attempt::Failed(error) if error == logged => {}
            Attempt::Failed(error) => {
                tracing::warn!(error, "cannot join the cluster yet; trying again");
                logged = error;
            }
        }
        // The other members also get this time to apply the addition.
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn attempt(config: &Config, client: &PeerClient) -> Attempt {
    let (cluster_id, members) = match client
        .members(&url_texts(&config.healing().join), TIMEOUT)
        .await
    {
        Ok((_, members)) if members.is_empty() => {
            return Attempt::Failed("the member has not started".to_owned());
        }
        Ok(listed) => listed,
        Err(error) => return Attempt::Failed(error.to_string()),
    };
    let own = &config.initial_advertise_peer_urls;
    if let Some(members) = by_name(&members, &config.name, own) {
        let token = config.initial_cluster_token.clone();
        return Attempt::Listed(InitialClusterConfig {
            members,
            token,
            joins: true,
        });
    }
    let sender = quorate_transport::Config {
        server_version: config.platform().version.server.to_owned(),
        ..quorate_transport::Config::new(MemberId(0), cluster_id)
    };
    let body = Bytes::from(serde_json::to_vec(&url_texts(own)).unwrap_or_default());
    let mut result = Attempt::Unsupported;
    for voter in members.iter().filter(|member| !member.is_learner) {
        match client
            .exchange(
                &voter.peer_ur_ls,
                &sender,
                JOIN_TOPIC,
                body.clone(),
                TIMEOUT,
            )
            .await
        {
            Ok(_) => return Attempt::Added,
            Err(error) if error.is_unknown_topic() => {}
            Err(error @ quorate_transport::Error::Refused(_)) => {
                return Attempt::Failed(error.to_string());
            }
            Err(error) => result = Attempt::Failed(error.to_string()),
        }
    }
    result
}

/// Returns the URLs of all members if one has `own_urls`. That one gets `name`, and the others their ids as names.
fn by_name(members: &[Member], name: &str, own_urls: &[Url]) -> Option<BTreeMap<String, Vec<Url>>> {
    let named = members.iter().map(|member| {
        let mut urls = Vec::from_iter(
            member
                .peer_ur_ls
                .iter()
                .filter_map(|url| Url::parse(url).ok()),
        );
        urls.sort();
        let is_own = urls.iter().any(|url| own_urls.contains(url));
        (
            if is_own {
                name.to_owned()
            } else {
                format!("member {}", MemberId(member.id))
            },
            urls,
        )
    });
    Some(BTreeMap::from_iter(named)).filter(|named| named.contains_key(name))
}
