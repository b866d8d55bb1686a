//! The commands of `data`, which work on the data directory of a member.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::{ClusterMember, humanized};
use quorate_disk::{Disk, PinnedDisk, RealDisk};
use quorate_etcd_data::{
    Directories, Error, Format, Inspection, KeptFiles, MemberState, Salvaged, StartAction,
};
use serde::Serialize;

use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::global_flags::WRITE_OUT;
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome, exit_status};
use crate::print::json;
use crate::terminal::{escape_line, print};

const FORCE: Flag<bool> = Flag::new(
    "force",
    "accept a loss even if the cluster has other members",
);
const SNAPSHOT: Flag<String> = Flag::new(
    "snapshot",
    "write the keys to a new snapshot file and leave the database unchanged",
);
const TO: Flag<String> = Flag::new("to", "output directory for member/wal");
const WAL_DIR: Flag<String> = Flag::new("wal-dir", "WAL directory, if the member uses --wal-dir");

pub(crate) const COMMAND: Command = Command::parent(
    "data <subcommand>",
    "Inspects and converts a member's data directory",
    &[DROP_ETCD, EXPORT_LOG, INSPECT, SALVAGE, TO_ETCD],
)
.under(Heading::Maintenance);

const DROP_ETCD: Command = Command::new(
    "drop-etcd <data-dir>",
    "Removes the etcd files that were kept after migration",
    |call| drop_etcd(&call),
)
.flags(&[&WAL_DIR]);

const EXPORT_LOG: Command = Command::new(
    "export-log <data-dir>",
    "Exports the WAL in etcd's format, for use with etcd tools",
    |call| export_log(&call),
)
.flags(&[&TO, &WAL_DIR]);

const INSPECT: Command = Command::new(
    "inspect <data-dir>",
    "Shows a data directory's contents, any corruption, and what startup would do",
    |call| inspect(&call),
)
.flags(&[&WAL_DIR]);

const SALVAGE: Command = Command::new(
    "salvage <data-dir>",
    "Repairs a corrupt database as far as possible and lists what is lost",
    |call| salvage(&call),
)
.flags(&[&FORCE, &SNAPSHOT, &WAL_DIR]);

const TO_ETCD: Command = Command::new(
    "to-etcd <data-dir>",
    "Converts a stopped member's data directory to etcd's format",
    |call| to_etcd(&call),
)
.flags(&[&WAL_DIR]);

const INTACT: &str = "The database is not damaged; nothing was changed";
const LACKS_WAL: &str = "The WAL is missing or incomplete: if the member crashed, the last few seconds of writes may be lost";
const REUSES_REVISIONS: &str = "Revisions may be reused: before clients reconnect, restore a snapshot of this data with `quoratectl snapshot restore`";

/// Runs `data inspect`: prints a description of a data directory. Fails afterwards if it is damaged, or if a server could
/// not start on it, unless it is only in use.
fn inspect(invocation: &Invocation) -> Outcome {
    let (_, dirs) = directories(invocation)?;
    let inspection = quorate_etcd_data::inspect(&disk(), &dirs).map_err(failure)?;
    match &invocation.flags.get(&WRITE_OUT)[..] {
        "simple" => print(describe(&inspection).as_bytes()),
        "json" => print(&json::line(&InspectionJson::of(&inspection))),
        _ => return Err(Failure::bad_feature("unsupported output format")),
    }
    let can_start = matches!(inspection.start, Ok(_) | Err(Error::InUse(_)));
    if can_start && inspection.damage.is_empty() {
        return Ok(());
    }
    Err(Failure::silent(exit_status::ERROR))
}

