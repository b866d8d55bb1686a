//! `--shadow-of`: the member follows another cluster. `quorate_shadow` decides, and this module gives it a thread, a client and the log.
//!
//! A member is a shadow, or none, from its start to its stop. So a new copy and a promotion each stop it in order, and start it again.
//!
//! | file | job |
//! |---|---|
//! | `driver.rs` | passes events to the follower, and performs its actions |
//! | `source.rs` | calls and watches the source |
//! | `accounts.rs` | lists its users and roles |
//! | `download.rs` | fetches a snapshot |
//! | `snapshot_guard.rs` | abandons one that endangers the source |
//! | `copy.rs` | writes and reads this member |
//! | `files.rs` | changes the directory between two runs |
//! | `report.rs` | makes the status and the metrics |
//!
//! A shadow's Raft log contains ordinary entries, so backups and all tools work on it. Following the source has these parts:
//!
//! - Fetch the first snapshot, and install it (`node/src/extras/shadow/download.rs`, `files.rs`; on the starter's thread).
//! - On each connection, verify that the source and the copy share a lineage (`shadow/src/proof.rs`; on `shadow`).
//! - Collect whole revisions from a watch, and turn each into one transaction (`shadow/src/queue.rs`, `transaction.rs`; on `shadow`).
//! - Propose the transactions, bypassing API limits (`node/src/extras/shadow/copy.rs`; on `shadow` and `engine`).
//! - Poll the source's revision, leases, users and compactions, and compare hashes (`shadow/src/follower/maintenance.rs`, `auth.rs`; on
//!   `shadow`).
//! - Choose and pace replays, snapshots and hashes (`shadow/src/cost.rs`, `scheduler.rs`; on `shadow`).
//! - Withhold the data while the source is better protected (`rpc/src/service/withheld.rs`; on `conn`).
//! - Reject writes, and make linearizable reads wait for a poll (`rpc/src/service/shadow.rs`; on `conn`).
mod accounts;
mod copy;
mod download;
mod driver;
pub(crate) mod files;
mod report;
mod snapshot_guard;
mod source;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_auth::AuthReader;
use quorate_insight::operator::{ShadowPromoteResponse, ShadowStatusResponse};
use quorate_shadow::Progress;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::config::{Config, Url};
use crate::extras::StartArgs;

pub(crate) use self::download::FirstCopy;
pub(crate) use self::driver::Running;

/// Longest time for which a linearizable read waits for the source and the copy.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const STOPPED: &str = "the member is shutting down";
const NEEDS_CERTIFICATES: &str = "this shadow serves no data, because it has used a client certificate at its source and requires none \
    itself; give it only https client URLs, --cert-file, --key-file, --trusted-ca-file and --client-cert-auth";
const NEEDS_USERS: &str = "this shadow serves no data, because its source requires a login and the users have not been copied; set \
    --shadow-user to a user with the root role, and --shadow-password-file";
const NEEDS_LOGIN: &str = "this shadow serves no data, because its source has denied it access and its users may be outdated; check \
    that --shadow-user has the root role, and that --shadow-password-file has its current password";

/// A request for the promotion: whether it is forced, and the place for its result.
type PromoteRequest = (bool, oneshot::Sender<Result<ShadowPromoteResponse, String>>);

/// Handle of a running shadow. Cheap to clone.
#[derive(Clone)]
pub struct Shadow(Arc<Shared>);

struct Shared {
    progress: watch::Sender<Progress>,
    /// Tells the thread `shadow` that a read waits.
    read: Notify,
    promotions: mpsc::Sender<PromoteRequest>,
    /// The status, without its present time.
    status: Mutex<ShadowStatusResponse>,
    compare_interval: Option<Duration>,
    /// Time at which the copy was installed.
    copied_unix_ms: u64,
    demands_certificates: bool,
    /// The users of the copy.
    auth: AuthReader,
}

