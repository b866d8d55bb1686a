//! Command `snapshot save`: saves a backup of one server's database to a file.
//!
//! Source: etcd v3.7.1 `client/v3/snapshot/v3_snapshot.go` `SaveWithVersion`.
//!
//! Differs from etcd: the hash after the image is verified. `-` means standard output. A target that is not a regular
//! file is written to instead of being replaced. Of several endpoints one is chosen, and `--dial-timeout` limits the wait for it.

use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use quorate_client::{CallError, Deadline, with_deadline};
use quorate_core::humanized;
use quorate_proto::etcdserverpb::{
    MemberListRequest, MemberListResponse, SnapshotRequest, SnapshotResponse,
};
use quorate_snap::{IMAGE_HASH_BYTES, ImageHash};
use tokio::time::Instant;

use super::target::Target;
use crate::cli::block_on;
use crate::cli::command::Command;
use crate::cli::global_flags::COMMAND_TIMEOUT;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome, exit_status};
use crate::go::duration;
use crate::log;
use crate::progress::Progress;
use crate::shared::interrupt::Interrupt;
use crate::shared::retry;
use crate::terminal::{print, print_error};

pub(crate) const COMMAND: Command = Command::new(
    "save <filename>",
    "Saves a member's snapshot to a file",
    |call| block_on(save(call)),
);

/// Size of a disk sector. The image is a multiple of it, and the hash follows.
const SECTOR_BYTES: u64 = 512;
/// Maximum number of times that the backup is requested.
const REQUESTS_MAX: usize = 5;

/// Runs `snapshot save`: downloads a snapshot to the given file or stream, and prints a confirmation.
async fn save(invocation: Invocation) -> Outcome {
    if invocation.args.len() != 1 {
        return Err(Failure::bad_args(
            "snapshot save expects one argument <filename>",
        ));
    }
    let ctx = invocation.connect().await?;
    let path = PathBuf::from(std::ffi::OsString::from_vec(ctx.args[0].clone()));
    let failed = |text: String| Failure::new(exit_status::INTERRUPTED, text);
    let target = Target::open(&path).map_err(failed)?;
    let used_streams = target.used_std_streams();
    let version = fetch(&ctx, target, &path).await.map_err(failed)?;
    let mut text = format!("Snapshot saved at {}", path.display());
    if !version.is_empty() {
        text += &format!("\nServer version {version}");
    }
    // If the snapshot itself goes to a standard stream, the message must use another one, or is left out.
    if !used_streams.stdout {
        print(format!("{text}\n").as_bytes());
    } else if !used_streams.stderr {
        print_error(&text);
    }
    Ok(())
}

/// Downloads the backup to its target and verifies its hash; on failure or a signal, removes the temporary file. Returns the
/// version that the server reports.
async fn fetch(ctx: &Connected, target: Target, path: &Path) -> Result<String, String> {
    // If the snapshot goes to standard error, log lines would corrupt it.
    let is_silent = target.used_std_streams().stderr;
    let log_info = |message: &str, fields: &[(&str, &str)]| {
        if !is_silent {
            log::write("info", message, fields);
        }
    };
    if let Some(part) = target.temp_path() {
        let part = part.display().to_string();
        log_info("created temporary db file", &[("path", &part)]);
    }
    let begun = Instant::now();
    // There is only a deadline if the user sets one, since the duration depends on the size of the database.
    let deadline = if ctx.flags.is_given(&COMMAND_TIMEOUT) {
        ctx.deadline()
    } else {
        None
    };
    let mut download = Download::new(target);
    let has_temp_file = download.target.temp_path().is_some();
    // Signals are only handled if there is a temporary file to remove.
    let interrupted = async {
        if has_temp_file && let Ok(mut interrupt) = Interrupt::unless_ignored() {
            interrupt.wait().await;
        } else {
            std::future::pending().await
        }
    };
    let fetching = |endpoint: &str| log_info("fetching snapshot", &[("endpoint", endpoint)]);
    let received = tokio::select! {
        biased;
        () = interrupted => Err("context canceled".to_owned()),
        received = download.receive_from_any(ctx, deadline, fetching) => received,
    };
    download.progress.end();
    let saved = received.and_then(|endpoint| {
        download.check()?;
        download.target.finish().map(|()| endpoint)
    });
    let endpoint = saved.inspect_err(|_| download.target.abandon())?;
    log_info(
        "fetched snapshot",
        &[
            ("endpoint", endpoint),
            ("size", &humanized(download.size)),
            ("took", &duration::format(begun.elapsed())),
            ("etcd-version", &download.version),
        ],
    );
    log_info("saved", &[("path", &path.display().to_string())]);
    Ok(download.version)
}