/// Runs `data salvage`: recovers what it can from a damaged database, and prints what is lost.
///
/// With `--snapshot`, it writes the result to that file and leaves the data directory unchanged. Otherwise it replaces
/// the database if that is damaged, and keeps the damaged file. It then fails if the WAL would still prevent a start.
fn salvage(invocation: &Invocation) -> Outcome {
    let (data_dir, dirs) = directories(invocation)?;
    let file = invocation.flags.get(&SNAPSHOT);
    if !file.is_empty() {
        let text = describe_salvage(&salvage_to_snapshot(&dirs, file.as_ref())?);
        print(format!("{text}Snapshot saved at {file}\n").as_bytes());
        return Ok(());
    }
    check_owner(&data_dir.join("member"))?;
    // The database `db` is opened through the symbolic link `quorate.db`. A copy of the directory may have lost that
    // link, or turned it into a second database, so the link is repaired first.
    let second_copy = quorate_etcd_data::restore_link(&RealDisk, &dirs).map_err(failure)?;
    report_second_copy(second_copy);
    let salvaged = quorate_etcd_data::salvage(&disk(), &dirs, invocation.flags.get(&FORCE));
    let text = match salvaged.map_err(failure)? {
        // `None` means that the database is intact.
        None if quorate_etcd_data::lacks_wal(&RealDisk, &dirs).map_err(failure)? => {
            format!("{LACKS_WAL}\n{INTACT}\n{REUSES_REVISIONS}\n")
        }
        None => format!("{INTACT}\n"),
        Some(salvaged) => format!(
            "{}Kept {}; remove it once the member is running\n",
            describe_salvage(&salvaged),
            salvaged.kept.display()
        ),
    };
    print(text.as_bytes());
    check_wal(&dirs)
}

/// Returns what a salvage has lost and kept, as lines.
fn describe_salvage(salvaged: &Salvaged) -> String {
    let mut text = String::new();
    for key in &salvaged.lost_keys {
        let _ = writeln!(text, "Lost key \"{}\"", key.escape_ascii());
    }
    for (first, last) in &salvaged.lost_revisions {
        let last = last.map_or("the newest".to_owned(), |last| last.to_string());
        let _ = writeln!(
            text,
            "Lost changes from revision {first} to {last}: their keys are unknown, and may be missing or outdated; deleted keys may exist again"
        );
    }
    if salvaged.lacks_wal {
        let _ = writeln!(text, "{LACKS_WAL}");
    }
    let keys = salvaged.keys;
    let revision = salvaged.revision;
    text += &if salvaged.is_rebuilt {
        format!("Rebuilt the database from the WAL at revision {revision}")
    } else if salvaged.has_history {
        format!("Salvaged {keys} keys at revision {revision}, with their history")
    } else {
        format!("Salvaged {keys} keys at revision {revision}, without their history")
    };
    if salvaged.has_history && !salvaged.lacks_wal {
        text += "; nothing is lost";
    }
    if salvaged.may_reuse_revisions {
        let _ = write!(text, "\n{REUSES_REVISIONS}");
    }
    text + "\n"
}

/// Fails if the member cannot start because of its WAL, which a salvage in place leaves as it is.
fn check_wal(dirs: &Directories) -> Outcome {
    quorate_etcd_data::check_wal(&disk(), dirs).map_err(failure)
}

/// Salvages the database into the snapshot file `file`, which must not exist. The snapshot is written under a temporary
/// name next to `file`, and renamed when it is complete.
fn salvage_to_snapshot(dirs: &Directories, file: &Path) -> Outcome<Salvaged> {
    let parent = file.parent().filter(|dir| !dir.as_os_str().is_empty());
    let temp = crate::commands::backup::opened::temp_dir(parent.unwrap_or(".".as_ref()))?;
    let failed =
        |error: std::io::Error| Failure::error(format!("cannot write {}: {error}", file.display()));
    let mut part = tempfile::NamedTempFile::new_in(&temp).map_err(failed)?;
    let salvaged =
        quorate_etcd_data::salvage_to_snapshot(&disk(), dirs, &temp.path().join("db"), &mut part);
    let salvaged = salvaged.map_err(failure)?;
    part.as_file().sync_all().map_err(failed)?;
    part.persist_noclobber(file)
        .map_err(|error| failed(error.error))?;
    Ok(salvaged)
}

/// Returns the `--quota-backend-bytes` with which etcd takes writes on a database of this size: a tenth more, in whole MiB.
pub(crate) fn etcd_quota_bytes(database_bytes: u64) -> u64 {
    (database_bytes + database_bytes / 10).next_multiple_of(1 << 20)
}

