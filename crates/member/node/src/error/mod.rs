//! Reasons why a node does not start, and why it ends.
mod join;

use std::io;
use std::path::PathBuf;

use quorate_core::{DIVERGED_MESSAGE, FailureKind, ImageError};
use quorate_proto::MemberId;

use crate::config;
use crate::data_dir::reserve::is_disk_full;
use crate::data_dir::{bootstrap, recovery};

pub use self::join::JoinError;

/// Warning of a member that exits because of a removal.
pub(crate) const UNVERIFIED_REMOVAL: &str = "cannot verify that the cluster has all writes of this member; if another member was started \
    with --force-new-cluster, keep this data directory, because it may have newer data";

/// Reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be listed.
    #[error("failed to list data directory {}: {}", .0.display(), .1)]
    ListDataDir(PathBuf, io::Error),
    /// The data directory is that of etcd's v2 proxy.
    #[error("v2 http proxy has already been deprecated in 3.6")]
    ProxyDir,
    /// The data directory has the files of both a member and a v2 proxy.
    #[error("invalid datadir; both member and proxy directories exist")]
    MemberAndProxyDir,
    /// No file can be created in a directory.
    #[error("cannot write in {}: {}", .0.display(), .1)]
    NotWritable(PathBuf, #[source] io::Error),
    /// The initial cluster is invalid, and the member has no data.
    #[error("{0}")]
    InitialCluster(config::Error),
    /// The member may neither found its cluster nor join it.
    #[error("{0}")]
    Join(JoinError),
    /// No member of the cluster of `--join` can add this one.
    #[error(
        "--join needs a voter that runs this release of Quorate; use `member add` and --initial-cluster instead"
    )]
    NobodyEnrols,
    /// The start is refused, as the text says.
    #[error("{0}")]
    Refused(String),
    /// The runtime for the questions to other members cannot be started.
    #[error("cannot query other members: {0}")]
    Runtime(io::Error),
    /// The data directory cannot be opened.
    #[error("{0}")]
    Open(#[source] bootstrap::Error),
    /// The defragmentation at the start has failed.
    #[error("{0}")]
    Defragment(#[source] quorate_backend::Error),
    /// The mark of a new history cannot be looked for.
    #[error("cannot read the data directory: {0}")]
    FindHistoryMark(io::Error),
    /// Raft rejects its configuration or the log.
    #[error("cannot start raft: {0}")]
    Raft(Box<dyn std::error::Error + Send + Sync>),
    /// The connections to other members cannot be started.
    #[error("cannot start the peer transport: {0}")]
    Transport(quorate_transport::Error),
    /// A listener for other members cannot be served.
    #[error("cannot serve peer traffic: {0}")]
    ServePeers(quorate_transport::Error),
    /// The initial corruption check cannot compute this member's hash.
    #[error("{0} failed to fetch hash")]
    NoHash(MemberId),
    /// The initial corruption check has found another hash at another member.
    #[error("{0} found data inconsistency with peers")]
    Inconsistent(MemberId),
    /// The build has no continuous backup.
    #[cfg(not(feature = "backup"))]
    #[error(
        "--backup-url and an unfinished --backup-restore need the feature `backup`; use a build that includes it"
    )]
    BackupLeftOut,
    /// A setting of the continuous backup cannot be used.
    #[cfg(feature = "backup")]
    #[error("{0}")]
    BackupSettings(quorate_bucket::SettingsError),
    /// The member cannot be restored from the archive.
    #[cfg(feature = "backup")]
    #[error(
        "cannot start from the archive: {0}; run `quoratectl backup list` to see the valid values of --backup-restore-timeline and \
         --backup-restore-revision"
    )]
    Restore(#[from] quorate_archive::Error),
    /// The directory of the archive does not exist.
    #[error("the archive {} does not exist; mount its volume (for a new, empty cluster, create the directory)", .0.display())]
    NoArchiveDirectory(PathBuf),
    /// The member in the archive has peers.
    #[error(
        "refusing --backup-restore: the archive shows that this member has peers, which may still be running; replace this member \
         instead (set --backup-restore-timeline only if all members are lost)"
    )]
    RestoreWithPeers,
    /// The system cannot start a thread.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    /// The files of a shadow cannot be changed as the text says.
    #[error("cannot {0}: {1}")]
    Shadow(
        &'static str,
        #[source] Box<dyn std::error::Error + Send + Sync>,
    ),
}

