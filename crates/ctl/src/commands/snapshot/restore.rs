//! Command `snapshot restore`: restores a backup into a new data directory.
//!
//! Source: etcd v3.7.1 `etcdutl/etcdutl/snapshot_command.go`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use quorate_backend::TableRow;
use quorate_core::{
    BatchPipeline, ImageError, RestoreConfig, Restored, humanized, member_id, restore_backup,
};
use quorate_disk::{Disk, RealDisk};
use quorate_etcd_data::{Directories, kept_files, link_database, to_etcd};
use quorate_proto::ClusterId;
use serde_json::json;

use super::{check_is_plain, initial_cluster};
use crate::cli::command::Command;
use crate::cli::flags::Flag;
use crate::cli::invocation::Invocation;
use crate::commands::data;
use crate::failure::{Failure, Outcome};
use crate::log;
use crate::progress::Progress;

const BUMP_REVISION: Flag<i64> = Flag::new(
    "bump-revision",
    "amount to add to the revision; quoratectl adds 1000000000 by default, and 0 keeps the revision and history",
);
const DATA_DIR: Flag<String> = Flag::new("data-dir", "output data directory");
const FOR_ETCD: Flag<bool> = Flag::new("for-etcd", "write the data directory in etcd's format");
const INITIAL_ADVERTISE_PEER_URLS: Flag<String> = Flag::new(
    "initial-advertise-peer-urls",
    "peer URLs to advertise for this member",
)
.default("http://localhost:2380");
const INITIAL_CLUSTER: Flag<String> =
    Flag::new("initial-cluster", "all members of the new cluster")
        .default("default=http://localhost:2380");
const INITIAL_CLUSTER_TOKEN: Flag<String> =
    Flag::new("initial-cluster-token", "unique token for the new cluster").default("etcd-cluster");
const INITIAL_MEMORY_MAP_SIZE: Flag<i64> = Flag::new(
    "initial-memory-map-size",
    "ignored; accepted for compatibility",
)
.default("10737418240");
const MARK_COMPACTED: Flag<bool> = Flag::new(
    "mark-compacted",
    "mark the bumped revision as compacted; quoratectl does so by default",
);
const NAME: Flag<String> = Flag::new("name", "name of this member").default("default");
const SKIP_HASH_CHECK: Flag<bool> = Flag::new(
    "skip-hash-check",
    "skip the integrity check (required for a file copied from a data directory)",
);
const WAL_DIR: Flag<String> = Flag::new(
    "wal-dir",
    "output WAL directory (default: inside --data-dir)",
);

pub(crate) const COMMAND: Command = Command::new(
    "restore <filename> --data-dir {output dir} [options]",
    "Restores a snapshot to a new data directory",
    |call| restore(&call),
)
.flags(&[
    &BUMP_REVISION,
    &DATA_DIR,
    &FOR_ETCD,
    &INITIAL_ADVERTISE_PEER_URLS,
    &INITIAL_CLUSTER,
    &INITIAL_CLUSTER_TOKEN,
    &INITIAL_MEMORY_MAP_SIZE,
    &MARK_COMPACTED,
    &NAME,
    &SKIP_HASH_CHECK,
    &WAL_DIR,
]);

/// Default of `--bump-revision`, as for `backup restore`.
const REVISION_BUMP: u64 = 1_000_000_000;