fn show_etcd_size(bytes: u64) -> String {
    let size = humanized(bytes);
    let quota = etcd_quota_bytes(bytes);
    format!("{size} ({bytes} bytes); etcd needs --quota-backend-bytes={quota} or more")
}

/// Runs `data to-etcd`: converts the data directory of a stopped member to etcd's format.
fn to_etcd(invocation: &Invocation) -> Outcome {
    let (data_dir, dirs) = directories(invocation)?;
    check_owner(&data_dir.join("member"))?;
    let state = quorate_etcd_data::to_etcd(&disk(), &dirs).map_err(failure)?;
    let mut text = format!(
        "Converted {} to etcd's format: member {:x} of cluster {:x}, revision {}\n",
        data_dir.display(),
        state.identity.member_id,
        state.identity.cluster_id,
        state.revision
    );
    if let Some(version) = state.etcd_version_min {
        let (major, minor) = (version.major, version.minor);
        let _ = writeln!(text, "It needs etcd {major}.{minor} or later");
    }
    if let Ok(file) = dirs.database(Format::Etcd).metadata() {
        let _ = writeln!(text, "Database size: {}", show_etcd_size(file.len()));
    }
    for files in quorate_etcd_data::kept_files(&RealDisk, &dirs).map_err(failure)? {
        let _ = writeln!(
            text,
            "Kept {}; remove it once etcd is running",
            show_files(&files)
        );
    }
    print(text.as_bytes());
    Ok(())
}

/// Says where a second copy of the database was moved, if there was one.
pub(crate) fn report_second_copy(moved: Option<PathBuf>) {
    if let Some(path) = moved {
        let text = format!(
            "Moved a second copy of the database to {}\n",
            path.display()
        );
        print(text.as_bytes());
    }
}

/// Runs `data export-log`: copies the log of a member in etcd's format.
fn export_log(invocation: &Invocation) -> Outcome {
    let (_, dirs) = directories(invocation)?;
    let target = invocation.flags.bytes(&TO);
    if target.is_empty() {
        return Err(Failure::bad_args("--to is required"));
    }
    let target = Path::new(OsStr::from_bytes(&target));
    let entries = quorate_etcd_data::export_log(&disk(), &dirs, target).map_err(failure)?;
    print(format!("Exported {entries} entries to {}\n", target.display()).as_bytes());
    Ok(())
}

/// Runs `data drop-etcd`: removes the files of etcd that were kept when Quorate took over the data directory.
fn drop_etcd(invocation: &Invocation) -> Outcome {
    let (_, dirs) = directories(invocation)?;
    let dropped = quorate_etcd_data::drop_etcd_files(&RealDisk, &dirs).map_err(failure)?;
    if dropped.is_empty() {
        print(b"No etcd files to remove\n");
    }
    for files in dropped {
        print(format!("Removed {}\n", show_files(&files)).as_bytes());
    }
    Ok(())
}

pub(crate) fn disk() -> Arc<dyn Disk> {
    Arc::new(RealDisk)
}

fn failure(error: Error) -> Failure {
    Failure::error(error.to_string())
}

/// Returns the data directory that the only argument names, which must exist, and the paths of its parts, with
/// `--wal-dir` applied.
fn directories(invocation: &Invocation) -> Outcome<(PathBuf, Directories)> {
    let [data_dir] = invocation.args.as_slice() else {
        return Err(Failure::bad_args(
            "the data directory is required as the only argument",
        ));
    };
    let data_dir = Path::new(OsStr::from_bytes(data_dir));
    // The listing only checks that the directory exists and is readable.
    let listed = RealDisk.read_dir(data_dir);
    listed.map_err(|e| Failure::error(format!("cannot list {}: {e}", data_dir.display())))?;
    check_is_not_inside(data_dir).map_err(Failure::error)?;
    let wal_dir = invocation.flags.bytes(&WAL_DIR);
    let wal_dir = (!wal_dir.is_empty()).then(|| Path::new(OsStr::from_bytes(&wal_dir)));
    Ok((data_dir.to_owned(), Directories::new(data_dir, wal_dir)))
}

