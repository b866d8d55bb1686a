//! `healthcheck.sh`: the probe of readiness, which the charts before 10 also use for liveness.
//!
//! A rollout must wait until the member is a voter that reaches its leader. But if no member has a leader, a restart helps none of
//! them. So a member that lacks only the leader passes, unless another one is ready.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{Settings, http_get_response};

use super::variables::{Variables, parts, with_host};
use crate::failure::{Failure, Outcome};

/// Longest time for each of the two rounds of requests. The charts allow five seconds in all.
const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

pub(super) async fn run(variables: &Variables) -> Outcome {
    let settings = variables.client(false)?;
    let urls = variables.get("ETCD_LISTEN_CLIENT_HTTP_URLS");
    let urls = urls
        .or(variables.get("ETCD_LISTEN_CLIENT_URLS"))
        .unwrap_or_default();
    let own = match parts(urls).1 {
        "0.0.0.0" => with_host(urls, "127.0.0.1"),
        "[::]" => with_host(urls, "[::1]"),
        host => with_host(urls, host),
    };
    let Err(reason) = get(&settings, &own, "/readyz").await else {
        return Ok(());
    };
    let members = variables.initial_cluster();
    let others = members
        .iter()
        .filter(|(name, _)| Some(*name) != variables.get("ETCD_NAME"));
    let others = Vec::from_iter(others.map(|(_, url)| with_host(urls, parts(url).1)));
    let (rest, others) = tokio::join!(
        get(&settings, &own, "/readyz?exclude=linearizable_read"),
        join_all(others.iter().map(|url| get(&settings, url, "/readyz")))
    );
    match rest.is_ok() && others.iter().all(Result::is_err) {
        true => Ok(()),
        false => Err(Failure::error(format!("{own} is not ready: {reason}"))),
    }
}

async fn get(settings: &Settings, endpoint: &str, path: &str) -> Result<(), String> {
    let request = http_get_response(settings, endpoint, path, None, RESPONSE_BYTES_MAX);
    match tokio::time::timeout(TIMEOUT, request).await {
        Ok(Ok(response)) if response.status == 200 => Ok(()),
        Ok(Ok(response)) => Err(String::from_utf8_lossy(&response.body).into_owned()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("it does not respond in time".to_owned()),
    }
}
