//! The command `backup`, which works on the archive of a continuous backup. It needs no cluster.

mod listing;
pub(crate) mod moment;
pub(crate) mod opened;

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use quorate_archive::{Target, TimelineCatalog};
use quorate_disk::{Disk as _, RealDisk};
use quorate_proto::Version;

use self::listing::Described;
use self::opened::{
    Location, Opened, describe_resolved_time, failure, progress, temp_dir, until_signal,
};
use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::{Flag, Flags};
use crate::cli::global_flags::{ENDPOINTS, WRITE_OUT};
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::shared::flags::{ARCHIVE_FLAGS, SKIP_DIGEST_CHECK, TIMELINE, TO_REVISION, TO_TIME, YES};
use crate::shared::insight::Remote;
use crate::shared::prompt::Prompt;
use crate::terminal::{escape_line, print, print_error, show_progress};

const BUMP_REVISION: Flag<i64> = Flag::new("bump-revision", "raise the revision this far above the archive's last one and mark it compacted; 0 keeps the revision and history").default("1000000000");
const TARGET_VERSION: Flag<String> = Flag::new(
    "target-version",
    "etcd version to write the snapshot for: 3.5, 3.6 or 3.7 (default: the archived cluster's version)",
);

pub(crate) const COMMAND: Command = Command::parent(
    "backup <subcommand>",
    "Inspects and restores a continuous backup",
    &[DELETE, LIST, RESTORE, STATUS, VERIFY],
)
.under(Heading::Maintenance);

const DELETE: Command = Command::new("delete", "Deletes a timeline", |call| {
    block_on(run_delete(call))
})
.flags(&[&ARCHIVE_FLAGS, &TIMELINE, &YES]);

const LIST: Command = Command::new(
    "list",
    "Lists the revisions and times that can be restored",
    |call| block_on(run_list(call)),
)
.flags(&[&ARCHIVE_FLAGS]);

const RESTORE: Command = Command::new(
    "restore <filename>",
    "Restores a point in time (default: the latest) to a snapshot file",
    |call| block_on(run_restore(call)),
)
.flags(&[
    &ARCHIVE_FLAGS,
    &BUMP_REVISION,
    &SKIP_DIGEST_CHECK,
    &TARGET_VERSION,
    &TIMELINE,
    &TO_REVISION,
    &TO_TIME,
]);

const STATUS: Command = Command::new("status", "Shows the state of each timeline", |call| {
    block_on(run_status(call))
})
.flags(&[&ARCHIVE_FLAGS, &TIMELINE]);

const VERIFY: Command = Command::new(
    "verify",
    "Replays the archive and reports missing or corrupt objects",
    |call| block_on(run_verify(call)),
)
.flags(&[&ARCHIVE_FLAGS, &TIMELINE]);

async fn run_restore(invocation: Invocation) -> Outcome {
    let Some(location) = Location::of(&invocation.flags)? else {
        return Err(missing_url(invocation).await);
    };
    let [file] = &invocation.args[..] else {
        return Err(Failure::bad_args(
            "backup restore requires one output file name",
        ));
    };
    let file = PathBuf::from(OsString::from_vec(file.clone()));
    until_signal(restore(location, &invocation.flags, file)).await
}

async fn run_verify(invocation: Invocation) -> Outcome {
    let (location, _) = locate(invocation).await?;
    until_signal(verify(location)).await
}

async fn run_delete(invocation: Invocation) -> Outcome {
    let (location, flags) = locate(invocation).await?;
    delete(location, &flags).await
}

async fn run_list(invocation: Invocation) -> Outcome {
    let (location, flags) = locate(invocation).await?;
    let is_json = flags.get(&WRITE_OUT) == "json";
    print(&location.read(move |opened| list(opened, is_json)).await?);
    Ok(())
}

async fn run_status(invocation: Invocation) -> Outcome {
    let (location, flags) = locate(invocation).await?;
    let is_json = flags.get(&WRITE_OUT) == "json";
    location.read(move |opened| status(opened, is_json)).await
}

/// Returns the archive and the flags of a subcommand that takes no arguments.
async fn locate(invocation: Invocation) -> Outcome<(Location, Flags)> {
    let Some(location) = Location::of(&invocation.flags)? else {
        return Err(missing_url(invocation).await);
    };
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args(
            "this command takes no arguments; specify the archive with --url",
        ));
    }
    Ok((location, invocation.flags))
}