impl Shadow {
    /// Waits until the copy has all writes that the source had when this was called.
    ///
    /// # Errors
    /// The reason why that is not proven.
    ///
    /// # Cancel safety
    /// It can be dropped at any time.
    pub async fn catch_up(&self) -> Result<(), &'static str> {
        let mut progress = self.0.progress.subscribe();
        // `sent` numbers the last poll of the source, and `reached` the last poll whose revision the copy has. Only a
        // poll that is sent after this call proves that the copy is current.
        let sent = progress.borrow().sent;
        self.0.read.notify_one();
        let is_decided =
            progress.wait_for(|progress| progress.reached > sent || progress.is_cut_off);
        match tokio::time::timeout(READ_TIMEOUT, is_decided).await {
            Ok(Ok(progress)) if progress.reached > sent => Ok(()),
            Ok(_) => Err(
                "this member is a shadow that is not following its source; use a serializable read if stale data is acceptable",
            ),
            Err(_) => Err(
                "this member is a shadow that is behind its source; use a serializable read if stale data is acceptable",
            ),
        }
    }

    /// Returns the reason why it must serve no data: it may be more open than its source.
    #[must_use]
    pub fn refusal(&self) -> Option<&'static str> {
        let denial = || self.progress().is_denied.then_some(NEEDS_LOGIN);
        self.missing_protection().or_else(denial)
    }

    /// Names a kind of protection that its source has and it lacks. A promotion would open its data for good.
    fn missing_protection(&self) -> Option<&'static str> {
        let progress = self.progress();
        if progress.source_needs_certificate && !self.0.demands_certificates {
            return Some(NEEDS_CERTIFICATES);
        }
        (!self.0.auth.is_enabled() && progress.source_needs_login).then_some(NEEDS_USERS)
    }

    /// Returns how current the copy is.
    #[must_use]
    pub fn progress(&self) -> Progress {
        *self.0.progress.borrow()
    }

    /// Decides the promotion. After a success the member stops, and starts again as an ordinary one.
    ///
    /// # Errors
    /// The reason for which it is refused.
    ///
    /// # Cancel safety
    /// Dropping it cancels a promotion that is not decided yet.
    pub async fn promote(&self, is_forced: bool) -> Result<ShadowPromoteResponse, String> {
        if let Some(reason) = self.missing_protection() {
            return Err(reason.to_owned());
        }
        let (sender, result) = oneshot::channel();
        // A request that is not taken is dropped with its sender.
        let _ = self.0.promotions.send((is_forced, sender)).await;
        result.await.map_err(|_| STOPPED)?
    }
}

/// Starts following the source. Returns `None` without `--shadow-of`, or if the member has been promoted, and so has no
/// active shadow record.
pub(crate) fn start(args: &StartArgs<'_>) -> std::io::Result<Option<Running>> {
    let config = args.config;
    let Some(options) = config.shadow.as_ref() else {
        return Ok(None);
    };
    let Some(record) = args.shadow.clone() else {
        tracing::warn!(
            "this member was promoted; remove --shadow-of, or it becomes a shadow again if it loses its disk"
        );
        return Ok(None);
    };
    if options.cert.is_some() && !demands_certificates(config) {
        tracing::warn!("{NEEDS_CERTIFICATES}");
    }
    args.handles.view.driver().set_shadow();
    Running::start(options, record, args).map(Some)
}

/// Returns true if no client URL serves a client without a certificate.
fn demands_certificates(config: &Config) -> bool {
    let mut urls = config
        .listen_client_urls
        .iter()
        .chain(&config.listen_client_http_urls);
    urls.all(Url::is_tls) && config.client_tls.options.demands_client_certificate()
}

/// Checks the files that the flags of a shadow name.
///
/// # Errors
/// The reason why one cannot be used.
pub(crate) fn check_settings(config: &Config) -> Result<(), String> {
    config
        .shadow
        .as_ref()
        .map_or(Ok(()), |options| source::settings(options).map(drop))
}