/// Reason why a node has ended.
#[derive(Debug)]
pub enum ExitReason {
    /// Its owner requested it.
    Stopped,
    /// This member was removed from the cluster.
    Removed,
    /// Something failed for good.
    Fatal(Failure),
}

/// Failure after which a node cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The member has decided to stop, for this kind of cause and with this description.
    #[error("{1}")]
    Member(FailureKind, String),
    /// The member's state differs from that of a majority, in these parts.
    #[error("{DIVERGED_MESSAGE} ({0})")]
    Diverged(String),
    /// The database has this damage, and another member can repair it.
    #[error("the database is damaged: {0}")]
    AwaitsRepair(String),
    /// An append to the log has failed.
    #[error("cannot write the WAL: {0}")]
    WriteLog(#[source] quorate_wal::Error),
    /// Old segments of the log cannot be removed.
    #[error("cannot remove old WAL segments: {0}")]
    ReleaseLog(#[source] quorate_wal::Error),
    /// A flush of the database has failed.
    #[error("cannot flush the backend: {0}")]
    Flush(#[source] quorate_backend::Error),
    /// The flush at the end of a requested stop has failed.
    #[error("cannot flush the backend during shutdown: {0}")]
    LastFlush(#[source] quorate_backend::Error),
    /// A step of a compaction has failed.
    #[error("cannot compact: {0}")]
    Compaction(#[source] quorate_mvcc::Error),
    /// A WAL snapshot cannot be saved.
    #[error("cannot save a snapshot: {0}")]
    SaveSnapshot(#[source] quorate_snap::Error),
    /// A received snapshot cannot replace the database.
    #[error("cannot install a snapshot: {0}")]
    InstallSnapshot(#[source] ImageError),
    /// The state of a received snapshot cannot be restored.
    #[error("cannot install a snapshot: {0}")]
    RestoreSnapshot(#[source] recovery::Error),
    /// The database cannot be read for watchers or for a snapshot, as the text says.
    #[error("{0}")]
    Read(String),
    /// A failure after this failed read of the database.
    #[error("{0}: {1}")]
    Unreadable(#[source] Box<Failure>, String),
    /// A failure while the database has a damaged value.
    #[error(
        "{0}; if a damaged value stops a single-member cluster at every startup, run `quoratectl data salvage`, which drops the \
         damaged data"
    )]
    Damaged(#[source] Box<Failure>),
    /// The system cannot start a thread.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    /// A thread of the node has panicked.
    #[error("a thread of the member panicked")]
    Panic,
}

/// Returns true if a full disk, or an exceeded disk quota, is among the causes of an error.
pub(crate) fn is_of_full_disk(error: &(dyn std::error::Error + 'static)) -> bool {
    match error.downcast_ref::<io::Error>() {
        Some(error) => {
            is_disk_full(error) || error.get_ref().is_some_and(|inner| is_of_full_disk(inner))
        }
        None => error.source().is_some_and(is_of_full_disk),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_is_recognized_through_each_layer() {
        for (kind, is_full) in [
            (io::ErrorKind::StorageFull, true),
            (io::ErrorKind::Other, false),
        ] {
            let backend = || quorate_backend::Error::Io {
                path: PathBuf::new(),
                source: kind.into(),
            };
            let wal = || quorate_wal::Error::Io {
                action: "write",
                path: PathBuf::new(),
                source: kind.into(),
            };
            let errors: [&dyn std::error::Error; 7] = [
                &Failure::WriteLog(wal()),
                &Failure::Compaction(backend().into()),
                &Failure::InstallSnapshot(backend().into()),
                &Failure::Unreadable(Box::new(Failure::Flush(backend())), String::new()),
                &StartError::Open(bootstrap::Error::Wal(wal())),
                &StartError::Open(bootstrap::Error::Backend(backend())),
                &StartError::Shadow("install", io::Error::other(backend()).into()),
            ];
            for error in errors {
                assert_eq!(is_of_full_disk(error), is_full, "{error}");
            }
        }
    }
}
