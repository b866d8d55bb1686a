//! Reads the keys of a prefix at one revision, in order.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_archive::Replay;
use quorate_client::{CallError, RetryPolicy};
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::KeyValue;

use crate::failure::{Failure, Outcome};
use crate::range::prefix_range;
use crate::run::invocation::{Connected, to_failure};

/// Number of keys in one read. With the largest values that is 300 MB.
const PAGE_KEYS_MAX: i64 = 200;

/// Store that has the keys.
pub(super) enum Origin<'a> {
    Cluster(&'a Connected),
    Archive(Box<Replay>),
}

pub(super) struct Pages<'a> {
    origin: Origin<'a>,
    /// Request for the next page; `None` after the last one.
    request: Option<RangeRequest>,
    page: VecDeque<KeyValue>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(origin: Origin<'a>, prefix: &[u8], revision: i64) -> Self {
        Self {
            origin,
            request: Some(request(prefix, revision, PAGE_KEYS_MAX)),
            page: VecDeque::new(),
        }
    }

    /// Returns the next key, without taking it.
    pub(super) async fn peek(&mut self) -> Outcome<Option<Bytes>> {
        if self.page.is_empty()
            && let Some(mut request) = self.request.take()
        {
            let (kvs, has_more) = match &self.origin {
                Origin::Cluster(s) => range(s, &request)
                    .await
                    .map(|page| (page.kvs, page.more))
                    .map_err(to_failure)?,
                Origin::Archive(replay) => read_replay(replay, &request)?,
            };
            if let Some(last) = kvs.last().filter(|_| has_more) {
                request.key = [&last.key[..], b"\0"].concat().into();
                self.request = Some(request);
            }
            self.page = kvs.into();
        }
        Ok(self.page.front().map(|kv| kv.key.clone()))
    }

    /// Takes the next key, if it is this one.
    pub(super) fn take(&mut self, key: &Bytes) -> Option<KeyValue> {
        self.page.pop_front_if(|kv| kv.key == key)
    }
}

pub(super) fn request(prefix: &[u8], revision: i64, limit: i64) -> RangeRequest {
    let (key, range_end) = prefix_range(prefix);
    RangeRequest {
        key,
        range_end,
        revision,
        limit,
        ..RangeRequest::default()
    }
}

pub(super) async fn range(
    s: &Connected,
    request: &RangeRequest,
) -> Result<RangeResponse, CallError> {
    s.client
        .call("KV/Range", request, s.deadline(), RetryPolicy::Repeatable)
        .await
}

fn read_replay(replay: &Replay, request: &RangeRequest) -> Outcome<(Vec<KeyValue>, bool)> {
    let failed = |error: &dyn std::error::Error| Failure::error(error.to_string());
    let page = replay
        .stores()
        .kv
        .reader()
        .range(request)
        .map_err(|e| failed(&e))?;
    let decode = |record: &Bytes| prost::Message::decode(record.clone()).map_err(|e| failed(&e));
    Ok((
        page.kvs.iter().map(decode).collect::<Outcome<_>>()?,
        page.more,
    ))
}
