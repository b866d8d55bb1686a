//! Command `make-mirror`: copies keys to another cluster, and then all their changes.
//!
//! Source: etcd v3.7.1 `etcdctl/ctlv3/command/make_mirror_command.go`, `client/v3/mirror/syncer.go`.
//!
//! Differs from etcd: keys keep their prefix with `--rev` too, and a watch that the server cancels is reported with its reason.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{CallError, Client, RetryPolicy, Security, is_unreached};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
    TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};
use tokio::sync::mpsc;

use super::Invocation;
use super::invocation::{
    Connected, file_flag, password_credentials, strip_credentials, to_failure,
};
use crate::failure::{Failure, Outcome, exit_status};
use crate::range::prefix_range;
use crate::terminal::print;

/// Number of keys in one read of the source.
const PAGE_KEYS_MAX: i64 = 1000;
/// Time between two lines with the number of copied keys.
const COUNT_INTERVAL: Duration = Duration::from_secs(30);
/// Pause before a broken watch is opened again.
const REOPEN_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn make_mirror(invocation: Invocation) -> Outcome {
    if invocation.args.len() != 1 {
        return Err(Failure::bad_args(
            "make-mirror takes one destination argument",
        ));
    }
    let (prefix, given) = (
        invocation.flags.bytes("prefix"),
        invocation.flags.bytes("dest-prefix"),
    );
    let dest_prefix = match (invocation.flags.bool("no-dest-prefix"), given.is_empty()) {
        (true, false) => {
            return Err(Failure::bad_args(
                "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
            ));
        }
        (false, true) => prefix.clone(),
        _ => given,
    };
    let source = invocation.connect().await?;
    let mirror = Mirror {
        destination: destination(&source).await?,
        txn_ops_max: usize::try_from(source.flags.int("max-txn-ops"))
            .ok()
            .filter(|ops| *ops > 0)
            .unwrap_or(usize::MAX),
        source,
        prefix,
        dest_prefix,
        copied: Cell::new(0),
    };
    let count = async {
        loop {
            tokio::time::sleep(COUNT_INTERVAL).await;
            print(format!("{}\n", mirror.copied.get()).as_bytes());
        }
    };
    let Err(failure) = tokio::select! {
        failed = mirror.run() => failed,
        never = count => never,
    };
    Err(failure)
}

/// Creates the client for the destination cluster, from the argument and the `--dest-*` flags.
async fn destination(s: &Connected) -> Outcome<Client> {
    let mut security = Security::default();
    security.cert = file_flag(&s.flags, "dest-cert");
    security.key = file_flag(&s.flags, "dest-key");
    security.cacert = file_flag(&s.flags, "dest-cacert");
    security.insecure_transport = s.flags.bool("dest-insecure-transport");
    let mut settings = s.settings.clone();
    settings.endpoints = vec![strip_credentials(&s.text(0))];
    settings.credentials = password_credentials(
        s.flags.string("dest-user"),
        s.flags.string("dest-password"),
        "Destination Password: ",
    )?;
    settings.tls = security
        .load()
        .map_err(|error| Failure::bad_args(error.to_string()))?;
    Client::new(settings)
        .await
        .map_err(|error| Failure::new(exit_status::BAD_CONNECTION, error.to_string()))
}

struct Mirror {
    source: Connected,
    destination: Client,
    prefix: Vec<u8>,
    dest_prefix: Vec<u8>,
    txn_ops_max: usize,
    /// Number of puts and deletions so far.
    copied: Cell<usize>,
}

impl Mirror {
    /// Copies the existing keys, unless `--rev` is above 1, and then all changes. Only an error ends it.
    async fn run(&self) -> Outcome<Infallible> {
        let mut next = match self.source.flags.int("rev") {
            ..=1 => self.copy_keys().await? + 1,
            revision => revision,
        };
        loop {
            self.follow(&mut next).await?;
            self.source.client.drop_channel();
            tokio::time::sleep(REOPEN_PAUSE).await;
            // The token may have expired since the last request. If the login fails, the watch reports why.
            let _ = self.source.client.log_in(self.source.deadline()).await;
        }
    }