/// Runs `snapshot restore`, and with `--for-etcd` converts the new data directory to etcd's format.
fn restore(invocation: &Invocation) -> Outcome {
    let [backup] = invocation.args.as_slice() else {
        return Err(Failure::bad_args(
            "snapshot restore requires exactly one argument",
        ));
    };
    let flags = &invocation.flags;
    let bump = revision_bump(invocation)?;
    let name = flags.get(&NAME);
    let members = initial_cluster::members(
        &flags.get(&INITIAL_CLUSTER),
        &name,
        &flags.get(&INITIAL_ADVERTISE_PEER_URLS),
    );
    let restore = RestoreConfig {
        backup: path_of(backup.clone()),
        skip_hash_check: flags.get(&SKIP_HASH_CHECK),
        data_dir: flags
            .path(&DATA_DIR)
            .unwrap_or_else(|| PathBuf::from(format!("{name}.etcd"))),
        wal_dir: flags.path(&WAL_DIR),
        name,
        members: members.map_err(Failure::error)?,
        token: flags.get(&INITIAL_CLUSTER_TOKEN),
        bump_revision: (bump > 0).then_some(bump),
        ..RestoreConfig::default()
    };
    check_is_plain(&restore.backup)?;
    log_info("restoring snapshot", &restore);
    // If the directory exists, it was prepared for the member's user, so the new files get its owner.
    let disk = data::disk_for_owner_of(&restore.data_dir).unwrap_or_else(data::disk);
    let restored = run(&disk, &restore)?;
    let dirs = Directories::new(&restore.data_dir, restore.wal_dir.as_deref());
    // This adds the symbolic link through which a member opens its database.
    link_database(&*disk, &dirs).map_err(|error| Failure::error(error.to_string()))?;
    if flags.get(&FOR_ETCD) {
        convert_for_etcd(&disk, &dirs).map_err(|error| Failure::error(error.to_string()))?;
    }
    log_members(&restore, restored.cluster_id);
    log_info("restored snapshot", &restore);
    Ok(())
}

/// Returns the amount by which the revision is raised and marked as compacted.
///
/// Differs from etcd, and from this program under etcd's names, where the default is 0. A restored cluster then repeats revisions, and
/// a client that has seen them misses changes. The amount is a constant, so that all members agree.
fn revision_bump(invocation: &Invocation) -> Outcome<u64> {
    let flags = &invocation.flags;
    let given = u64::try_from(flags.get(&BUMP_REVISION))
        .map_err(|_| Failure::bad_args("--bump-revision must not be negative"))?;
    let has_defaults = invocation.is_quoratectl();
    let marks_compacted = match has_defaults && !flags.is_given(&MARK_COMPACTED) {
        true => given > 0 || !flags.is_given(&BUMP_REVISION),
        false => flags.get(&MARK_COMPACTED),
    };
    let bump = match has_defaults && marks_compacted && !flags.is_given(&BUMP_REVISION) {
        true => REVISION_BUMP,
        false => given,
    };
    if (bump > 0) != marks_compacted {
        return Err(Failure::bad_args(
            "--mark-compacted required if --revision-bump > 0",
        ));
    }
    Ok(bump)
}

/// Converts a directory that was just restored to etcd's format, and removes the files in Quorate's format that the
/// conversion keeps. That is safe because a restore starts from an empty directory, so no older files can be among
/// them.
fn convert_for_etcd(
    disk: &Arc<dyn Disk>,
    dirs: &Directories,
) -> Result<(), Box<dyn std::error::Error>> {
    to_etcd(disk, dirs)?;
    for files in kept_files(&RealDisk, dirs)? {
        fs::remove_dir_all(files.path)?;
    }
    Ok(())
}

/// Restores the backup. If that fails, removes everything that it has created.
fn run(disk: &Arc<dyn Disk>, restore: &RestoreConfig) -> Result<Restored, Failure> {
    let dirs = [Some(&restore.data_dir), restore.wal_dir.as_ref()];
    let before: Vec<DirContents<'_>> = dirs.into_iter().flatten().map(DirContents::read).collect();
    let mut copy = ShownCopy::begin(&restore.backup);
    restore_backup(disk, restore, &mut copy).map_err(|error| {
        // After these two errors nothing is removed: the restore has created nothing, and the directory may be in use.
        if !matches!(error, ImageError::NotEmpty(_) | ImageError::WalDirExists(_)) {
            before.iter().for_each(DirContents::remove_new_entries);
        }
        Failure::error(match error {
            // Scripts look for the first words of etcdutl's message.
            ImageError::BrokenSeal(_) => format!("expected sha256 of the content; {error}"),
            _ => error.to_string(),
        })
    })
}