/// Returns the error of a command without an archive. If the command has `--endpoints`, it names the archive of that member.
async fn missing_url(invocation: Invocation) -> Failure {
    let ask_member = async {
        invocation.flags.is_given(&ENDPOINTS).then_some(())?;
        let mut ctx = invocation.connect().await.ok()?;
        ctx.silence().await.ok()?;
        quorate_insight::query::archive_url(&Remote::new(&ctx)).await
    };
    Failure::bad_args(match ask_member.await {
        Some(url) => format!(
            "--url is required; the member writes to {}",
            escape_line(&url)
        ),
        None => "--url is required".to_owned(),
    })
}

/// Returns the output of `backup list`.
fn list(opened: &Opened, is_json: bool) -> Outcome<Vec<u8>> {
    if is_json {
        Ok(listing::json(&listing::describe(opened)?))
    } else {
        listing::table(opened)
    }
}

/// Prints the state of each timeline, or only of the one that `--timeline` selects. Fails if one has a problem, or if
/// the latest state cannot be restored.
fn status(opened: &Opened, is_json: bool) -> Outcome {
    let mut timelines = listing::describe(opened)?;
    if let Some(selector) = opened.selector {
        timelines.retain(|timeline| timeline.catalog.timeline.id == selector.timeline);
    }
    for timeline in &mut timelines {
        timeline.examine(opened)?;
    }
    if is_json {
        print(&listing::json(&timelines));
    } else {
        let paragraphs = Vec::from_iter(timelines.iter().map(Described::paragraph));
        print(paragraphs.join("\n").as_bytes());
    }
    let problems = timelines.iter().map(|timeline| timeline.problems.len());
    opened.conclude(problems.sum())
}

/// Runs `backup restore`. The snapshot is written to a temporary directory next to `file`, and renamed when complete.
async fn restore(location: Location, flags: &Flags, file: PathBuf) -> Outcome {
    let target = moment::target(flags)?;
    let bump = u64::try_from(flags.get(&BUMP_REVISION))
        .map_err(|_| Failure::bad_args("--bump-revision must not be negative"))?;
    let version = target_version(flags)?;
    let is_file_name = file != Path::new("-") && file.file_name().is_some();
    if !is_file_name || fs::metadata(&file).is_ok_and(|existing| !existing.is_file()) {
        return Err(Failure::bad_args(format!(
            "{:?} is not a regular file",
            file.display()
        )));
    }
    let parent = file.parent().filter(|dir| !dir.as_os_str().is_empty());
    let parent = parent.unwrap_or(".".as_ref());
    let temp = temp_dir(parent)?;
    let dir = temp.path().to_owned();
    let part = temp.path().join("snapshot.part");
    let output = part.clone();
    let summary = location
        .read(move |opened| write_snapshot(opened, target, bump, version, &dir, &output))
        .await?;
    if let Err(error) = RealDisk.rename(&part, &file) {
        // The failed rename may have removed the previous file.
        let _ = temp.keep();
        return Err(Failure::error(format!(
            "cannot write {}: {error}; the snapshot is in {}",
            file.display(),
            part.display()
        )));
    }
    // An error is ignored, because some directories cannot be opened or synced.
    let _ = RealDisk.sync_dir(parent);
    print(format!("{summary}Snapshot saved at {}\n", file.display()).as_bytes());
    Ok(())
}

/// Returns the version of `--target-version`, or `None` if the flag is not given.
fn target_version(flags: &Flags) -> Outcome<Option<Version>> {
    if !flags.is_given(&TARGET_VERSION) {
        return Ok(None);
    }
    match Version::parse_target(&flags.get(&TARGET_VERSION)) {
        Some(version) if matches!((version.major, version.minor), (3, 5..=7)) => Ok(Some(version)),
        _ => Err(Failure::bad_args(
            "--target-version must be 3.5, 3.6 or 3.7",
        )),
    }
}