/// Fails if `dir` is the `member` directory of a data directory, or directly inside it. The error names the data directory.
pub(crate) fn check_is_not_inside(dir: &Path) -> Result<(), String> {
    let is_member_dir = |dir: &&Path| dir.ends_with("member") && dir.join("snap").is_dir();
    let Ok(absolute) = dir.canonicalize() else {
        return Ok(());
    };
    let member_dir = absolute.ancestors().take(2).find(is_member_dir);
    let Some(data_dir) = member_dir.and_then(Path::parent) else {
        return Ok(());
    };
    // A directory with its own `member` is a data directory, wherever it is.
    if dir.join("member").exists() {
        return Ok(());
    }
    Err(format!(
        "{} is inside a data directory; use the data directory {}",
        dir.display(),
        data_dir.display()
    ))
}

/// Returns a disk whose new files belong to the owner of `path`. Returns `None` if this process is that owner, may not
/// change the owners of files, or cannot examine `path`.
pub(crate) fn disk_for_owner_of(path: &Path) -> Option<Arc<dyn Disk>> {
    let metadata = std::fs::metadata(path).ok()?;
    if metadata.uid() == rustix::process::geteuid().as_raw() {
        return None;
    }
    // Setting the current owner changes nothing, but fails if this process may not change owners.
    std::os::unix::fs::chown(path, Some(metadata.uid()), None).ok()?;
    Some(Arc::new(PinnedDisk::with_owner(
        metadata.uid(),
        metadata.gid(),
    )))
}

/// Fails if `dir` belongs to another user, because a server that runs as that user could not open the files written
/// here.
pub(crate) fn check_owner(dir: &Path) -> Outcome {
    match std::fs::metadata(dir).map(|metadata| metadata.uid()) {
        Ok(owner) if owner != rustix::process::geteuid().as_raw() => Err(Failure::error(format!(
            "{} is owned by user ID {owner}; run this command as that user so that the server can open the new files",
            dir.display()
        ))),
        _ => Ok(()),
    }
}

/// Returns the path and the size of kept files, as text.
fn show_files(files: &KeptFiles) -> String {
    format!("{} ({})", files.path.display(), humanized(files.bytes))
}

fn show_member(member: &ClusterMember) -> String {
    let role = if member.is_learner {
        "learner"
    } else {
        "voter"
    };
    let peer_urls = member.peer_urls.join(",");
    let client_urls = member.client_urls.join(",");
    let text = format!(
        "{:x}, {role}, {}, {peer_urls}, {client_urls}",
        member.id, member.name
    );
    escape_line(&text)
}

fn format_name(format: Option<Format>) -> &'static str {
    match format {
        Some(Format::Etcd) => "etcd",
        Some(Format::Quorate) => "quorate",
        None => "none",
    }
}

/// Returns what a server would do if it started on the directory: as a word for scripts, and as a sentence.
fn start_action(start: &Result<StartAction, Error>) -> (&'static str, String) {
    let (word, text) = match start {
        Ok(StartAction::TakeOver {
            needed_bytes,
            torn_write,
        }) => {
            let size = humanized(*needed_bytes);
            let mut text = format!("takes over the etcd member, which needs {size} of free space");
            if let Some(torn) = torn_write {
                let offset = torn.offset;
                let path = torn.path.display();
                let _ = write!(
                    text,
                    "; drops an incomplete write at byte {offset} of {path}"
                );
            }
            return ("take-over", text);
        }
        Ok(StartAction::Bootstrap) => ("bootstrap", "creates a new cluster or joins one"),
        Ok(StartAction::Recover) => ("recover", "recovers the database and restarts the member"),
        Ok(StartAction::CompleteConversion) => ("complete", "completes an interrupted conversion"),
        Ok(StartAction::RestoreBackup) => (
            "restore",
            "bootstraps a new cluster from the snapshot, if --initial-cluster lists one member",
        ),
        Ok(_) => ("restart", "restarts the member"),
        Err(error @ Error::InUse(_)) => return ("in-use", format!("is not possible now: {error}")),
        Err(error) => return ("fail", format!("fails: {error}")),
    };
    (word, text.to_owned())
}

