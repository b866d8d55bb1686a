//! A cluster as the source of queries.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use jiff::Timestamp;
use prost::Message;
use quorate_client::{CallError, Client, RetryPolicy};
use quorate_console::{Change, Changes, Cluster, key_text};
use quorate_insight::doctor::{Examined, Report};
use quorate_insight::query::{Failure, Source, prefix_request};
use quorate_insight::service::{OPERATOR_PATH, PATH};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::mvccpb::event::EventType;
use tokio::time::{Instant, timeout_at};

use crate::cli::global_flags::COMMAND_TIMEOUT;
use crate::cli::invocation::Connected;
use crate::commands::doctor::Survey;
use crate::commands::member::member_list;
use crate::shared::endpoints::client_for_endpoint;

/// Time limit of a call of `quorate.Insight` unless `--command-timeout` is given. It may walk all keys, or list an archive.
const INSIGHT_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which changes are collected, and for which another member is tried.
const WATCH_TIME: Duration = Duration::from_millis(700);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const UNAVAILABLE: i32 = 14;

/// The cluster of a command.
pub(crate) struct Remote<'a> {
    ctx: &'a Connected,
    /// Client of a member with `quorate.Insight`, if the first one that was reached is etcd.
    quorate: RefCell<Option<Rc<Client>>>,
}

fn failure(error: CallError) -> Failure {
    match error {
        CallError::Status(status) => Failure {
            code: status.code().into(),
            message: status.message().to_owned(),
        },
        error => Failure {
            code: UNAVAILABLE,
            message: error.to_string(),
        },
    }
}

impl<'a> Remote<'a> {
    pub(crate) fn new(ctx: &'a Connected) -> Self {
        Self {
            ctx,
            quorate: RefCell::default(),
        }
    }

    /// Calls a method that etcd lacks. If the endpoint runs etcd, finds a Quorate member and repeats the call there.
    /// Later calls go to that member until one fails.
    async fn call_quorate<Q: Message + Clone + 'static, A: Message + Default + 'static>(
        &self,
        path: &str,
        request: Q,
    ) -> Result<A, Failure> {
        let deadline = match self.ctx.flags.is_given(&COMMAND_TIMEOUT) {
            true => self.ctx.deadline(),
            false => Instant::now().checked_add(INSIGHT_TIMEOUT),
        };
        let call = async |client: &Client| {
            let response = client.call(path, &request, deadline, RetryPolicy::Repeatable);
            response.await.map_err(failure)
        };
        let mut quorate = self.quorate.borrow().clone();
        let mut result = call(quorate.as_deref().unwrap_or(&self.ctx.client)).await;
        if matches!(&result, Err(error) if error.code == Failure::UNIMPLEMENTED) {
            let Some(client) = self.find_quorate().await else {
                return result;
            };
            result = call(&client).await;
            quorate = Some(client);
        }
        if result.is_err() {
            quorate = None;
        }
        self.quorate.replace(quorate);
        result
    }

    /// Probes all endpoints and members' client URLs, and returns a client for the first one that serves
    /// `quorate.Insight`.
    async fn find_quorate(&self) -> Option<Rc<Client>> {
        let members = member_list(self.ctx, false).await.ok()?.members;
        let urls = members.iter().flat_map(|member| &member.client_ur_ls);
        let mut settings = self.ctx.settings.clone();
        settings.warn = |_| {};
        let probe = async |url: &String| {
            let client = client_for_endpoint(&settings, url).await.ok()?;
            let path = format!("{PATH}Activity");
            let called = client
                .call::<_, String>(
                    &path,
                    &"\"slow\"".to_owned(),
                    None,
                    RetryPolicy::NonRepeatable,
                )
                .await;
            // Any other error, such as a denied permission, shows that the member has the service.
            match called.map_err(failure) {
                Err(error) if [Failure::UNIMPLEMENTED, UNAVAILABLE].contains(&error.code) => None,
                _ => Some(client),
            }
        };
        let probes = settings
            .endpoints
            .iter()
            .chain(urls)
            .map(|url| tokio::time::timeout(PROBE_TIMEOUT, probe(url)));
        let results = join_all(probes).await;
        let client = results.into_iter().find_map(|result| result.ok()?)?;
        Some(Rc::new(client))
    }
}

