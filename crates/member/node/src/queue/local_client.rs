//! Requests to the raft loop from the server itself, mostly for peers.
//!
//! The member decides the result and the timeout of each request, and returns the result with a token. This client only
//! maps tokens to waiting tasks. The API server has its own map (`rpc/src/raft_client.rs`), which cannot serve these
//! callers: it belongs to one connection thread and needs no lock, while these few requests come from any thread, also
//! before the API server runs.
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::{Error, ReplySink, RequestQueue, Submission, SubmitResult, Token};
use tokio::sync::oneshot;

use crate::queue::Queue;

/// Largest number of pending requests. More are rejected.
const MAX_PENDING_REQUESTS: usize = 16_384;
/// High bits of the tokens of these requests. Tokens of the API server begin with the number of a thread, which is
/// smaller.
const LOCAL_TOKEN_MARK: u64 = 0xff << 56;

#[derive(Default)]
struct PendingRequests {
    last_token: u64,
    reply_senders: BTreeMap<u64, oneshot::Sender<SubmitResult>>,
}

/// Sends the server's own requests to the raft loop, and receives the replies.
#[derive(Clone)]
pub(crate) struct LocalClient {
    queue: Queue,
    pending: Arc<Mutex<PendingRequests>>,
    /// True if a request may run the raft loop on the calling thread.
    runs_inline: bool,
}

impl LocalClient {
    pub(crate) fn new(queue: Queue) -> Self {
        Self {
            queue,
            pending: Arc::default(),
            runs_inline: false,
        }
    }

    /// Returns a client whose requests may run the raft loop on the calling thread, which needs the stack for that.
    pub(crate) fn running_inline(&self) -> Self {
        Self {
            runs_inline: true,
            ..self.clone()
        }
    }

    fn submit(&self, submissions: &mut Vec<Submission>) {
        match self.runs_inline {
            true => self.queue.submit(submissions),
            false => self.queue.submit_to_raft_thread(submissions),
        }
    }

    /// Submits a request to the raft loop and waits for its result, which is `TooManyRequests` if too many are pending.
    /// Dropping the future cancels the request.
    pub(crate) async fn request(
        &self,
        submission: impl FnOnce(Token) -> Submission,
    ) -> SubmitResult {
        let mut results = self.request_all([submission]).await;
        results.pop().expect("each request has a result")
    }

    /// Submits several requests together and in order, and returns their results in the same order. Once there
    /// is no room to submit one, it and all that follow fail with `TooManyRequests`.
    pub(crate) async fn request_all(
        &self,
        requests: impl IntoIterator<Item = impl FnOnce(Token) -> Submission>,
    ) -> Vec<SubmitResult> {
        let mut submissions = Vec::new();
        let mut waiting = Vec::new();
        let mut count = 0;
        let mut is_full = false;
        for submission in requests {
            count += 1;
            // After a rejection no later request may be accepted, or they would be out of order.
            if is_full {
                continue;
            }
            let Some((token, receiver)) = self.register() else {
                is_full = true;
                continue;
            };
            submissions.push(submission(token));
            let cancel_on_drop = CancelOnDrop {
                client: self,
                token,
            };
            waiting.push((cancel_on_drop, receiver));
        }
        // This leaves the submissions for which the queue has no room.
        self.submit(&mut submissions);
        let accepted = waiting.len() - submissions.len();
        waiting.truncate(accepted);
        let mut results = Vec::with_capacity(count);
        for (_cancel_on_drop, receiver) in waiting {
            let result = receiver.await;
            results.push(result.unwrap_or(SubmitResult::Failed(Error::Stopped)));
        }
        results.resize_with(count, || SubmitResult::Failed(Error::TooManyRequests));
        results
    }

