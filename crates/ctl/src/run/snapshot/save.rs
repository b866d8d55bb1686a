//! Command `snapshot save`: saves a backup of one server's database to a file.
//!
//! Source: etcd v3.7.1 `client/v3/snapshot/v3_snapshot.go` `SaveWithVersion`.
//!
//! Differs from etcd: the hash after the image is verified. `-` means standard output. A target that is not a regular
//! file is written to instead of being replaced.

use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_client::{Deadline, with_deadline};
use quorate_core::humanized;
use quorate_proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use quorate_snap::{IMAGE_HASH_BYTES, ImageHash};
use tokio::time::Instant;

use super::target::{StdStreams, Target};
use crate::failure::{Failure, Outcome, exit_status};
use crate::go::duration;
use crate::log;
use crate::run::Invocation;
use crate::run::invocation::Connected;
use crate::terminal::{print, print_error, show_progress};

/// Size of a disk sector. The image is a multiple of it, and the hash follows.
const SECTOR_BYTES: u64 = 512;
/// Interval at which the progress line is updated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

pub(in crate::run) async fn save(invocation: Invocation) -> Outcome {
    if invocation.args.len() != 1 {
        return Err(Failure::bad_args(
            "snapshot save expects one argument <filename>",
        ));
    }
    let s = invocation.connect().await?;
    let path = PathBuf::from(std::ffi::OsString::from_vec(s.args[0].clone()));
    let failed = |text: String| Failure::new(exit_status::INTERRUPTED, text);
    let [endpoint] = s.settings.endpoints.as_slice() else {
        return Err(failed(format!(
            "snapshot must be requested to one selected node, not multiple [{}]",
            s.settings.endpoints.join(" ")
        )));
    };
    let target = Target::open(&path).map_err(failed)?;
    let used_streams = target.used_std_streams();
    let version = fetch(&s, endpoint, target, &path).await.map_err(failed)?;
    let mut text = format!("Snapshot saved at {}", path.display());
    if !version.is_empty() {
        text += &format!("\nServer version {version}");
    }
    match used_streams {
        StdStreams { stdout: false, .. } => print(format!("{text}\n").as_bytes()),
        StdStreams { stderr: false, .. } => print_error(&text),
        _ => {}
    }
    Ok(())
}

/// Downloads the backup to its target and verifies its hash; on failure, removes the temporary file. Returns the
/// version that the server reports.
async fn fetch(
    s: &Connected,
    endpoint: &str,
    target: Target,
    path: &Path,
) -> Result<String, String> {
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
    let deadline = if s.flags.is_given("command-timeout") {
        s.deadline()
    } else {
        None
    };
    log_info("fetching snapshot", &[("endpoint", endpoint)]);
    let mut download = Download::new(target);
    let received = download.receive(s, deadline).await;
    download.end_progress();
    let checked = received.and_then(|()| download.check());
    let saved = checked.and_then(|()| download.target.finish());
    saved.inspect_err(|_| download.target.abandon())?;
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

const HASH_BYTES: u64 = IMAGE_HASH_BYTES as u64;

/// Backup that is being downloaded.
struct Download {
    target: Target,
    size: u64,
    version: String,
    hash: ImageHash,
    /// Last received bytes. They may be the hash, so they are only hashed when more bytes follow.
    tail: Vec<u8>,
    progress_drawn_at: Option<Instant>,
}

impl Download {
    fn new(target: Target) -> Download {
        Download {
            target,
            size: 0,
            version: String::new(),
            hash: ImageHash::default(),
            tail: Vec::new(),
            progress_drawn_at: None,
        }
    }

    /// Requests the backup from the server, and writes it to the target while hashing it.
    async fn receive(&mut self, s: &Connected, deadline: Deadline) -> Result<(), String> {
        let stream = s
            .client
            .server_stream("Maintenance/Snapshot", SnapshotRequest {}, deadline)
            .await;
        let mut stream = stream.map_err(|e| e.to_string())?;
        loop {
            let message = with_deadline(deadline, stream.message()).await;
            let message: Option<SnapshotResponse> = message.map_err(|e| match self.size {
                0 => e.to_string(),
                _ => format!("could not write snapshot: {e}"),
            })?;
            let Some(message) = message else {
                return Ok(());
            };
            let written = self.target.write(message.blob.clone()).await;
            written.map_err(|e| format!("could not write snapshot: {e}"))?;
            self.size += u64::try_from(message.blob.len()).unwrap_or(u64::MAX);
            self.tail.extend_from_slice(&message.blob);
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
        if size % SECTOR_BYTES != HASH_BYTES {
            return Err(format!("sha256 checksum not found [bytes: {size}]"));
        }
        if self.tail != self.hash.clone().finish() {
            return Err("sha256 checksum does not match the snapshot".to_owned());
        }
        Ok(())
    }

    fn draw_progress(&mut self, remaining: u64) {
        let now = Instant::now();
        let due = self
            .progress_drawn_at
            .is_none_or(|drawn| now - drawn >= PROGRESS_INTERVAL);
        if !due {
            return;
        }
        self.progress_drawn_at = Some(now);
        let (done, all) = (humanized(self.size), humanized(self.size + remaining));
        show_progress(&format!("{done} of {all}"));
    }

    fn end_progress(&mut self) {
        if self.progress_drawn_at.take().is_some() {
            show_progress("");
        }
    }
}