impl Source for Remote<'_> {
    /// Calls the method at `path`. Quorate's own methods go to a member that has them.
    async fn call<Q: Message + Clone + 'static, A: Message + Default + 'static>(
        &self,
        path: &str,
        request: Q,
    ) -> Result<A, Failure> {
        let ctx = self.ctx;
        // Waiting for a connection first reports an unreachable cluster after the normal timeout, not `INSIGHT_TIMEOUT`.
        ctx.client.endpoint(ctx.deadline()).await.map_err(failure)?;
        if path.starts_with(PATH) || path.starts_with(OPERATOR_PATH) {
            return self.call_quorate(path, request).await;
        }
        // A transaction may write, so it is not retried once it may have reached a server.
        let retry = match path.ends_with("/Txn") {
            true => RetryPolicy::NonRepeatable,
            false => RetryPolicy::Repeatable,
        };
        let response = ctx.client.call(path, &request, ctx.deadline(), retry).await;
        response.map_err(failure)
    }

    async fn pause(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn unix_time_ms(&self) -> u64 {
        Timestamp::now().as_millisecond().unsigned_abs()
    }
}

impl Cluster for Remote<'_> {
    /// Watches the prefix for [`WATCH_TIME`], and returns the changes after revision `after`. If that revision is
    /// compacted, the result has `has_gap` set, and its revision is the compact revision.
    async fn changes(&self, prefix: &[u8], after: i64) -> Result<Changes, Failure> {
        let all = prefix_request(prefix);
        let deadline = Instant::now() + WATCH_TIME;
        let create = pb::WatchCreateRequest {
            key: all.key,
            range_end: all.range_end,
            start_revision: after.saturating_add(1),
            ..Default::default()
        };
        let (requests, receiver) = tokio::sync::mpsc::channel(1);
        let _ = requests.try_send(pb::WatchRequest {
            request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
        });
        let mut stream = self
            .ctx
            .client
            .stream::<_, pb::WatchResponse>("Watch/Watch", receiver, false)
            .await
            .map_err(failure)?;
        let mut collected = Changes {
            revision: after,
            ..Changes::default()
        };
        while let Ok(received) = timeout_at(deadline, stream.message()).await {
            let received = received.map_err(|status| failure(CallError::Status(status)))?;
            let Some(response) = received else {
                break;
            };
            if response.compact_revision > 0 {
                return Ok(Changes {
                    revision: response.compact_revision,
                    has_gap: true,
                    ..collected
                });
            } else if response.canceled {
                return Err(Failure::invalid(response.cancel_reason));
            }
            for event in response.events {
                let is_deletion = event.r#type() == EventType::Delete;
                let Some(kv) = event.kv else { continue };
                collected.revision = kv.mod_revision;
                collected.changes.push(Change {
                    key: key_text(&kv.key),
                    revision: kv.mod_revision,
                    is_deletion,
                });
            }
            collected.trim();
        }
        Ok(collected)
    }

    async fn lease_keys(&self, id: i64) -> Result<Vec<Bytes>, Failure> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let lease: pb::LeaseTimeToLiveResponse = self
            .call("/etcdserverpb.Lease/LeaseTimeToLive", request)
            .await?;
        Ok(lease.keys)
    }

    async fn examine(&self, members: Vec<pb::Member>) -> Vec<Examined> {
        let survey = Survey::new(&self.ctx.settings, self.ctx.flags.get(&COMMAND_TIMEOUT));
        survey.examine(members).await
    }

    async fn glance(&self) -> Report {
        Survey::new(&self.ctx.settings, PROBE_TIMEOUT)
            .glance()
            .await
    }

    async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        tokio::task::spawn_blocking(work)
            .await
            .map_err(Failure::invalid)
    }
}