/// Returns the output of `data inspect` in the simple format.
fn describe(inspection: &Inspection) -> String {
    let mut lines = vec![("format", format_name(inspection.format).to_owned())];
    if let Some(state) = &inspection.state {
        let version = |text: &str| match text {
            "" => "none".to_owned(),
            text => escape_line(text),
        };
        lines.extend([
            ("cluster ID", format!("{:x}", state.identity.cluster_id)),
            ("member ID", format!("{:x}", state.identity.member_id)),
            ("cluster version", version(&state.cluster_version)),
            ("storage version", version(&state.storage_version)),
            ("term", state.hard_state.term.to_string()),
            ("vote", format!("{:x}", state.hard_state.vote)),
            ("applied index", state.applied_index.to_string()),
            ("commit index", state.hard_state.commit.to_string()),
            ("last index", state.last_index.to_string()),
            ("revision", state.revision.to_string()),
        ]);
        lines.extend(state.members.iter().map(|m| ("member", show_member(m))));
    }
    lines.push(("database size", humanized(inspection.database_bytes)));
    if let Some(bytes) = inspection.etcd_database_bytes {
        lines.push(("size for etcd", show_etcd_size(bytes)));
    }
    lines.push(("WAL size", humanized(inspection.log_bytes)));
    for files in &inspection.kept {
        lines.push(("kept", show_files(files)));
    }
    for damage in &inspection.damage {
        lines.push(("damage", damage.clone()));
    }
    let (_, startup) = start_action(&inspection.start);
    lines.push(("startup", startup));
    let line = |(name, value): (&str, String)| format!("{:17}{value}\n", format!("{name}:"));
    lines.into_iter().map(line).collect()
}

/// The output of `data inspect -w json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InspectionJson<'a> {
    format: &'static str,
    #[serde(flatten)]
    state: Option<StateJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd_database_size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd_quota: Option<u64>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    damage: &'a [String],
    database_size: u64,
    log_size: u64,
    kept: Vec<KeptJson>,
    start: &'static str,
    start_detail: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StateJson<'a> {
    cluster_id: u64,
    member_id: u64,
    cluster_version: &'a str,
    storage_version: &'a str,
    term: u64,
    vote: u64,
    applied_index: u64,
    commit_index: u64,
    last_index: u64,
    revision: i64,
    members: Vec<MemberJson<'a>>,
}

#[derive(Serialize)]
struct MemberJson<'a> {
    #[serde(rename = "ID")]
    id: u64,
    name: &'a str,
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
    #[serde(rename = "clientURLs")]
    client_urls: &'a [String],
    #[serde(rename = "isLearner")]
    is_learner: bool,
}

#[derive(Serialize)]
struct KeptJson {
    format: &'static str,
    path: String,
    size: u64,
}

impl<'a> InspectionJson<'a> {
    fn of(inspection: &'a Inspection) -> Self {
        let (start, start_detail) = start_action(&inspection.start);
        let kept = |kept: &KeptFiles| KeptJson {
            format: format_name(Some(kept.format)),
            path: kept.path.display().to_string(),
            size: kept.bytes,
        };
        Self {
            format: format_name(inspection.format),
            state: inspection.state.as_ref().map(StateJson::of),
            etcd_database_size: inspection.etcd_database_bytes,
            etcd_quota: inspection.etcd_database_bytes.map(etcd_quota_bytes),
            damage: &inspection.damage,
            database_size: inspection.database_bytes,
            log_size: inspection.log_bytes,
            kept: inspection.kept.iter().map(kept).collect(),
            start,
            start_detail,
        }
    }
}

impl<'a> StateJson<'a> {
    fn of(state: &'a MemberState) -> Self {
        let member = |member: &'a ClusterMember| MemberJson {
            id: member.id,
            name: &member.name,
            peer_urls: &member.peer_urls,
            client_urls: &member.client_urls,
            is_learner: member.is_learner,
        };
        Self {
            cluster_id: state.identity.cluster_id,
            member_id: state.identity.member_id,
            cluster_version: &state.cluster_version,
            storage_version: &state.storage_version,
            term: state.hard_state.term,
            vote: state.hard_state.vote,
            applied_index: state.applied_index,
            commit_index: state.hard_state.commit,
            last_index: state.last_index,
            revision: state.revision,
            members: state.members.iter().map(member).collect(),
        }
    }
}
