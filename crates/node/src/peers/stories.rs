//! Members tell each other their stories, and each stores its own history. `core/src/member/introductions.rs` has the rules.
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{History, Introduction, Member, MemberStatus, Story};
use quorate_disk::Disk;
use quorate_metrics::TextEncoder;
use quorate_transport::{RejectReason, Transport};
use quorate_wal::Identity;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};

use super::Monitor;
use crate::config::Config;
use crate::data_dir::{store_history, store_loss};
use crate::queue::Event;
use crate::start::{Flags, plain_disk};

/// Topic of the request for a [`Story`]. Its body is the story of the sender, or is empty.
pub(crate) const STORY_TOPIC: &str = "story";
const STORY_BYTES_MAX: usize = 256 << 10;
/// Largest number of requests that wait for the raft loop.
const REQUESTS_MAX: usize = 64;
/// Time for which a member of another cluster is reported after its last contact.
const REPORTED_FOR: Duration = Duration::from_secs(10);

/// The parts of a [`Monitor`] that concern stories. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Stories {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    token: u32,
    permits: Arc<Semaphore>,
    unstored: watch::Sender<History>,
    /// True once the last history is stored. The lock lets one thread write at a time.
    has_ended: Arc<Mutex<bool>>,
}

/// Request of another member, on its way to the raft loop.
pub(crate) struct StoryRequest {
    story: Option<Story>,
    response: oneshot::Sender<Bytes>,
    _permit: OwnedSemaphorePermit,
}

pub(crate) fn encode_story(story: &Story) -> Bytes {
    serde_json::to_vec(story).unwrap_or_default().into()
}

pub(crate) fn decode_story(body: &[u8]) -> Option<Story> {
    (body.len() <= STORY_BYTES_MAX).then(|| serde_json::from_slice(body).ok())?
}

impl Stories {
    pub(super) fn new(config: &Config, history: History) -> Self {
        Self {
            disk: plain_disk(config),
            data_dir: config.data_dir.clone(),
            token: Flags::token_checksum(&config.initial_cluster_token),
            permits: Arc::new(Semaphore::new(REQUESTS_MAX)),
            unstored: watch::Sender::new(history),
            has_ended: Arc::default(),
        }
    }

    /// Stores a history, unless the last one of this run is stored already.
    fn store(&self, owner: Identity, history: &History, is_last: bool) {
        let mut has_ended = (self.has_ended.lock()).unwrap_or_else(PoisonError::into_inner);
        if *has_ended {
            return;
        }
        *has_ended = is_last;
        if let Err(error) = store_history(&*self.disk, &self.data_dir, owner, history) {
            tracing::warn!(%error, "cannot note the history of this member");
        }
    }

    fn encode(&self, member: &Member) -> Bytes {
        encode_story(&Story {
            token: Some(self.token),
            ..member.story()
        })
    }
}

impl Monitor {
    pub(super) async fn handle_story_request(&self, body: &[u8]) -> Result<Bytes, RejectReason> {
        let permit = self.stories.permits.clone().try_acquire_owned();
        let (response, responded) = oneshot::channel();
        self.queue.push(Event::StoryRequest(Box::new(StoryRequest {
            story: decode_story(body),
            response,
            _permit: permit.map_err(|_| RejectReason::NotCaughtUp)?,
        })));
        let responded = tokio::time::timeout(self.timeout, responded).await;
        responded
            .ok()
            .and_then(Result::ok)
            .ok_or(RejectReason::NotCaughtUp)
    }

    /// Passes a request to the member, and responds.
    pub(crate) fn tell_story(&self, member: &mut Member, request: StoryRequest) {
        if let Some(story) = &request.story {
            member.handle_story(story);
        }
        // The other member may have stopped waiting.
        let _ = request.response.send(self.stories.encode(member));
    }

    /// Sends the requests that the member wants, and has its history stored.
    pub(crate) fn ask_for_stories(&self, member: &mut Member) {
        for id in member.take_introductions() {
            let (this, body) = (self.clone(), self.stories.encode(member));
            self.spawn(async move {
                let response =
                    this.transport
                        .exchange_with_any(id, STORY_TOPIC, body, this.timeout);
                let introduction = match response.await {
                    Ok(body) => {
                        decode_story(&body).map_or(Introduction::Untold, Introduction::Told)
                    }
                    Err(error) if error.is_unknown_topic() => Introduction::Untold,
                    Err(_) => Introduction::Failed,
                };
                this.queue
                    .push(Event::Introduced(id, Box::new(introduction)));
            });
        }
        if let Some(history) = member.take_unstored_history() {
            self.stories.unstored.send_replace(history);
        }
    }

    /// Returns the member's history, as of its newest branch.
    pub(crate) fn history(&self) -> History {
        self.stories.unstored.borrow().clone()
    }

    /// Starts the task that stores the newest history whenever there is one.
    pub(super) fn store_histories(&self) {
        let (stories, owner) = (self.stories.clone(), self.identity());
        let mut unstored = stories.unstored.subscribe();
        self.spawn(async move {
            while unstored.changed().await.is_ok() {
                let (stories, history) = (stories.clone(), unstored.borrow_and_update().clone());
                let store = move || stories.store(owner, &history, false);
                drop(tokio::task::spawn_blocking(store).await);
            }
        });
    }

    /// Stores the history of a member that ends. Its log may not show that the last entries are committed.
    pub(crate) fn store_last_history(&self, member: &Member) {
        (self.stories).store(self.identity(), &member.story().history, true);
    }

    /// Stores that this member has lost data.
    pub(crate) fn store_loss(&self, evidence: &str) {
        let Stories { disk, data_dir, .. } = &self.stories;
        if let Err(error) = store_loss(&**disk, data_dir, self.identity(), evidence) {
            tracing::error!(%error, "cannot note that this member has lost data; do not start it again as it is");
        }
    }

    fn identity(&self) -> Identity {
        Identity {
            cluster_id: self.view.cluster_id().0,
            member_id: self.view.member_id().0,
        }
    }
}

pub(crate) fn render_foreign_peers(
    view: &MemberStatus,
    transport: &Transport,
    text: &mut TextEncoder,
) {
    let is_recent = transport
        .met_other_cluster()
        .is_some_and(|at| at.elapsed() < REPORTED_FOR);
    text.own_metric("quorate_foreign_peers");
    text.labelled_sample(&["cluster"], u64::from(is_recent));
    let ignored = view.ignored_peers();
    text.labelled_sample(
        &["history"],
        ignored.iter().filter(|peer| peer.is_running).count() as u64,
    );
    if !ignored.is_empty() {
        text.own_metric("quorate_ignored_peer_up");
    }
    for peer in ignored {
        text.labelled_sample(
            &[&peer.id.to_string(), &peer.url],
            u64::from(peer.is_running),
        );
    }
}
