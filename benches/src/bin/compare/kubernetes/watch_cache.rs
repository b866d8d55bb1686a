//! The watch of one API server on one resource, and the gets that wait for it.
//!
//! Source: k8s.io/apiserver v0.38.0, `pkg/storage/cacher`.
use std::cell::Cell;
use std::time::Duration;

use futures_util::future::try_join;
use quorate_benches::Outcome;
use quorate_integration_tests::requests::watcher_between;
use quorate_integration_tests::{Client, Failure, Sender};
use quorate_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_proto::mvccpb::KeyValue;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::objects::range_of;

/// Shortest time between two requests for progress. Source: `progressRequestPeriod`.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Longest wait of a get. Source: `blockTimeout`.
const WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct WatchCache {
    /// Revision up to which it has all events.
    reached: watch::Sender<i64>,
    /// Highest revision that a get has waited for.
    wanted: Cell<i64>,
    has_waiter: Notify,
}

impl WatchCache {
    /// Watches a resource until the watch fails.
    pub(super) async fn run(
        &self,
        client: &Client,
        resource: usize,
        on_event: impl Fn(&KeyValue),
    ) -> Outcome<()> {
        let (key, end) = range_of(resource);
        let create = RequestUnion::CreateRequest(pb::WatchCreateRequest {
            progress_notify: true,
            ..watcher_between(key, end)
        });
        let opened = client
            .stream::<_, pb::WatchResponse>("Watch/Watch", request(create))
            .await;
        let (requests, mut responses) = opened.map_err(Failure::from)?;
        let receive = async {
            while let Some(response) = responses.message().await.map_err(Failure::from)? {
                let changed = response.events.iter().filter_map(|event| event.kv.as_ref());
                let last = changed
                    .inspect(|kv| on_event(kv))
                    .fold(None, |_, kv| Some(kv.mod_revision));
                self.reached
                    .send_replace(last.unwrap_or(response.header.unwrap_or_default().revision));
            }
            Outcome::<()>::Err("a watch has ended".into())
        };
        try_join(receive, self.request_progress(requests))
            .await
            .map(drop)
    }

    /// Waits until it has all events up to a revision.
    pub(super) async fn reach(&self, revision: i64) -> Outcome<()> {
        self.wanted.set(self.wanted.get().max(revision));
        self.has_waiter.notify_one();
        let mut reached = self.reached.subscribe();
        timeout(WAIT_MAX, reached.wait_for(|reached| *reached >= revision)).await??;
        Ok(())
    }

    async fn request_progress(&self, requests: Sender<pb::WatchRequest>) -> Outcome<()> {
        loop {
            while self.wanted.get() <= *self.reached.borrow() {
                self.has_waiter.notified().await;
            }
            let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            requests.send(request(progress)).await?;
            sleep(PROGRESS_INTERVAL).await;
        }
    }
}

fn request(union: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(union),
    }
}
