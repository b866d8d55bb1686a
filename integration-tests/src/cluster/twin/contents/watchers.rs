//! A watch stream that is read only now and then, and keeps a hash of each watcher's events.

use std::hash::{DefaultHasher, Hasher as _};
use std::time::Duration;

use prost::Message as _;
use quorate_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::time::{sleep, timeout};
use tonic::Streaming;

use crate::client::Sender;
use crate::{Client, Failure, Outcome};

/// Silence after which the progress is requested again. etcd drops the request while a watcher is behind.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// Time for which a new stream stays unread, so that it fills up while its watchers catch up.
const UNREAD_PER_WATCHER: Duration = Duration::from_micros(300);
/// Silence after which the last watcher has stalled.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Time limit of creating the watchers, and of catching up.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Watch id of a response to a progress request.
const ALL_WATCHERS: i64 = -1;

pub(super) struct Stream {
    requests: Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    /// By their id, from 1 on.
    watchers: Vec<Watcher>,
    created: usize,
    /// Revision up to which the server has sent all events, by its own word.
    progress: i64,
}

struct Watcher {
    request: pb::WatchCreateRequest,
    events: u64,
    /// Revision of its latest event.
    revision: i64,
    /// True if it has needed a progress request to get an event.
    has_stalled: bool,
    hasher: DefaultHasher,
}

impl Stream {
    /// Opens a stream, and waits until its watchers are created. There must be at least one.
    pub(super) async fn open(
        client: &Client,
        watchers: Vec<pb::WatchCreateRequest>,
    ) -> Outcome<Stream> {
        let create = |watcher: &pb::WatchCreateRequest| {
            request(RequestUnion::CreateRequest(watcher.clone()))
        };
        let (requests, responses) = client.stream("Watch/Watch", create(&watchers[0])).await?;
        let sender = requests.clone();
        let others = Vec::from_iter(watchers[1..].iter().map(create));
        let unread = UNREAD_PER_WATCHER.mul_f64(watchers.len() as f64);
        let unused = |request| Watcher {
            request,
            events: 0,
            revision: 0,
            has_stalled: false,
            hasher: DefaultHasher::new(),
        };
        let mut stream = Stream {
            requests,
            responses,
            watchers: watchers.into_iter().map(unused).collect(),
            created: 0,
            progress: 0,
        };
        // A server may stop reading requests while its responses are unread.
        let send = async {
            for create in others {
                sender.send(create).await.map_err(|_| ended())?;
            }
            Ok(())
        };
        let receive = async {
            sleep(unread).await;
            while stream.created < stream.watchers.len() {
                stream.receive().await?;
            }
            Ok(())
        };
        within_limit(async { tokio::try_join!(send, receive).map(drop) }).await?;
        Ok(stream)
    }

    /// Reads until the server reports that it has sent all events up to a revision, which must have one for the last watcher.
    pub(super) async fn catch_up(&mut self, revision: i64) -> Outcome {
        within_limit(async {
            // That event must come by itself, because any request may wake up a stream that has stalled.
            let last = self.watchers.len() - 1;
            while self.watchers[last].revision < revision && !self.watchers[last].has_stalled {
                match timeout(SILENCE_MAX, self.receive()).await {
                    Ok(received) => received?,
                    Err(_) => self.watchers[last].has_stalled = true,
                }
            }
            while self.progress < revision {
                let Ok(received) = timeout(PROGRESS_INTERVAL, self.receive()).await else {
                    let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
                    self.requests
                        .send(request(progress))
                        .await
                        .map_err(|_| ended())?;
                    continue;
                };
                received?;
            }
            Ok(())
        })
        .await
    }

    /// Returns a name for each watcher, and a summary of its events.
    pub(super) fn summaries(&self) -> impl Iterator<Item = (String, String)> {
        self.watchers.iter().map(|watcher| {
            let events = watcher.events;
            let hash = watcher.hasher.finish();
            let stall = if watcher.has_stalled {
                " after a stall"
            } else {
                ""
            };
            let summary = format!("{events} events with the hash {hash:x}{stall}");
            (format!("{:?}", watcher.request), summary)
        })
    }

    async fn receive(&mut self) -> Outcome {
        let response = self.responses.message().await?.ok_or_else(ended)?;
        if response.canceled {
            return Err(Failure::new(format!("a watcher is canceled: {response:?}")));
        }
        if response.watch_id == ALL_WATCHERS {
            self.progress = response.header.unwrap_or_default().revision;
            return Ok(());
        }
        self.created += usize::from(response.created);
        let place = usize::try_from(response.watch_id - 1).ok();
        let watcher = place.and_then(|place| self.watchers.get_mut(place));
        let watcher = watcher.ok_or_else(|| Failure::new("a response has an unknown watch id"))?;
        for event in &response.events {
            watcher.events += 1;
            watcher.revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            watcher.hasher.write(&event.encode_to_vec());
        }
        Ok(())
    }
}

fn request(union: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(union),
    }
}

fn ended() -> Failure {
    Failure::new("a watch stream has ended")
}

async fn within_limit(work: impl Future<Output = Outcome>) -> Outcome {
    let outcome = timeout(TIMEOUT, work).await;
    outcome.map_err(|_| Failure::new(format!("a watcher still waits after {TIMEOUT:?}")))?
}