    /// Returns the token of a new request with the receiver of its result, unless too many are pending.
    fn register(&self) -> Option<(Token, oneshot::Receiver<SubmitResult>)> {
        let mut pending = self.pending.lock();
        if pending.reply_senders.len() >= MAX_PENDING_REQUESTS {
            return None;
        }
        pending.last_token = (pending.last_token + 1) & !LOCAL_TOKEN_MARK;
        let token = LOCAL_TOKEN_MARK | pending.last_token;
        let (sender, receiver) = oneshot::channel();
        pending.reply_senders.insert(token, sender);
        Some((Token(token), receiver))
    }

    /// Passes a result to the task that waits for this token, if it still does.
    fn complete(&self, token: Token, result: SubmitResult) {
        // A token that is not in the map belongs to a cancelled request.
        if let Some(reply_sender) = self.pending.lock().reply_senders.remove(&token.0) {
            let _ = reply_sender.send(result);
        }
    }
}

/// Cancels a request when it is dropped: removes it from the pending ones, and from the raft loop.
struct CancelOnDrop<'a> {
    client: &'a LocalClient,
    token: Token,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        let token = self.token;
        let was_pending = self
            .client
            .pending
            .lock()
            .reply_senders
            .remove(&token.0)
            .is_some();
        if was_pending {
            self.client.submit(&mut vec![Submission::Cancel { token }]);
        }
    }
}

/// Routes each reply to the API server or to the server's own requests.
pub(crate) struct ReplyRouter<O> {
    pub(crate) api_sink: O,
    pub(crate) local_client: LocalClient,
}

impl<O: ReplySink> ReplySink for ReplyRouter<O> {
    fn deliver(&mut self, mut replies: Vec<(Token, SubmitResult)>) {
        let is_local = |token: &Token| token.0 & LOCAL_TOKEN_MARK == LOCAL_TOKEN_MARK;
        if replies.iter().any(|(token, _)| is_local(token)) {
            let (local_replies, api_replies): (Vec<_>, Vec<_>) =
                replies.into_iter().partition(|(token, _)| is_local(token));
            replies = api_replies;
            for (token, outcome) in local_replies {
                self.local_client.complete(token, outcome);
            }
        }
        if !replies.is_empty() {
            self.api_sink.deliver(replies);
        }
    }

    fn published(&mut self) {
        self.api_sink.published();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::queue::InboxBatch;

    #[derive(Default)]
    struct RecordingSink(Vec<Token>);

    impl ReplySink for RecordingSink {
        fn deliver(&mut self, replies: Vec<(Token, SubmitResult)>) {
            self.0.extend(replies.iter().map(|(token, _)| *token));
        }

        fn published(&mut self) {}
    }

    #[tokio::test]
    async fn replies_reach_their_callers_and_dropped_requests_are_cancelled() {
        let queue = Queue::default();
        let mut router = ReplyRouter {
            api_sink: RecordingSink::default(),
            local_client: LocalClient::new(queue.clone()),
        };
        let client = router.local_client.clone();
        let request_task = tokio::spawn(async move {
            client
                .request(|token| Submission::ReadIndex { token })
                .await
        });
        let mut taken = InboxBatch::default();
        while taken.submissions.is_empty() {
            tokio::task::yield_now().await;
            queue.wait_and_take(Instant::now(), None, false, &mut taken);
        }
        let Submission::ReadIndex { token } = taken.submissions[0] else {
            panic!("no read");
        };
        router.deliver(vec![
            (Token(7), SubmitResult::ReadReady),
            (token, SubmitResult::ReadReady),
        ]);
        assert!(matches!(
            request_task.await.unwrap(),
            SubmitResult::ReadReady
        ));
        assert_eq!(router.api_sink.0, [Token(7)]);
        let dropped_request = router
            .local_client
            .request(|token| Submission::ReadIndex { token });
        assert!(
            tokio::time::timeout(std::time::Duration::from_millis(1), dropped_request)
                .await
                .is_err()
        );
        let mut taken = InboxBatch::default();
        queue.wait_and_take(Instant::now(), None, false, &mut taken);
        assert!(matches!(
            taken.submissions[..],
            [_, Submission::Cancel { .. }]
        ));
    }
}