/// The copy of a backup's rows, which shows its progress.
struct ShownCopy {
    file_bytes: u64,
    progress: Progress,
}

impl ShownCopy {
    fn begin(backup: &Path) -> Self {
        let mut progress = Progress::default();
        progress.show(|| "checking the snapshot".to_owned());
        Self {
            file_bytes: fs::metadata(backup).map_or(0, |metadata| metadata.len()),
            progress,
        }
    }
}

impl BatchPipeline for ShownCopy {
    fn carry(
        &mut self,
        read: &mut (dyn FnMut() -> Result<Option<Vec<TableRow>>, ImageError> + Send),
        write: &mut dyn FnMut(&[TableRow]) -> Result<(), ImageError>,
    ) -> Result<(), ImageError> {
        // The file also has free pages.
        let total = humanized(self.file_bytes);
        let mut bytes = 0;
        while let Some(batch) = read()? {
            write(&batch)?;
            for (_, key, value) in &batch {
                bytes += (key.len() + value.len()) as u64;
            }
            let line = || format!("restoring: {} of at most {total}", humanized(bytes));
            self.progress.show(line);
        }
        Ok(())
    }
}

/// Content of a directory before the restore.
struct DirContents<'a> {
    dir: &'a Path,
    names: io::Result<Vec<OsString>>,
}

impl DirContents<'_> {
    /// Records the names that `dir` contains now, or the error of listing it.
    fn read(dir: &PathBuf) -> DirContents<'_> {
        let names = RealDisk.read_dir(dir);
        DirContents { dir, names }
    }

    /// Removes the entries that are new since `read`, or the whole directory if it did not exist then. Errors are
    /// ignored, since no member starts on an incomplete directory.
    fn remove_new_entries(&self) {
        match &self.names {
            Ok(before) => {
                let names = RealDisk.read_dir(self.dir).unwrap_or_default();
                for name in names.iter().filter(|name| !before.contains(name)) {
                    let path = self.dir.join(name);
                    let _ = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let _ = fs::remove_dir_all(self.dir);
            }
            Err(_) => {}
        }
    }
}

fn path_of(bytes: Vec<u8>) -> PathBuf {
    PathBuf::from(OsString::from_vec(bytes))
}

/// Logs the members of the new cluster in the order of their ids. Scripts wait for these lines.
///
/// Source: etcd v3.7.1 server/etcdserver/api/membership/cluster.go `AddMember`.
fn log_members(restore: &RestoreConfig, cluster_id: ClusterId) {
    let mut members = Vec::new();
    for member in &restore.members {
        let id = member_id(&member.peer_urls, &restore.token, None);
        members.push((id.0, &member.peer_urls));
    }
    members.sort();
    for (id, urls) in members {
        log::write_values(
            "info",
            "added member",
            &[
                ("cluster-id", json!(format!("{:x}", cluster_id.0))),
                ("local-member-id", json!("0")),
                ("added-peer-id", json!(format!("{id:x}"))),
                ("added-peer-peer-urls", json!(urls)),
                ("added-peer-is-learner", json!(false)),
            ],
        );
    }
}

/// Logs `message` with the paths of the backup and of the new directories.
fn log_info(message: &str, restore: &RestoreConfig) {
    let member = restore.data_dir.join("member");
    let wal_dir = restore.wal_dir.clone();
    let shown = |path: &Path| path.display().to_string();
    log::write(
        "info",
        message,
        &[
            ("path", &shown(&restore.backup)),
            (
                "wal-dir",
                &shown(&wal_dir.unwrap_or_else(|| member.join("wal"))),
            ),
            ("data-dir", &shown(&restore.data_dir)),
            ("snap-dir", &shown(&member.join("snap"))),
        ],
    );
}