/// Connects, and returns the endpoint to download from. Of several, picks the first that serves a linearizable read,
/// since a member without a quorum may have stale data. If none does, warns and takes any that is reachable.
async fn choose_endpoint(ctx: &Connected, deadline: Deadline) -> Result<&str, String> {
    let endpoint_count = ctx.settings.endpoints.len();
    if endpoint_count > 1 {
        // A linearizable read shows that the member reaches a quorum. Dropping the channel selects the next endpoint.
        for _ in 0..endpoint_count {
            connect(ctx, deadline).await?;
            let request = MemberListRequest { linearizable: true };
            let read = ctx.write("Cluster/MemberList", request, ctx.deadline());
            if let Ok(MemberListResponse { .. }) = read.await {
                return connect(ctx, deadline).await;
            }
            ctx.client.drop_channel();
        }
        log::write(
            "warn",
            "no endpoint has a quorum; the snapshot may lack the latest writes",
            &[],
        );
    }
    connect(ctx, deadline).await
}

/// Connects within `--dial-timeout` and before `deadline`, and returns the endpoint.
async fn connect(ctx: &Connected, deadline: Deadline) -> Result<&str, String> {
    let timeout = Some(ctx.settings.dial_timeout).filter(|timeout| !timeout.is_zero());
    let dial_deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let earlier_deadline = dial_deadline.into_iter().chain(deadline).min();
    let endpoint = ctx.client.endpoint(earlier_deadline).await;
    endpoint.map_err(|error| match error {
        CallError::NotConnected(cause) => format!("context deadline exceeded: {cause}"),
        error => format!("{error}: no endpoint is reachable"),
    })
}

const HASH_BYTES: u64 = IMAGE_HASH_BYTES as u64;

/// Backup that is being downloaded.
struct Download {
    target: Target,
    size: u64,
    version: String,
    hash: ImageHash,
    /// Last received bytes. They may be the hash, so they are only hashed when more bytes follow.
    tail: Vec<u8>,
    progress: Progress,
}

impl Download {
    fn new(target: Target) -> Download {
        Download {
            target,
            size: 0,
            version: String::new(),
            hash: ImageHash::default(),
            tail: Vec::new(),
            progress: Progress::default(),
        }
    }

    /// Receives the backup, and returns the endpoint that sent it. Until the first byte, it asks again after a stale token or a
    /// broken connection. Calls `announce` with the endpoint of each request.
    async fn receive_from_any<'a>(
        &mut self,
        ctx: &'a Connected,
        deadline: Deadline,
        announce: impl Fn(&str),
    ) -> Result<&'a str, String> {
        let mut requests = 0;
        loop {
            let endpoint = choose_endpoint(ctx, deadline).await?;
            announce(endpoint);
            requests += 1;
            let error = match self.receive(ctx, deadline).await {
                Ok(written) => return written.map(|()| endpoint),
                Err(error) if self.size > 0 => {
                    return Err(format!("could not write snapshot: {error}"));
                }
                Err(error) if requests == REQUESTS_MAX => return Err(error.to_string()),
                Err(error) => error,
            };
            let recovered = async { Ok(retry::recover(&ctx.client, error).await) };
            let recovered = with_deadline(ctx.deadline(), recovered).await.flatten();
            recovered.map_err(|error| error.to_string())?;
        }
    }

    /// Requests the backup from the server, and writes it to the target while hashing it. The outer error is a failed
    /// call, and the inner one a failed write to the target.
    async fn receive(
        &mut self,
        ctx: &Connected,
        deadline: Deadline,
    ) -> Result<Result<(), String>, CallError> {
        let stream = ctx
            .client
            .server_stream("Maintenance/Snapshot", SnapshotRequest {}, deadline);
        let mut stream = stream.await?;
        loop {
            let message: Option<SnapshotResponse> =
                with_deadline(deadline, stream.message()).await?;
            let Some(message) = message else {
                return Ok(Ok(()));
            };
            if let Err(error) = self.target.write(message.blob.clone()).await {
                return Ok(Err(format!("could not write snapshot: {error}")));
            }
            self.size += u64::try_from(message.blob.len()).unwrap_or(u64::MAX);
            self.tail.extend_from_slice(&message.blob);
            // The stream ends with the hash itself, so the last bytes are held back in `tail` and not hashed.
            let hashed_len = self.tail.len().saturating_sub(IMAGE_HASH_BYTES);
            self.hash.update(&self.tail[..hashed_len]);
            self.tail.drain(..hashed_len);
            if self.version.is_empty() {
                self.version = message.version;
            }
            self.draw_progress(message.remaining_bytes);
        }
    }

    /// Fails unless the received bytes end with the SHA-256 hash of the image before it.
    fn check(&self) -> Result<(), String> {
        let size = self.size;
        // The image consists of whole sectors, so a complete download is longer than a multiple of them by exactly the
        // hash.
        if size % SECTOR_BYTES != HASH_BYTES {
            return Err(format!("sha256 checksum not found [bytes: {size}]"));
        }
        if self.tail != self.hash.clone().finish() {
            return Err("sha256 checksum does not match the snapshot".to_owned());
        }
        Ok(())
    }

    /// Shows the received and the total size.
    fn draw_progress(&mut self, remaining: u64) {
        let [done, total] = [self.size, self.size + remaining];
        self.progress
            .show(|| format!("{} of {}", humanized(done), humanized(total)));
    }
}
