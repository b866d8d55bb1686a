//! Client for HTTP requests to other members.
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Method, StatusCode};
use prost::Message as _;
use quorate_net::Dialer;
use quorate_proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest, Member,
};
use quorate_proto::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use quorate_proto::{ClusterId, LeaseId, MemberId};
use quorate_tls::ClientTls;
use tokio::task::JoinSet;

use super::extensions;
use super::pool::{DialOptions, PeerRequest, PeerResponse, Pool};
use crate::headers::{CLUSTER_ID, Identity, parse_id};
use crate::json;
use crate::url::PeerUrl;
use crate::{Config, Error, HashKv, RejectReason, TimeToLive, Versions};

/// Maximum size in bytes of a response with members, a hash or versions.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Maximum size in bytes of a response that describes a lease. A lease may have many keys.
///
/// Differs from etcd, which accepts 100 MiB: server/lease/leasehttp/http.go `maxLeaseHTTPResponseSize` of v3.7.1.
const LEASE_RESPONSE_BYTES_MAX: usize = 512 << 20;

/// Client for requests to members of this cluster, or of a cluster that this member wants to join. It is cheap to clone, and
/// clones share their connections.
///
/// Each request tries the URLs of a member one after another. It ends with the first valid response or rejection, and continues
/// after any other error. All functions need a tokio runtime with time and I/O enabled.
#[derive(Clone)]
pub struct PeerClient {
    pool: Arc<Pool>,
}

impl PeerClient {
    /// Creates a client that shares the lookups of `dialer`. `timeout` limits the time to connect and the time for which a write may be
    /// blocked. `from` is the local address; the system chooses one if it is `None`.
    #[must_use]
    pub fn new(
        dialer: Dialer,
        timeout: Duration,
        from: Option<IpAddr>,
        tls: Option<ClientTls>,
    ) -> Self {
        let dial = DialOptions {
            dialer,
            tls,
            connect_timeout: timeout,
            attempt_delay: timeout,
            write_timeout: timeout,
            local_address: from,
        };
        Self {
            pool: Arc::new(Pool::new(dial)),
        }
    }

    pub(crate) fn with_pool(pool: Arc<Pool>) -> Self {
        Self { pool }
    }