/// Replays the archive up to `target` in the temporary directory `dir`, and writes a snapshot file to `output`. Returns
/// the summary to print.
///
/// Unless `bump` is 0, the snapshot's revision is raised that far above the archive's highest one. `version` is the
/// etcd version to write the snapshot for; `None` keeps that of the archived cluster.
fn write_snapshot(
    opened: &Opened,
    target: Target,
    bump: u64,
    version: Option<Version>,
    dir: &Path,
    output: &Path,
) -> Outcome<String> {
    let plan = opened.plan(target, None)?;
    // For a target time, the user is told which revision it resolves to.
    if let (Target::Time(time_ms), Some(applied_ms)) = (target, plan.time_ms) {
        print(describe_resolved_time(time_ms, plan.revision, applied_ms).as_bytes());
        if plan.is_past_end {
            print_error(
                "Warning: the archive ends before that time; any later writes are not restored",
            );
        }
    }
    let mut replay = opened.replay(&plan, dir)?;
    if let Some(version) = version {
        replay
            .set_version(version)
            .map_err(|error| Failure::error(error.to_string()))?;
    }
    let revision = replay.revision();
    let timeline = plan.chain.timeline.id;
    let end = plan.chain.end();
    let failed = |error: io::Error| Failure::error(format!("cannot write the snapshot: {error}"));
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(output);
    let mut file = BufWriter::new(file.map_err(failed)?);
    let bump = (bump > 0).then(|| (opened.catalog.highest_revision(), bump));
    let snapshot_revision = replay
        .write_snapshot(bump, &mut file, &progress())
        .map_err(failure)?;
    file.into_inner()
        .map_err(io::Error::from)
        .and_then(|file| file.sync_all())
        .map_err(failed)?;
    let mut summary = format!(
        "Restored revision {revision} from timeline {timeline}, which ends with revision {} at {}\n",
        end.revision,
        moment::format(end.time_ms),
    );
    if bump.is_some() {
        summary +=
            &format!("Bumped the revision to {snapshot_revision} and marked it as compacted\n");
    }
    Ok(summary)
}

/// Runs `backup verify`: replays each selected timeline, and prints its problems. Fails if there are any, or if the
/// latest state cannot be restored.
async fn verify(location: Location) -> Outcome {
    let temp = temp_dir(&std::env::temp_dir())?;
    let dir = temp.path().to_owned();
    let verify_all = move |opened: &Opened| {
        let progress = progress();
        let mut problems = 0;
        for catalog in selected(opened)? {
            let verified =
                quorate_archive::verify(&opened.archive, catalog, opened.options(&dir, &progress));
            show_progress("");
            let verified = verified.map_err(failure)?;
            let id = catalog.timeline.id;
            let entries = verified.entries;
            let bases = verified.matching_bases;
            let mut text = format!(
                "Timeline {id}: entries replayed: {entries}, base snapshots matched by the replay: {bases}"
            );
            if let Some((revision, hash)) = verified.hash {
                text += &format!(", HashKV at revision {revision}: {hash}");
            }
            for problem in &verified.problems {
                text += &format!("\n  {problem}");
            }
            print(format!("{text}\n").as_bytes());
            problems += verified.problems.len();
        }
        opened.conclude(problems)
    };
    location.read(verify_all).await?;
    print(b"The archive is intact\n");
    Ok(())
}

/// Runs `backup delete`: describes the timeline of `--timeline`, asks for confirmation, and deletes its objects.
async fn delete(location: Location, flags: &Flags) -> Outcome {
    // A selector with `@` names only one branch of a timeline.
    if !flags.is_given(&TIMELINE) || flags.get(&TIMELINE).contains('@') {
        return Err(Failure::bad_args(
            "--timeline must specify one entire timeline",
        ));
    }
    let describe = |opened: &Opened| {
        let selected = selected(opened)?;
        let mut text = String::new();
        for described in listing::describe(opened)? {
            let timeline = described.catalog.timeline;
            if !selected.iter().any(|catalog| catalog.timeline == timeline) {
                continue;
            }
            text += &described.paragraph();
            if described.may_be_written() {
                text += "A cluster may still be writing to this timeline. If so, it will have no backup until it uploads a new base snapshot.\n";
            }
        }
        Ok(text)
    };
    print(location.clone().read(describe).await?.as_bytes());
    Prompt::default()
        .confirm(flags, "Permanently delete this timeline?")
        .await?;
    let delete_objects = |opened: &Opened| {
        let mut count = 0;
        for catalog in selected(opened)? {
            count += opened
                .archive
                .delete_timeline(catalog.timeline)
                .map_err(failure)?;
        }
        Ok(count)
    };
    let deleted: usize = location.read(delete_objects).await?;
    print(format!("Deleted {deleted} objects\n").as_bytes());
    Ok(())
}

/// Returns the timeline of `--timeline`, or else all.
fn selected(opened: &Opened) -> Outcome<Vec<&TimelineCatalog>> {
    let mut timelines = Vec::from_iter(&opened.catalog.timelines);
    if let Some(selector) = opened.selector {
        timelines.retain(|catalog| catalog.timeline.id == selector.timeline);
    }
    if timelines.is_empty() {
        return Err(Failure::error("the archive has no such timeline"));
    }
    Ok(timelines)
}
