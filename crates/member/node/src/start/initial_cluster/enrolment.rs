//! `--join`: a member without data has itself added as a learner, and derives its initial cluster from the list of members.
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::{ClusterId, MemberId};

use crate::config::{InitialClusterConfig, Url, url_texts};
use crate::error::StartError;
use crate::extras::root_user::RootUser;
use crate::healing::learners::JOIN_TOPIC;
use crate::peers::ClientApi;
use crate::peers::guard::JOIN_AS_CLIENT;
use crate::start::{Asker, Voter};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Result of one attempt.
enum Attempt {
    Listed(InitialClusterConfig),
    Added,
    Failed(String),
    /// All these members are etcd.
    Unsupported(ClusterId, Vec<Member>),
    /// These members add one only for a client with a certificate.
    NeedsClient(ClusterId, Vec<Member>),
}

/// Makes one attempt to be added as a learner to the cluster at `urls`. With `--follow-initial-cluster`, it falls back
/// on the client API if no voter supports Quorate's join request; without that flag, this is a fatal error. It also
/// uses the client API if only client certificates guard the cluster.
///
/// The inner result is the initial cluster once the cluster lists this member. Otherwise the caller must try again, and
/// gets the reason to log, which is empty if the member has just been added. The caller still has to check that the
/// listed member has never run.
pub(crate) fn enrol(
    asker: &Asker<'_>,
    urls: &[String],
) -> Result<Result<InitialClusterConfig, String>, StartError> {
    let config = asker.config;
    let add_as_client = |id, members: &[Member]| {
        let own = url_texts(&config.initial_advertise_peer_urls);
        ClientApi::new(config, RootUser::password(config)).add_learner(id, members, own)
    };
    let added = match asker.block_on(attempt(asker, urls)) {
        Attempt::Listed(initial) => return Ok(Ok(initial)),
        Attempt::Unsupported(id, members) if config.healing.follows_initial_cluster => {
            add_as_client(id, &members)
        }
        Attempt::NeedsClient(id, members) => add_as_client(id, &members).map_err(|error| {
            format!("{JOIN_AS_CLIENT}, or a --cert-file that it accepts from a client: {error}")
        }),
        Attempt::Unsupported(..) => return Err(StartError::NobodyEnrols),
        Attempt::Added => Ok(()),
        Attempt::Failed(error) => Err(error),
    };
    Ok(Err(match added {
        Ok(()) => {
            tracing::info!("the cluster has added this member as a learner");
            String::new()
        }
        Err(error) => format!("cannot join the cluster yet: {error}"),
    }))
}

/// Reads the member list at `urls`. Unless it has this member already, asks its voters in turn to add it as a learner.
/// A refusal ends the attempt. A voter that is unreachable or does not support the request is skipped.
async fn attempt(asker: &Asker<'_>, urls: &[String]) -> Attempt {
    let config = asker.config;
    let client = asker.client();
    let (cluster_id, members) = match client.members(urls, TIMEOUT).await {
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
    let body = Bytes::from(serde_json::to_vec(&url_texts(own)).unwrap_or_default());
    let mut result = Attempt::Unsupported(cluster_id, members.clone());
    for voter in members.iter().filter(|member| !member.is_learner) {
        let voter = Voter {
            cluster_id,
            peer_urls: voter.peer_ur_ls.clone(),
        };
        let request = asker.request_change(&voter, JOIN_TOPIC, body.clone(), TIMEOUT);
        match request.await {
            Ok(_) => return Attempt::Added,
            Err(error) if error.is_unknown_topic() => {}
            Err(error) if error.to_string().contains(JOIN_AS_CLIENT) => {
                return Attempt::NeedsClient(cluster_id, members);
            }
            Err(error @ quorate_transport::Error::Refused(_)) => {
                return Attempt::Failed(error.to_string());
            }
            Err(error) => result = Attempt::Failed(error.to_string()),
        }
    }
    result
}

/// Returns the peer URLs of all members by name, or `None` if no member has one of `own_urls`. The member that has one
/// is called `name`, and the others are named after their IDs.
fn by_name(members: &[Member], name: &str, own_urls: &[Url]) -> Option<BTreeMap<String, Vec<Url>>> {
    let mut urls_by_name = BTreeMap::new();
    for member in members {
        let parsed = member
            .peer_ur_ls
            .iter()
            .filter_map(|url| Url::parse(url).ok());
        let mut urls = Vec::from_iter(parsed);
        urls.sort();
        let member_name = if urls.iter().any(|url| own_urls.contains(url)) {
            name.to_owned()
        } else {
            format!("member {}", MemberId(member.id))
        };
        urls_by_name.insert(member_name, urls);
    }
    urls_by_name.contains_key(name).then_some(urls_by_name)
}
