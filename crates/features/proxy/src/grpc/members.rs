//! The member list that clients get, the registration of this proxy, and the endpoints that follow the cluster's members.
//!
//! Source: etcd v3.7.1 server/proxy/grpcproxy/cluster.go, register.go; client/v3/client.go `Sync`.
use std::convert::Infallible;
use std::time::Duration;

use quorate_frontend::{Call, Metadata, Method, Status};
use quorate_log::{Level, Logger, Record};
use quorate_proto::etcdserverpb as pb;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::message::{decode, encode};
use super::namespace::prefix_end;
use super::service::Proxy;

/// Time limit of a call of the proxy itself.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for reading the registered proxies.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before a failed registration is repeated.
const REGISTER_PAUSE: Duration = Duration::from_secs(1);

/// Builds the response to `MemberList`, which names proxies instead of members, so that clients that follow the member
/// list keep using the proxies. Lists the registered proxies, or only this one at `own_url` if none can be read.
pub(super) async fn list(proxy: &Proxy, own_url: &str) -> pb::MemberListResponse {
    let mut header = pb::ResponseHeader::default();
    let mut members = Vec::new();
    if let Some((prefix, _)) = &proxy.shared.options.resolver
        && let Ok(range) = within(LIST_TIMEOUT, read_registrations(proxy, prefix)).await
    {
        header = range.header.unwrap_or_default();
        members.extend(
            range
                .kvs
                .iter()
                .filter_map(|kv| decode_registration(&kv.value)),
        );
    }
    if members.is_empty() {
        members.push(member(&host_name(), own_url));
    }
    pb::MemberListResponse {
        header: Some(header),
        members,
    }
}

/// Reads the keys that proxies have registered under `prefix`, with a serializable read.
async fn read_registrations(proxy: &Proxy, prefix: &str) -> Result<pb::RangeResponse, Status> {
    let key = proxy.shared.namespace.join(format!("{prefix}/").as_bytes());
    let range = pb::RangeRequest {
        range_end: prefix_end(&key),
        key,
        serializable: true,
        ..Default::default()
    };
    proxy.upstream.call(Method::KvRange, &range).await
}

/// Registers this proxy's URL under `prefix` with a lease and renews the lease. Registers again after any failure.
pub(super) async fn register(proxy: Proxy, prefix: String, url: String, ttl_seconds: i64) {
    loop {
        let registration = put_registration(&proxy, &prefix, &url, ttl_seconds);
        match within(CALL_TIMEOUT, registration).await {
            Ok(lease) => {
                tracing::info!(
                    addr = url,
                    "lease-ttl" = ttl_seconds,
                    "registered session with lease"
                );
                let Err(error) = keep_alive(&proxy, &lease).await;
                tracing::warn!(%error, "session expired; possible network partition or server restart");
                tracing::warn!("creating a new session to rejoin");
            }
            Err(error) => tracing::warn!(%error, "failed to create a session"),
        }
        sleep(REGISTER_PAUSE).await;
    }
}

/// Grants a lease of `ttl` seconds, and puts this proxy's registration key with it. Returns the lease.
async fn put_registration(
    proxy: &Proxy,
    prefix: &str,
    url: &str,
    ttl: i64,
) -> Result<pb::LeaseGrantResponse, Status> {
    let lease: pb::LeaseGrantResponse = proxy
        .upstream
        .call(Method::LeaseGrant, &pb::LeaseGrantRequest { ttl, id: 0 })
        .await?;
    let put = pb::PutRequest {
        key: format!("{prefix}/{url}").into(),
        value: encode_registration(&host_name(), url).into(),
        lease: lease.id,
        ..Default::default()
    };
    // The put takes the path of a client's call, so that it gets the namespace.
    proxy
        .respond(Method::KvPut, &Call::default(), encode(&put))
        .await?;
    Ok(lease)
}

