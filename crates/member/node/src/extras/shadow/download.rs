//! Snapshots of the source. They are read as fast as they come, because etcd cannot reuse pages of its database meanwhile.
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_client::{CallError, with_deadline};
use quorate_disk::{Disk as _, OpenMode, PinnedDisk};
use quorate_net::unix_time_ms;
use quorate_proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use quorate_shadow::{Origin, Record};
use quorate_snap::{HashStatus, ImageReader};

use super::files;
use super::snapshot_guard::SnapshotGuard;
use super::source::{Source, describe};
use crate::config::ShadowOptions;

/// Longest time for the next bytes of a snapshot that has begun. Before that, the source may measure its whole database.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Largest part of a snapshot, in bytes.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// First and longest pause after a first copy has failed. It doubles with each attempt.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// Least pause after a failed download, in multiples of the time for which it has received bytes.
const PAUSE_FACTOR: u32 = 10;
/// Interval at which a start finds out whether it must stop.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A snapshot in a temporary file, which is removed when this is dropped.
pub(super) struct Download {
    disk: Arc<PinnedDisk>,
    pub(super) path: PathBuf,
    /// Time at which its first bytes arrived.
    begun: Option<Instant>,
}

/// The attempts of an empty member to get its first snapshot.
#[derive(Default)]
pub(crate) struct FirstCopy {
    attempts: u32,
    /// Time of the next attempt, and the failure of the last one.
    retry: Option<(Instant, String)>,
}

impl Download {
    pub(super) fn new(disk: Arc<PinnedDisk>, data_dir: &Path) -> Self {
        Self {
            disk,
            path: files::temporary_snapshot(data_dir),
            begun: None,
        }
    }

    /// Downloads a snapshot into the file. `turn` counts the earlier connections, and rotates the endpoints. The disk
    /// must have room for `copies` times the snapshot's size. Aborts if the download endangers the source or fills the
    /// disk. Returns the source's cluster ID, which must be the `expected` one if that is given.
    pub(super) async fn receive(
        &mut self,
        options: &ShadowOptions,
        turn: usize,
        expected: Option<u64>,
        copies: u64,
    ) -> Result<u64, String> {
        let source = Source::new(options, expected, turn, MESSAGE_BYTES_MAX);
        // After this linearizable read, the source's member has applied all committed entries.
        let cluster_id = source.own_header().await?.cluster_id;
        // The guard has its own connection, because its calls would otherwise wait behind the snapshot's data.
        let guard = SnapshotGuard::new(source.to_same_member().await?).await?;
        let disk = self.disk.clone();
        let path = self.path.clone();
        tokio::select! {
            written = self.write(&source, copies) => written.map(|()| cluster_id),
            Err(reason) = guard.run(|| check_room(&disk, &path, 0)) => Err(format!("the snapshot download was aborted: {reason}")),
        }
    }

    /// Streams the snapshot into the file. Checks the free space when the first part reveals the snapshot's size.
    async fn write(&mut self, source: &Source, copies: u64) -> Result<(), String> {
        let failed = |error: CallError| describe("the snapshot", &error);
        let unwritable = |error| format!("cannot write {}: {error}", self.path.display());
        let client = source.client().await?;
        let opened = client.server_stream("Maintenance/Snapshot", SnapshotRequest {}, None);
        let mut parts = opened.await.map_err(failed)?;
        let mut deadline = None;
        let file = self.disk.open_std(&self.path, OpenMode::CreateOrOpen);
        let file = file.map_err(unwritable)?;
        file.set_len(0).map_err(unwritable)?;
        let mut file = BufWriter::new(file);
        while let Some(part) = with_deadline(deadline, parts.message())
            .await
            .map_err(failed)?
        {
            let SnapshotResponse {
                blob,
                remaining_bytes,
                ..
            } = part;
            if self.begun.is_none() {
                let needed_bytes = remaining_bytes.saturating_mul(copies);
                check_room(&self.disk, &self.path, needed_bytes)?;
                self.begun = Some(Instant::now());
            }
            file.write_all(&blob).map_err(unwritable)?;
            deadline = Some(tokio::time::Instant::now() + STALL_TIMEOUT);
        }
        file.flush().map_err(unwritable)
    }

    /// Opens the snapshot, and checks its hash. It blocks.
    pub(super) fn open(&self) -> Result<ImageReader, String> {
        let failed = |error| format!("cannot use the source's snapshot: {error}");
        let image = ImageReader::open(&*self.disk, &self.path).map_err(failed)?;
        match image.check_hash().map_err(failed)? {
            HashStatus::Whole => Ok(image),
            HashStatus::Broken | HashStatus::Absent => {
                Err("the source's snapshot is incomplete".to_owned())
            }
        }
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        // It may have been renamed, or never created.
        let _ = self.disk.remove_file(&self.path);
    }
}

fn check_room(disk: &PinnedDisk, path: &Path, bytes: u64) -> Result<(), String> {
    disk.check_spare_space(&path.with_file_name(""), bytes)
        .map_err(|error| format!("cannot store the source's snapshot: {error}"))
}

impl FirstCopy {
    /// Downloads the snapshot into the locked data directory, and passes its record to `accept`. During the pause after
    /// a failure, it only returns that failure again. Ends early once `goes_on` returns false.
    ///
    /// # Errors
    /// The last failure.
    pub(crate) fn fetch<T>(
        &mut self,
        options: &ShadowOptions,
        disk: &Arc<PinnedDisk>,
        data_dir: &Path,
        goes_on: &mut dyn FnMut() -> bool,
        accept: impl FnOnce(Record) -> Result<T, String>,
    ) -> Result<T, String> {
        if let Some((retry_at, failure)) = &self.retry
            && Instant::now() < *retry_at
        {
            return Err(failure.clone());
        }
        let mut download = Download::new(disk.clone(), data_dir);
        let result = self
            .attempt(options, &mut download, goes_on)
            .and_then(accept);
        if let Err(failure) = &result {
            let backoff = (PAUSE_MIN * (1 << self.attempts.min(8))).min(PAUSE_MAX);
            let download_time = download
                .begun
                .map_or(Duration::ZERO, |begun| begun.elapsed());
            let pause = backoff.max(download_time * PAUSE_FACTOR);
            self.retry = Some((Instant::now() + pause, failure.clone()));
            self.attempts += 1;
        }
        result
    }

    /// Downloads and validates one snapshot, and returns the shadow's first record.
    fn attempt(
        &self,
        options: &ShadowOptions,
        download: &mut Download,
        goes_on: &mut dyn FnMut() -> bool,
    ) -> Result<Record, String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let begun_ms = unix_time_ms();
        let stopped = async {
            while goes_on() {
                tokio::time::sleep(STOP_CHECK_INTERVAL).await;
            }
        };
        let received = runtime.block_on(async {
            tokio::select! {
                // The disk needs room for two copies: the snapshot, and the database that is built from it.
                received = download.receive(options, self.attempts as usize, None, 2) => received,
                () = stopped => Err(super::STOPPED.to_owned()),
            }
        });
        // Resolving a host name may take long, and nothing waits for the result.
        runtime.shutdown_background();
        let cluster_id = received?;
        // This checks all pages and rows of the snapshot. The origin itself is not needed here.
        Origin::of(&download.open()?).map_err(|error| error.to_string())?;
        Ok(Record {
            cluster_id,
            since_unix_ms: begun_ms,
            complete_unix_ms: begun_ms,
            ..Record::default()
        })
    }
}