    /// Waits for the lookup of one of a member's URLs, so that a slow resolver does not use up the time of the next request.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn prefetch_addresses(&self, urls: &[String]) {
        let urls = urls.iter().filter_map(|url| PeerUrl::parse(url).ok());
        let urls = urls.filter(|url| url.socket_path().is_none());
        let addresses = urls.map(|url| url.authority().to_owned()).collect();
        self.pool.dial.dialer.prefetch(addresses).await;
    }

    /// Requests the list of members: `GET /members`. Also returns the cluster id.
    ///
    /// # Errors
    ///
    /// The error of the last URL, if no URL gives a valid response.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn members(
        &self,
        urls: &[String],
        timeout: Duration,
    ) -> Result<(ClusterId, Vec<Member>), Error> {
        let call = get("/members", timeout);
        self.try_each_url(urls, &call, |reply| {
            let members = read_members(reply)?;
            Ok((read_cluster_id(reply)?, members))
        })
        .await
    }

    /// Works like [`Self::members`], but returns an empty list for a running member that knows no members yet.
    ///
    /// # Errors
    ///
    /// The error of the last URL, if no URL gives a valid response.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn known_members(
        &self,
        urls: &[String],
        timeout: Duration,
    ) -> Result<(ClusterId, Vec<Member>), Error> {
        let call = get("/members", timeout);
        self.try_each_url(urls, &call, |reply| {
            // etcd encodes its empty list as `null`.
            let is_empty =
                [json::NO_MEMBERS.as_bytes(), b"null"].contains(&reply.body.trim_ascii());
            let members = match is_empty {
                true => Vec::new(),
                false => read_members(reply)?,
            };
            Ok((read_cluster_id(reply)?, members))
        })
        .await
    }

    /// Sends a request that only Quorate members know, in the name of the member that `sender` describes. See
    /// [`Service::prove`](crate::Service::prove) for `proof`.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if the member rejects it; otherwise the error of the last URL.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the request may or may not have had its effect.
    pub async fn exchange(
        &self,
        urls: &[String],
        sender: &Config,
        topic: &str,
        body: Bytes,
        proof: Option<String>,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        let call = extensions::request(
            Identity::new(sender)?.request_headers(),
            topic,
            body,
            proof,
            timeout,
        );
        self.try_each_url(urls, &call, extensions::read_response)
            .await
    }

    /// Requests the versions of a member: `GET /version`.
    ///
    /// # Errors
    ///
    /// The error of the last URL, if no URL gives a valid response.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn versions(&self, urls: &[String], timeout: Duration) -> Result<Versions, Error> {
        self.try_each_url(urls, &get("/version", timeout), |reply| {
            expect_ok(reply)?;
            json::parse_versions(&reply.body).ok_or(Error::Malformed("versions"))
        })
        .await
    }

    /// Requests whether a downgrade is in progress: `GET /downgrade/enabled`.
    ///
    /// # Errors
    ///
    /// The error of the last URL, if no URL gives a valid response.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn downgrade_enabled(
        &self,
        urls: &[String],
        timeout: Duration,
    ) -> Result<bool, Error> {
        self.try_each_url(urls, &get("/downgrade/enabled", timeout), |reply| {
            expect_ok(reply)?;
            match reply.text().as_str() {
                "true" => Ok(true),
                "false" => Ok(false),
                _ => Err(Error::Malformed("non-boolean response")),
            }
        })
        .await
    }

    /// Requests the hash of the keys at a revision: `GET /members/hashkv`.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with [`RejectReason::Compacted`], [`RejectReason::FutureRevision`] or
    /// [`RejectReason::ClusterMismatch`]; otherwise the error of the last URL.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn hash_kv(
        &self,
        urls: &[String],
        cluster: ClusterId,
        revision: i64,
        timeout: Duration,
    ) -> Result<HashKv, Error> {
        let mut call = get("/members/hashkv", timeout);
        let json_type = HeaderValue::from_static("application/json");
        call.headers.insert(CONTENT_TYPE, json_type);
        let id = HeaderValue::from_str(&cluster.to_string())
            .map_err(|_| Error::Malformed("cluster ID"))?;
        call.headers.insert(CLUSTER_ID, id);
        call.body = Bytes::from(json::write_hash_request(revision));
        self.try_each_url(urls, &call, |reply| {
            // etcd sends these rejections only as text, so they are recognized by that.
            let text = reply.text();
            let is_refused = matches!(
                reply.status,
                StatusCode::BAD_REQUEST | StatusCode::PRECONDITION_FAILED
            );
            for refusal in [
                RejectReason::Compacted,
                RejectReason::FutureRevision,
                RejectReason::ClusterMismatch,
            ] {
                if is_refused && text.contains(&refusal.to_string()) {
                    return Err(refusal.into());
                }
            }
            expect_ok(reply)?;
            json::parse_hash(&reply.body).ok_or(Error::Malformed("hash"))
        })
        .await
    }

    /// Requests that the leader promotes a learner, with the permissions of the token's user: `POST /members/promote/ID`.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with [`RejectReason::MemberNotFound`], [`RejectReason::NotLearner`] or
    /// [`RejectReason::LearnerNotReady`]; [`Error::TimedOut`]; otherwise the error of the last URL.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the learner may or may not be promoted.
    pub async fn promote(
        &self,
        urls: &[String],
        id: MemberId,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Vec<Member>, Error> {
        let mut call = get("", timeout);
        call.method = Method::POST;
        call.idempotent = false;
        call.path = format!("/members/promote/{}", id.0);
        if let Some(token) = token {
            let token = HeaderValue::from_str(token).map_err(|_| Error::Malformed("token"))?;
            call.headers.insert(AUTHORIZATION, token);
        }
        self.try_each_url(urls, &call, |reply| match reply.status {
            StatusCode::REQUEST_TIMEOUT => Err(Error::TimedOut("promotion")),
            StatusCode::NOT_FOUND => Err(RejectReason::MemberNotFound.into()),
            StatusCode::PRECONDITION_FAILED => {
                let text = reply.text();
                let known = [RejectReason::LearnerNotReady, RejectReason::NotLearner];
                let reason = known
                    .into_iter()
                    .find(|reason| text.contains(&reason.to_string()));
                Err(reason.unwrap_or(RejectReason::Other(text)).into())
            }
            _ => {
                expect_ok(reply)?;
                json::parse_members(&reply.body).ok_or(Error::Malformed("member list"))
            }
        })
        .await
    }

    /// Requests that the leader renews a lease: `POST /leases`. Returns the new TTL in seconds.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with [`RejectReason::LeaseNotFound`], [`RejectReason::NotPrimary`] or [`RejectReason::NotCaughtUp`];
    /// otherwise the error of the last URL.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the lease may or may not be renewed.
    pub async fn renew_lease(
        &self,
        urls: &[String],
        id: LeaseId,
        timeout: Duration,
    ) -> Result<i64, Error> {
        let request = LeaseKeepAliveRequest { id: id.0 };
        let call = lease_request("/leases", request.encode_to_vec(), timeout);
        self.try_each_url(urls, &call, |reply| {
            expect_lease_ok(reply)?;
            let answer = LeaseKeepAliveResponse::decode(&reply.body[..])
                .map_err(|_| Error::Malformed("lease response"))?;
            if answer.id != id.0 {
                return Err(Error::Malformed("response for the wrong lease"));
            }
            Ok(answer.ttl)
        })
        .await
    }

    /// Requests the remaining TTL of a lease, and its keys if `keys` is true, from the leader: `POST /leases/internal`.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with [`RejectReason::LeaseNotFound`], [`RejectReason::NotPrimary`] or [`RejectReason::NotCaughtUp`];
    /// otherwise the error of the last URL.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn time_to_live(
        &self,
        urls: &[String],
        id: LeaseId,
        keys: bool,
        timeout: Duration,
    ) -> Result<TimeToLive, Error> {
        let request = LeaseInternalRequest {
            lease_time_to_live_request: Some(LeaseTimeToLiveRequest { id: id.0, keys }),
        };
        let mut call = lease_request("/leases/internal", request.encode_to_vec(), timeout);
        call.response_bytes_max = LEASE_RESPONSE_BYTES_MAX;
        self.try_each_url(urls, &call, |reply| {
            expect_lease_ok(reply)?;
            let answer = LeaseInternalResponse::decode(&reply.body[..])
                .map_err(|_| Error::Malformed("lease response"))?;
            match answer.lease_time_to_live_response {
                Some(lease) if lease.id == id.0 => Ok(TimeToLive {
                    ttl_s: lease.ttl,
                    granted_ttl_s: lease.granted_ttl,
                    keys: lease.keys,
                }),
                _ => Err(Error::Malformed("response for the wrong lease")),
            }
        })
        .await
    }

    /// Sends a request to one URL after another until one gives a valid response or rejects it. `read` parses a
    /// response.
    async fn try_each_url<T>(
        &self,
        urls: &[String],
        call: &PeerRequest,
        read: impl Fn(&PeerResponse) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut last_error = Error::Url {
            url: String::new(),
            what: "is missing",
        };
        for url in urls {
            let answered = async {
                let url = PeerUrl::parse(url)?;
                read(&self.pool.call(&url, call).await?)
            };
            match answered.await {
                Ok(answer) => return Ok(answer),
                Err(refused @ Error::Refused(_)) => return Err(refused),
                Err(error) => {
                    tracing::debug!(address = %url, path = %call.path, error = %error, "failed to query a member");
                    last_error = error;
                }
            }
        }
        Err(last_error)
    }
}

