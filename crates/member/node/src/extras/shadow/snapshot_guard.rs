//! Watches the member that sends a snapshot. While it is open, etcd reuses no pages, and a defragmentation blocks all requests.
use std::convert::Infallible;
use std::time::Duration;

use quorate_core::humanized;
use quorate_shadow::{check_version, snapshot_size_limit};

use super::source::Source;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time without a response after which the member counts as blocked. It is below the time limit of etcd's clients.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);

pub(super) struct SnapshotGuard {
    member: Source,
    /// Size in use at which the snapshot is abandoned.
    limit_bytes: i64,
}

impl SnapshotGuard {
    /// Checks the version of the source's member, and derives the size limit from its database size and quota. Call it
    /// before the snapshot is opened.
    pub(super) async fn new(member: Source) -> Result<Self, String> {
        let status = member.status().await?;
        check_version(&status)?;
        let quota_bytes = match status.db_size_quota {
            0 => member.quota_of_metrics().await,
            bytes => Some(bytes),
        };
        Ok(Self {
            member,
            limit_bytes: snapshot_size_limit(status.db_size_in_use, quota_bytes),
        })
    }

    /// Polls the source's member until it stops responding, its database outgrows the limit, or the caller's own
    /// `check` fails. Returns the reason as the error.
    pub(super) async fn run(
        &self,
        check: impl Fn() -> Result<(), String>,
    ) -> Result<Infallible, String> {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            check()?;
            let calls =
                async { tokio::try_join!(self.member.status(), self.member.read_locally()) };
            let responses = tokio::time::timeout(BLOCKED_AFTER, calls).await;
            let (status, ()) = responses.map_err(
                |_| "the source has stopped responding, possibly because it is being defragmented",
            )??;
            if status.db_size_in_use > self.limit_bytes {
                let size = humanized(status.db_size_in_use.unsigned_abs());
                return Err(format!(
                    "the source has grown to {size} during the download and could reach its quota; raise that quota"
                ));
            }
        }
    }
}
