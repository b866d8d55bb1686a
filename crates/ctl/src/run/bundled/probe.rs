//! `healthcheck.sh`: the probe of readiness. The charts before 10 also use it for liveness, and the later ones do with TLS.
//!
//! A rollout must wait until the member is a voter that reaches its leader. But if no member has a leader, a restart helps none of
//! them. So where the probe can end a member, one that lacks only the leader passes if it sees that the others have none either.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{Settings, http_get_response};

use super::variables::{STATE, Variables, parts, with_host};
use crate::failure::{Failure, Outcome};
use crate::metrics::{is_absent, local_url};

/// Longest time for each of the two rounds of requests. The charts allow five seconds in all.
const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

pub(super) async fn run(variables: &Variables) -> Outcome {
    let settings = variables.client(false)?;
    let urls = variables.get("ETCD_LISTEN_CLIENT_HTTP_URLS");
    let urls = urls
        .or(variables.get("ETCD_LISTEN_CLIENT_URLS"))
        .unwrap_or_default();
    let own = local_url(&with_host(urls, parts(urls).1));
    let reason = match get(&settings, &own, "/readyz").await {
        Reply::Ready => return Ok(()),
        Reply::Unready(reason) | Reply::Unknown(reason) => reason,
    };
    // Only the earlier charts set this variable.
    let is_for_liveness = variables.get(STATE).is_some() || parts(urls).0 == "https";
    let members = variables.initial_cluster();
    let others = members
        .iter()
        .filter(|(name, _)| Some(*name) != variables.get("ETCD_NAME"));
    let others = Vec::from_iter(others.map(|(_, url)| with_host(urls, parts(url).1)));
    let (rest, others) = tokio::join!(
        get(&settings, &own, "/readyz?exclude=linearizable_read"),
        join_all(others.iter().map(|url| get(&settings, url, "/readyz")))
    );
    match is_for_liveness && rest == Reply::Ready && is_outage(&others) {
        true => Ok(()),
        false => Err(Failure::error(format!("{own} is not ready: {reason}"))),
    }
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
    !others.contains(&Reply::Ready) && 2 * unknown <= others.len() + 1
}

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
