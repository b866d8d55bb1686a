//! `healthcheck.sh`: the probe of readiness. The charts before 10 also use it for liveness, and the later ones do with TLS.
//!
//! A rollout must wait until the member is a voter that reaches its leader. But if no member has a leader, a restart helps none of
//! them. So where the probe can end a member, one that lacks only the leader passes if it sees that the others have none either.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{Settings, http_get_response};

use super::variables::{STATE, Variables, url_parts, with_host};
use crate::failure::{Failure, Outcome};
use crate::metrics::{is_absent, local_url};

/// Longest time for each of the two rounds of requests. The charts allow five seconds in all.
const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// Succeeds if this member is ready. As a liveness probe, it also succeeds if the whole cluster lacks a leader.
pub(super) async fn run(variables: &Variables) -> Outcome {
    let settings = variables.client(false)?;
    let listen_urls = variables
        .get("ETCD_LISTEN_CLIENT_HTTP_URLS")
        .or(variables.get("ETCD_LISTEN_CLIENT_URLS"))
        .unwrap_or_default();
    let listener = url_parts(listen_urls);
    let own_url = local_url(&with_host(listen_urls, listener.host));
    let reason = match get(&settings, &own_url, "/readyz").await {
        Reply::Ready => return Ok(()),
        Reply::Unready(reason) | Reply::Unknown(reason) => reason,
    };
    // The result also decides liveness with TLS, and in the charts before version 10, which are the only ones to set
    // `STATE`.
    let is_for_liveness = variables.get(STATE).is_some() || listener.scheme == "https";
    // The other members are assumed to listen with the same scheme and port.
    let mut other_urls = Vec::new();
    for (name, peer_url) in variables.initial_cluster() {
        if Some(name) != variables.get("ETCD_NAME") {
            other_urls.push(with_host(listen_urls, url_parts(&peer_url).host));
        }
    }
    // Without `linearizable_read`, the remaining checks do not need a leader.
    let (local_checks, others) = tokio::join!(
        get(&settings, &own_url, "/readyz?exclude=linearizable_read"),
        join_all(other_urls.iter().map(|url| get(&settings, url, "/readyz")))
    );
    if is_for_liveness && local_checks == Reply::Ready && is_outage(&others) {
        return Ok(());
    }
    Err(Failure::error(format!("{own_url} is not ready: {reason}")))
}

#[derive(PartialEq)]
enum Reply {
    Ready,
    /// The member says that it is not ready, or it does not run.
    Unready(String),
    /// It may be ready, and out of reach.
    Unknown(String),
}

/// Returns true if the replies of all other members prove that none is ready.
fn is_outage(others: &[Reply]) -> bool {
    let is_unknown = |reply: &&Reply| matches!(reply, Reply::Unknown(_));
    let unknown = others.iter().filter(is_unknown).count();
    // Unreachable members could have a leader only if they were a quorum on their own.
    let cluster_size = others.len() + 1;
    !others.contains(&Reply::Ready) && 2 * unknown <= cluster_size
}

/// Requests a readiness path of a member, and classifies the result.
async fn get(settings: &Settings, endpoint: &str, path: &str) -> Reply {
    let request = http_get_response(settings, endpoint, path, None, RESPONSE_BYTES_MAX);
    match tokio::time::timeout(TIMEOUT, request).await {
        Ok(Ok(response)) if response.status == 200 => Reply::Ready,
        Ok(Ok(response)) => Reply::Unready(String::from_utf8_lossy(&response.body).into_owned()),
        Ok(Err(error)) if is_absent(&error) => Reply::Unready(error.to_string()),
        Ok(Err(error)) => Reply::Unknown(error.to_string()),
        Err(_) => Reply::Unknown("the request timed out".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_of_a_majority_proves_no_outage() {
        let down = || Reply::Unready(String::new());
        let silent = || Reply::Unknown(String::new());
        assert!(is_outage(&[down(), down()]) && is_outage(&[down(), silent()]));
        assert!(!is_outage(&[silent(), silent()]) && !is_outage(&[down(), Reply::Ready]));
    }
}
