//! The key-value hashes of members. Each is a pass over a database, so no fixed time limits it.
use std::time::Duration;

use quorate_proto::MemberId;
use quorate_transport::{Error, HashKv, RejectReason};
use tokio::time::{Instant, sleep};

use super::ClusterClient;

/// Time limit of a request whose caller has another reason to end it.
pub(crate) const UNLIMITED: Duration = Duration::from_secs(365 * 86_400);
/// A peer whose disk hangs stays connected. It is given up after this time, and that of the [`slowest_pass`].
const HUNG_AFTER: Duration = Duration::from_secs(3600);
const SLOWEST_BYTES_PER_SECOND: u64 = 1 << 20;
/// Time between two looks whether a peer is still connected, or has reached a revision.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the time that the slowest working disk needs to read a database of this size.
pub(crate) fn slowest_pass(size_bytes: u64) -> Duration {
    Duration::from_secs(size_bytes / SLOWEST_BYTES_PER_SECOND).min(UNLIMITED)
}

impl ClusterClient {
    /// Computes this member's hash on the blocking pool. The revision 0 is the newest one. Returns `None` if that fails.
    pub(crate) async fn own_hash(&self, revision: i64) -> Option<quorate_mvcc::HashKv> {
        let reader = self.live.reader();
        let hash = self.pool.run(move || reader.hash_kv(revision));
        hash.await.ok()?.ok()
    }

    /// Requests the hash of a peer. One that lacks the revision has the time of a request to reach it.
    pub(crate) async fn hash_of(&self, id: MemberId, revision: i64) -> Result<HashKv, Error> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let urls = self.addresses.urls_of(id);
            let request = self.transport.hash_kv_of(urls, revision, UNLIMITED);
            match self.while_connected(id, request).await {
                Err(Error::Refused(RejectReason::FutureRevision)) if Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    /// Waits for a `request` to a peer: for the time of any request, and then for as long as the peer stays connected, unless it hangs.
    pub(crate) async fn while_connected<T>(
        &self,
        id: MemberId,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let disconnection = async {
            sleep(self.timeout).await;
            let since = self.transport.active_since(id);
            while since.is_some() && self.transport.active_since(id) == since {
                sleep(POLL_INTERVAL).await;
            }
        };
        let size_bytes = self.live.backend().sizes().in_use_bytes;
        tokio::select! {
            result = request => result,
            () = sleep(HUNG_AFTER + slowest_pass(size_bytes)) => Err(Error::TimedOut("the peer does not finish its pass over the database")),
            () = disconnection => Err(Error::TimedOut("the peer is not connected")),
        }
    }
}
