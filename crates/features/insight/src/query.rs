//! Queries of a cluster. Those of space and history have a slower or poorer way for etcd.
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb as pb;
use serde::Serialize;

use crate::operator::Event;
use crate::service::{
    ActivityRequest, BackupsRequest, Binary, HistoryRequest, HistoryResponse, MemberActivity,
    OPERATOR_PATH, PATH, Request, SpaceRequest, Version,
};
use crate::slow::SlowCall;
use crate::space::{Sizes, Space, TreeBuilder};
use crate::status_error::StatusError;
use crate::text::{escape, prefix_end, quote_word, unescape};
use crate::traffic::Traffic;

/// Size that a page of a scan should have, in bytes, and its most keys.
const PAGE_BYTES: usize = 2 << 20;
const PAGE_KEYS_MAX: usize = 5_000;
/// Pause after each page.
const PAGE_PAUSE: Duration = Duration::from_millis(20);

/// Error of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Its gRPC code.
    pub code: i32,
    /// Its text.
    pub message: String,
}

impl Failure {
    /// Code of a request that makes no sense.
    pub const INVALID_ARGUMENT: i32 = 3;
    /// Code of a revision that is compacted, or in the future.
    pub const OUT_OF_RANGE: i32 = 11;
    /// Code of an unknown method.
    pub const UNIMPLEMENTED: i32 = 12;

    /// Creates the failure of a request that makes no sense.
    pub fn invalid(message: impl std::fmt::Display) -> Self {
        Self {
            code: Self::INVALID_ARGUMENT,
            message: message.to_string(),
        }
    }

    /// Creates the failure of a query that etcd cannot answer.
    #[must_use]
    pub fn needs_quorate() -> Self {
        Self {
            code: Self::UNIMPLEMENTED,
            message: "this feature requires a member running this release of Quorate".to_owned(),
        }
    }
}

/// A connection to a cluster, with the rights of one user.
#[expect(async_fn_in_trait, reason = "its futures stay on their thread")]
pub trait Source {
    /// Calls the unary method with this path.
    ///
    /// # Errors
    /// Those of the call.
    async fn call<Q: Message + Clone + 'static, A: Message + Default + 'static>(
        &self,
        path: &str,
        request: Q,
    ) -> Result<A, Failure>;

    /// Waits.
    async fn pause(&self, time: Duration);

    /// Returns the time in milliseconds since 1970.
    fn unix_time_ms(&self) -> u64;
}

