//! Start of a member without data: it starts a new cluster, or joins a running one. [`FirstStart`] decides, and this file
//! sends its questions.
mod enrolment;
mod first_start;
mod running_cluster;

use std::time::{Duration, Instant};

use quorate_net::ms;
use quorate_transport::PeerClient;
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use crate::config::{self, InitialClusterConfig, Url, url_texts};
use crate::data_dir::bootstrap::Start;
use crate::error::StartError;
use crate::start::Asker;

pub use crate::error::JoinError;
pub use crate::peers::RunningCluster;
pub(crate) use enrolment::enrol;
pub use first_start::{FirstStart, Question, Response, Settings, Step};
pub use running_cluster::SameAddresses;

/// Returns the `Start` with which the member `name` founds a new cluster of the initial members.
pub(crate) fn new_cluster(name: &str, initial: &InitialClusterConfig) -> Start {
    let members = initial.members.iter();
    let members = members.map(|(name, urls)| (&name[..], url_texts(urls)));
    Start::new_cluster(members, &initial.token, name)
}

/// Returns the `Start` of a member without data, after asking the other members whether it may found or join the cluster.
///
/// # Errors
/// Returns an error if the member has run before, or cannot join.
pub(crate) fn ask_others(
    asker: &Asker<'_>,
    initial: &InitialClusterConfig,
) -> Result<Start, StartError> {
    let config = asker.config;
    let settings = Settings {
        name: config.name.clone(),
        initial: initial.clone(),
        max_learners: config.max_learners,
        version: config.platform.version.major_minor,
        request_timeout_ms: quorate_core::request_timeout_ms(ms(config.election_timeout())),
    };
    let first_start = match initial.joins {
        true => FirstStart::join(settings),
        false => FirstStart::found(settings, new_cluster(&config.name, initial), 0),
    };
    let others = initial
        .members
        .iter()
        .filter(|(name, _)| **name != config.name);
    asker.prefetch_addresses(&Vec::from_iter(others.map(|(_, urls)| url_texts(urls))));
    let start = asker.block_on(drive(first_start, asker));
    if let Err(JoinError::AlreadyBootstrapped {
        member_id,
        cluster_id,
    }) = &start
    {
        tracing::error!(
            "local-member-id" = %member_id,
            "cluster-id" = %cluster_id,
            "data was lost; remove this member and add it again"
        );
    }
    start.map_err(StartError::Join)
}

/// Sends the questions of `first_start`, whose clock begins now, until it has decided.
async fn drive(mut first_start: FirstStart, asker: &Asker<'_>) -> Result<Start, JoinError> {
    let started = Instant::now();
    let same_addresses =
        |a: &[Url], b: &[Url]| config::same_addresses(a, b, started + config::LOOKUP_TIMEOUT);
    let mut requests = JoinSet::new();
    loop {
        let response = match first_start.poll(ms(started.elapsed())) {
            // A response that has arrived counts even if this thread was held up until after the deadline.
            Step::Done(start) => match requests.try_join_next() {
                None => return start,
                response => response,
            },
            Step::Ask(question, timeout_ms) => {
                let timeout = Duration::from_millis(timeout_ms);
                requests.spawn(ask(asker.client(), question, timeout));
                continue;
            }
            Step::Wait(None) => requests.join_next().await,
            Step::Wait(Some(until_ms)) => {
                let until = started + Duration::from_millis(until_ms);
                match timeout_at(until.into(), requests.join_next()).await {
                    Ok(response) => response,
                    Err(_) => continue,
                }
            }
        };
        let response = response.and_then(Result::ok).unwrap_or(Response::Failed);
        first_start.handle_response(ms(started.elapsed()), response, &same_addresses);
    }
}

/// Sends one question to another member. Any error or timeout yields `Response::Failed`.
async fn ask(client: PeerClient, question: Question, timeout: Duration) -> Response {
    match question {
        Question::Members(url) => match client.members(std::slice::from_ref(&url), timeout).await {
            Ok((cluster_id, members)) => Response::Members(RunningCluster {
                cluster_id,
                members,
            }),
            Err(error) => {
                tracing::warn!(address = %format_args!("{url}/members"), error = %error, "failed to get cluster response");
                Response::Failed
            }
        },
        Question::Downgrade(urls) => {
            let is_enabled = client.downgrade_enabled(&urls, timeout).await;
            is_enabled.map_or(Response::Failed, Response::Downgrade)
        }
        Question::ClusterVersion(id, urls) => match client.versions(&urls, timeout).await {
            Ok(versions) => Response::ClusterVersion(versions.cluster.unwrap_or_default()),
            Err(error) => {
                tracing::warn!("remote-member-id" = %id, error = %error, "failed to get version");
                Response::Failed
            }
        },
    }
}