/// Creates a `GET` request without a body, which may be repeated.
fn get(path: &str, timeout: Duration) -> PeerRequest {
    PeerRequest {
        method: Method::GET,
        path: path.to_owned(),
        headers: HeaderMap::new(),
        body: Bytes::new(),
        idempotent: true,
        timeout,
        response_bytes_max: RESPONSE_BYTES_MAX,
    }
}

/// Creates a `POST` request with a Protobuf body, which may be repeated.
fn lease_request(path: &str, body: Vec<u8>, timeout: Duration) -> PeerRequest {
    let mut call = get(path, timeout);
    call.method = Method::POST;
    let protobuf = HeaderValue::from_static("application/protobuf");
    call.headers.insert(CONTENT_TYPE, protobuf);
    call.body = Bytes::from(body);
    call
}

fn expect_ok(reply: &PeerResponse) -> Result<(), Error> {
    if reply.status == StatusCode::OK {
        return Ok(());
    }
    Err(reply.unexpected_status())
}

fn read_members(reply: &PeerResponse) -> Result<Vec<Member>, Error> {
    expect_ok(reply)?;
    json::parse_members(&reply.body).ok_or(Error::Malformed("member list"))
}

fn read_cluster_id(reply: &PeerResponse) -> Result<ClusterId, Error> {
    let header = reply.headers.get(CLUSTER_ID);
    let id = header.and_then(|id| parse_id(id.to_str().ok()?));
    let id = id.ok_or(Error::Malformed("cluster ID in a response"))?;
    Ok(ClusterId(id.0))
}

/// Converts the status of a response to a lease request into an error, unless it is 200.
fn expect_lease_ok(reply: &PeerResponse) -> Result<(), Error> {
    let text = reply.text();
    match reply.status {
        StatusCode::OK => Ok(()),
        StatusCode::REQUEST_TIMEOUT => Err(RejectReason::NotCaughtUp.into()),
        StatusCode::NOT_FOUND => Err(RejectReason::LeaseNotFound.into()),
        _ if text.contains(&RejectReason::NotPrimary.to_string()) => {
            Err(RejectReason::NotPrimary.into())
        }
        _ => Err(reply.unexpected_status()),
    }
}

/// Runs a request on the transport's own runtime, so that the caller may await it on any other runtime.
pub(crate) async fn run_on_runtime<T: Send + 'static>(
    handle: &tokio::runtime::Handle,
    request: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    // Dropping the `JoinSet` aborts the request if the caller stops waiting.
    let mut tasks = JoinSet::new();
    tasks.spawn_on(request, handle);
    match tasks.join_next().await {
        Some(Ok(result)) => result,
        // The task was cancelled with its runtime, or has panicked.
        Some(Err(_)) | None => Err(Error::Stopped),
    }
}