/// Renews a lease after each third of its TTL, on a new stream each time, until that fails or the lease has expired.
async fn keep_alive(proxy: &Proxy, lease: &pb::LeaseGrantResponse) -> Result<Infallible, Status> {
    let request = encode(&pb::LeaseKeepAliveRequest { id: lease.id });
    let metadata = Metadata::default();
    let ttl = Duration::from_secs(lease.ttl.unsigned_abs().max(1));
    loop {
        sleep(ttl / 3).await;
        let renew = async {
            let (_, mut responses) = proxy
                .upstream
                .stream(Method::LeaseKeepAlive, &metadata, request.clone(), false)
                .await?;
            let response = responses.next().await?.unwrap_or_default();
            decode::<pb::LeaseKeepAliveResponse>(&response)
        };
        let renewed = within(CALL_TIMEOUT, renew).await?;
        if renewed.ttl <= 0 {
            return Err(Status::LEASE_NOT_FOUND);
        }
    }
}

/// Returns the value of the key with which a proxy registers its host name and its URL.
///
/// **Shape**: `{"Op":0,"Addr":URL,"Metadata":TEXT}`, where the text is the JSON `{"name":HOST}`.
fn encode_registration(name: &str, url: &str) -> String {
    let metadata = json!({ "name": name }).to_string();
    format!(
        r#"{{"Op":0,"Addr":{},"Metadata":{}}}"#,
        json!(url),
        json!(metadata)
    )
}

/// Converts the value of a proxy's registration key into an entry of the member list; `None` if it is malformed.
fn decode_registration(value: &[u8]) -> Option<pb::Member> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Update {
        addr: String,
        metadata: String,
    }
    #[derive(Deserialize)]
    struct Metadata {
        name: String,
    }
    let update: Update = serde_json::from_slice(value).ok()?;
    let metadata: Metadata = serde_json::from_str(&update.metadata).ok()?;
    Some(member(&metadata.name, &update.addr))
}

fn member(name: &str, url: &str) -> pb::Member {
    pb::Member {
        name: name.to_owned(),
        client_ur_ls: vec![url.to_owned()],
        ..Default::default()
    }
}

fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.unwrap_or_default().trim().to_owned()
}

/// Replaces the endpoints by the client URLs of the started voters after each `interval`, forever. Keeps the old ones
/// if the member list cannot be read or has no such URL.
pub(super) async fn sync_endpoints(proxy: Proxy, interval: Duration, logger: Logger) {
    let request = pb::MemberListRequest { linearizable: true };
    loop {
        sleep(interval).await;
        let list = proxy
            .upstream
            .call::<pb::MemberListResponse>(Method::ClusterMemberList, &request);
        let members = match within(CALL_TIMEOUT, list).await {
            Ok(list) => list.members,
            Err(error) => {
                tracing::warn!(%error, "Auto sync endpoints failed.");
                continue;
            }
        };
        // A member has no name until it has started.
        let voters = members
            .into_iter()
            .filter(|member| !member.name.is_empty() && !member.is_learner);
        let mut urls: Vec<String> = voters.flat_map(|member| member.client_ur_ls).collect();
        urls.sort();
        let mut endpoints = proxy.shared.endpoints.write();
        if !urls.is_empty() && *endpoints != urls {
            logger.write(
                &Record::new(Level::Info, "set etcd endpoints by autoSync")
                    .list("endpoints", urls.clone()),
            );
            *endpoints = urls;
        }
    }
}

/// Runs a call, and fails it with "deadline exceeded" after `limit`.
pub(super) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    timeout(limit, call)
        .await
        .unwrap_or(Err(Status::CONTEXT_DEADLINE_EXCEEDED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registration_has_the_format_of_etcd() {
        let value = r#"{"Op":0,"Addr":"a:1","Metadata":"{\"name\":\"host\"}"}"#;
        assert_eq!(encode_registration("host", "a:1"), value);
        assert_eq!(
            decode_registration(value.as_bytes()),
            Some(member("host", "a:1"))
        );
        assert_eq!(decode_registration(b"[1]"), None);
    }
}