/// Calls a method of `quorate.Insight`. Returns `None` if the cluster does not have it.
///
/// # Errors
/// Those of the call.
pub async fn ask<R: Request>(
    source: &impl Source,
    request: &R,
) -> Result<Option<R::Response>, Failure> {
    let request = serde_json::to_string(request).map_err(Failure::invalid)?;
    match source
        .call::<_, String>(&format!("{PATH}{}", R::METHOD), request)
        .await
    {
        Ok(json) => serde_json::from_str(&json)
            .map(Some)
            .map_err(Failure::invalid),
        Err(failure) if failure.code == Failure::UNIMPLEMENTED => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Calls a method of `quorate.v1.Operator`.
///
/// # Errors
/// Those of the call, or the cluster does not have it.
pub async fn operate<Q: Message + Clone + 'static, A: Message + Default + 'static>(
    source: &impl Source,
    method: &str,
    request: Q,
) -> Result<A, Failure> {
    let called = source
        .call(&format!("{OPERATOR_PATH}{method}"), request)
        .await;
    called.map_err(|failure| match failure.code {
        Failure::UNIMPLEMENTED => Failure::needs_quorate(),
        _ => failure,
    })
}

/// Lets the commands of events read the member's archive where the cluster has compacted their history. Without an archive, they
/// are taken away. With `names_archive`, all commands name it, because a compaction may come before they are run.
///
/// # Errors
/// Those of the calls.
pub async fn complete_commands(
    source: &impl Source,
    events: &mut [Event],
    names_archive: bool,
) -> Result<(), Failure> {
    let mut events = Vec::from_iter(events.iter_mut().filter(|event| !event.command.is_empty()));
    if events.is_empty() {
        return Ok(());
    }
    let compact_revision = past(source, b"\0").await?.compact_revision;
    let is_compacted = |event: &Event| {
        let extent = event.deletion.as_ref();
        extent.is_some_and(|extent| extent.first_revision <= compact_revision)
    };
    events.retain(|event| names_archive || is_compacted(event));
    if events.is_empty() {
        return Ok(());
    }
    let url = archive_url(source).await;
    for event in events {
        if let Some(url) = &url {
            event.command += &format!(" --url {}", quote_word(url));
        } else if is_compacted(event) {
            event.command.clear();
            event.text += "; its history is compacted, so only a backup has the old keys";
        }
    }
    Ok(())
}

/// Returns the `--backup-url` of the member, if it has one and tells this user.
pub async fn archive_url(source: &impl Source) -> Option<String> {
    Some(ask(source, &BackupsRequest {}).await.ok()???.url)
}

/// Returns the times and the users of the revisions, and the compact revision. The user must be allowed to read `key`.
///
/// # Errors
/// Those of the call.
pub async fn past(source: &impl Source, key: &[u8]) -> Result<HistoryResponse, Failure> {
    let request = HistoryRequest {
        key: escape(key),
        wants_times: true,
        ..HistoryRequest::default()
    };
    Ok(ask(source, &request).await?.unwrap_or_default())
}

/// Reads a range.
///
/// # Errors
/// Those of the call.
pub async fn range(
    source: &impl Source,
    request: pb::RangeRequest,
) -> Result<pb::RangeResponse, Failure> {
    source.call("/etcdserverpb.KV/Range", request).await
}

/// Returns the request for all keys with a prefix.
#[must_use]
pub fn prefix_request(prefix: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest {
        key: Bytes::copy_from_slice(if prefix.is_empty() { &[0] } else { prefix }),
        range_end: prefix_end(prefix).into(),
        ..pb::RangeRequest::default()
    }
}

/// Returns the sizes below a prefix: from Quorate's own service, or by scanning the keys if the cluster lacks it.
///
/// # Errors
/// Those of the calls.
pub async fn space(source: &impl Source, prefix: &[u8]) -> Result<Space, Failure> {
    let request = SpaceRequest {
        prefix: escape(prefix),
    };
    match ask(source, &request).await? {
        Some(space) => Ok(space),
        None => scan_space(source, prefix).await,
    }
}

/// Computes the sizes below a prefix with etcd's API alone, by reading all its keys in pages, with pauses. If the
/// revision of the scan is compacted meanwhile, it continues at the current one. The result has no history or growth.
///
/// # Errors
/// Those of the calls.
pub async fn scan_space(source: &impl Source, prefix: &[u8]) -> Result<Space, Failure> {
    let mut tree = TreeBuilder::new(prefix);
    let mut request = pb::RangeRequest {
        limit: 16,
        serializable: true,
        ..prefix_request(prefix)
    };
    loop {
        let page = match range(source, request.clone()).await {
            Err(failure) if failure.code == Failure::OUT_OF_RANGE && request.revision != 0 => {
                request.revision = 0;
                continue;
            }
            page => page?,
        };
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        for kv in &page.kvs {
            let live_bytes = i64::try_from(kv.encoded_len()).unwrap_or(0);
            tree.add(
                &kv.key,
                Sizes {
                    keys: 1,
                    live_bytes,
                    ..Sizes::default()
                },
            );
        }
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            break;
        };
        request.key = [&last.key[..], &[0]].concat().into();
        // The next page is sized by the average key of this one, but grows at most fourfold.
        let fitting = (page.kvs.len() * PAGE_BYTES / page.encoded_len()).clamp(1, PAGE_KEYS_MAX);
        request.limit = i64::try_from(fitting).unwrap_or(1).min(4 * request.limit);
        source.pause(PAGE_PAUSE).await;
    }
    // Only root may ask for the status. Without it, the sizes of the file stay 0.
    let status = source
        .call(
            "/etcdserverpb.Maintenance/Status",
            pb::StatusRequest::default(),
        )
        .await;
    let status: pb::StatusResponse = status.unwrap_or_default();
    Ok(Space {
        root: tree.finish(),
        revision: request.revision,
        file_bytes: status.db_size,
        free_bytes: status.db_size.saturating_sub(status.db_size_in_use),
        quota_bytes: status.db_size_quota,
        is_full: StatusError::Alarm(pb::AlarmType::Nospace).is_in(&status),
        ..Space::default()
    })
}

/// Returns versions of a key, the newest first: from Quorate's own service, or from range requests if the cluster lacks
/// it.
///
/// # Errors
/// Those of the calls.
pub async fn history(
    source: &impl Source,
    request: &HistoryRequest,
) -> Result<HistoryResponse, Failure> {
    match ask(source, request).await? {
        Some(history) => Ok(history),
        None => history_by_ranges(source, request).await,
    }
}

/// Reads the versions of a key with etcd's API: each range asks for the revision just before the last version found. It
/// ends at the key's creation or at a compacted revision.
async fn history_by_ranges(
    source: &impl Source,
    request: &HistoryRequest,
) -> Result<HistoryResponse, Failure> {
    let mut history = HistoryResponse::default();
    let mut before = request.before;
    while history.versions.len() < request.limit {
        let read = pb::RangeRequest {
            key: unescape(&request.key).into(),
            // Revision 0 is the current one.
            revision: (before - 1).max(0),
            ..pb::RangeRequest::default()
        };
        let kv = match range(source, read).await {
            Err(failure) if failure.code == Failure::OUT_OF_RANGE => None,
            response => response?.kvs.pop(),
        };
        history.has_more = kv.as_ref().is_some_and(|kv| kv.version > 1);
        let Some(kv) = kv else {
            break;
        };
        before = kv.mod_revision;
        let value = Binary(kv.value.into());
        history.versions.push(Version {
            revision: before,
            unix_ms: None,
            version: kv.version,
            lease: kv.lease,
            value,
            is_omitted: false,
            author: None,
        });
        if !history.has_more {
            break;
        }
    }
    Ok(history)
}

/// A result of all members.
#[derive(Debug, Default, Serialize)]
pub struct OfCluster<T> {
    /// The result.
    #[serde(flatten)]
    pub result: T,
    /// Members that are not in it, each with the reason.
    pub missing: Vec<String>,
}

/// Asks all members for their activity, and combines their responses with `add`. Members that fail are listed as missing.
///
/// # Errors
/// Those of the call, or no member has the service.
pub async fn gather<T: Default>(
    source: &impl Source,
    request: ActivityRequest,
    mut add: impl FnMut(&mut T, MemberActivity),
) -> Result<OfCluster<T>, Failure> {
    let members = ask(source, &request)
        .await?
        .ok_or_else(Failure::needs_quorate)?;
    let mut all = OfCluster::default();
    for member in members {
        let Some(error) = &member.error else {
            add(&mut all.result, member);
            continue;
        };
        let name = if member.name.is_empty() {
            format!("{:x}", member.id)
        } else {
            escape(member.name.as_bytes())
        };
        all.missing.push(format!("{name}: {error}"));
    }
    Ok(all)
}

/// Returns the traffic of the cluster.
///
/// # Errors
/// See [`gather`].
pub async fn traffic(source: &impl Source) -> Result<OfCluster<Traffic>, Failure> {
    gather(
        source,
        ActivityRequest::Traffic,
        |all: &mut Traffic, member| all.add(member.traffic),
    )
    .await
}

/// Slow calls of a cluster.
#[derive(Debug, Default, Serialize)]
pub struct SlowList {
    /// The calls, the slowest first.
    pub calls: Vec<SlowCall>,
}

/// Returns the slowest calls of the cluster.
///
/// # Errors
/// See [`gather`].
pub async fn slow_calls(source: &impl Source) -> Result<OfCluster<SlowList>, Failure> {
    let add = |all: &mut SlowList, member: MemberActivity| {
        let name = escape(member.name.as_bytes());
        all.calls
            .extend(member.slow_calls.into_iter().map(|call| SlowCall {
                member: name.clone(),
                ..call
            }));
        all.calls
            .sort_by_key(|call| std::cmp::Reverse(call.took_us));
    };
    gather(source, ActivityRequest::Slow, add).await
}