    /// Copies all keys at one revision, and returns that revision.
    async fn copy_keys(&self) -> Outcome<i64> {
        let (key, range_end) = prefix_range(&self.prefix);
        let mut request = RangeRequest {
            key,
            range_end,
            limit: PAGE_KEYS_MAX,
            ..RangeRequest::default()
        };
        loop {
            let page: RangeResponse = self
                .source
                .call("KV/Range", request.clone(), None, RetryPolicy::Repeatable)
                .await?;
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
            for kv in &page.kvs {
                let put = self.put(kv);
                let put = self.destination.call::<_, PutResponse>(
                    "KV/Put",
                    &put,
                    None,
                    RetryPolicy::NonRepeatable,
                );
                put.await.map_err(to_failure)?;
                self.copied.update(|count| count + 1);
            }
            match page.kvs.last() {
                Some(last) if page.more => request.key = [&last.key[..], b"\0"].concat().into(),
                _ => return Ok(request.revision),
            }
        }
    }

    /// Copies the changes from revision `next` on, and keeps `next` at the first revision not yet copied. Returns when
    /// the connection to the source breaks.
    async fn follow(&self, next: &mut i64) -> Outcome {
        let (key, range_end) = prefix_range(&self.prefix);
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: *next,
            ..WatchCreateRequest::default()
        };
        let (sender, requests) = mpsc::channel(1);
        sender
            .try_send(WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(create)),
            })
            .expect("a new queue has room");
        let broken = |error| match error {
            CallError::Status(status) if is_unreached(&status) => Ok(()),
            error => Err(to_failure(error)),
        };
        let mut responses: tonic::Streaming<WatchResponse> = match self
            .source
            .client
            .stream("Watch/Watch", requests, true)
            .await
        {
            Ok(responses) => responses,
            Err(error) => return broken(error),
        };
        loop {
            let response = match responses.message().await {
                Ok(Some(response)) => response,
                Ok(None) => return Ok(()),
                Err(status) => return broken(CallError::Status(status)),
            };
            if response.compact_revision != 0 {
                return Err(Failure::error(
                    "etcdserver: mvcc: required revision has been compacted",
                ));
            }
            if response.canceled {
                return Err(Failure::error(format!(
                    "watch is canceled by the server: {}",
                    response.cancel_reason
                )));
            }
            let revision = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            for events in response.events.chunk_by(|a, b| revision(a) == revision(b)) {
                self.apply(events).await?;
                *next = revision(&events[0]).saturating_add(1).max(*next);
            }
        }
    }

    /// Writes the events of one revision to the destination, in transactions of at most `--max-txn-ops` operations.
    async fn apply(&self, events: &[Event]) -> Outcome {
        for events in events.chunks(self.txn_ops_max) {
            let txn = TxnRequest {
                success: events
                    .iter()
                    .filter_map(|event| self.operation(event))
                    .collect(),
                ..TxnRequest::default()
            };
            let txn = self.destination.call::<_, TxnResponse>(
                "KV/Txn",
                &txn,
                None,
                RetryPolicy::NonRepeatable,
            );
            txn.await.map_err(to_failure)?;
            self.copied.update(|count| count + events.len());
        }
        Ok(())
    }

    /// Returns the put or delete that repeats `event` in the destination, or `None` if the event has no key.
    fn operation(&self, event: &Event) -> Option<RequestOp> {
        let kv = event.kv.as_ref()?;
        let request = match event.r#type() {
            EventType::Put => Request::RequestPut(self.put(kv)),
            EventType::Delete => Request::RequestDeleteRange(DeleteRangeRequest {
                key: self.dest_key(&kv.key),
                ..DeleteRangeRequest::default()
            }),
        };
        Some(RequestOp {
            request: Some(request),
        })
    }

    /// Returns the request that writes `kv` to the destination, without its lease.
    fn put(&self, kv: &KeyValue) -> PutRequest {
        PutRequest {
            key: self.dest_key(&kv.key),
            value: kv.value.clone(),
            ..PutRequest::default()
        }
    }

    fn dest_key(&self, key: &[u8]) -> Bytes {
        [
            &self.dest_prefix,
            key.strip_prefix(&self.prefix[..]).unwrap_or(key),
        ]
        .concat()
        .into()
    }
}
