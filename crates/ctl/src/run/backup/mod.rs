//! The command `backup`, which works on the archive of a continuous backup. It needs no cluster.

mod listing;
pub(super) mod moment;
pub(super) mod opened;

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use quorate_archive::{Target, TimelineCatalog};
use quorate_disk::{Disk as _, RealDisk};
use quorate_go_std::pflag::Flags;
use quorate_proto::Version;

use self::listing::Described;
use self::opened::{Location, Opened, failure, progress, temp_dir, understood, until_signal};
use super::Invocation;
use crate::cli::command_tree::Action;
use crate::failure::{Failure, Outcome};
use crate::input;
use crate::terminal::{print, print_error, show_progress};

/// Runs a subcommand.
pub(super) async fn run(invocation: Invocation, action: Action) -> Outcome {
    let Invocation { flags, args, .. } = invocation;
    let location = Location::of(&flags)?.ok_or_else(|| Failure::bad_args("--url is required"))?;
    let is_json = flags.string("write-out") == "json";
    let show: fn(&Opened) -> Outcome<Vec<u8>> = match (action, &args[..]) {
        (Action::BackupRestore, [file]) => {
            let file = PathBuf::from(OsString::from_vec(file.clone()));
            return until_signal(restore(location, &flags, file)).await;
        }
        (Action::BackupRestore, _) => {
            return Err(Failure::bad_args(
                "backup restore requires one output file name",
            ));
        }
        (_, [_, ..]) => {
            return Err(Failure::bad_args(
                "this command takes no arguments; specify the archive with --url",
            ));
        }
        (Action::BackupVerify, _) => return until_signal(verify(location)).await,
        (Action::BackupDelete, _) => return delete(location, &flags).await,
        (Action::BackupList, _) if is_json => {
            |opened| Ok(listing::json(&listing::describe(opened)?))
        }
        (Action::BackupList, _) => listing::table,
        _ => return location.read(move |opened| status(opened, is_json)).await,
    };
    print(&location.read(show).await?);
    Ok(())
}

/// Prints the state of each timeline. Fails if one has a problem.
fn status(opened: &Opened, is_json: bool) -> Outcome {
    let mut timelines = listing::describe(opened)?;
    timelines.retain(|one| {
        opened
            .selector
            .is_none_or(|s| s.timeline == one.catalog.timeline.id)
    });
    timelines
        .iter_mut()
        .try_for_each(|timeline| timeline.examine(opened))?;
    print(&match is_json {
        true => listing::json(&timelines),
        false => Vec::from_iter(timelines.iter().map(Described::paragraph))
            .join("\n")
            .into_bytes(),
    });
    opened.conclude(
        timelines
            .iter()
            .map(|timeline| timeline.problems.len())
            .sum(),
    )
}

/// Asks a question on standard error, unless `--yes` is given. Fails unless the answer is yes.
pub(super) async fn confirm(flags: &Flags, question: &str) -> Outcome {
    if flags.bool("yes") {
        return Ok(());
    }
    print_error(&format!("{question} [y/N]"));
    let line = input::lines(io::stdin()).recv().await.and_then(Result::ok);
    match line
        .map(|line| line.text.trim_ascii().to_ascii_lowercase())
        .as_deref()
    {
        Some(b"y" | b"yes") => Ok(()),
        Some(_) => Err(Failure::error("nothing was changed")),
        None => Err(Failure::error("nothing was changed; use --yes to confirm")),
    }
}

async fn restore(location: Location, flags: &Flags, file: PathBuf) -> Outcome {
    let target = moment::target(flags)?;
    let bump = u64::try_from(flags.int("bump-revision"))
        .map_err(|_| Failure::bad_args("--bump-revision must not be negative"))?;
    let version = flags.is_given("target-version").then(|| {
        let version = Version::parse_target(&flags.string("target-version"));
        version
            .filter(|version| matches!((version.major, version.minor), (3, 5..=7)))
            .ok_or_else(|| Failure::bad_args("--target-version must be 3.5, 3.6 or 3.7"))
    });
    let version = version.transpose()?;
    if file == Path::new("-")
        || file.file_name().is_none()
        || fs::metadata(&file).is_ok_and(|m| !m.is_file())
    {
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
    let to = part.clone();
    let summary = location
        .read(move |opened| write_snapshot(opened, target, bump, version, &dir, &to))
        .await?;
    RealDisk
        .rename(&part, &file)
        .map_err(|e| Failure::error(format!("cannot write {}: {e}", file.display())))?;
    // Not every directory can be read or synced.
    let _ = RealDisk.sync_dir(parent);
    print(format!("{summary}Snapshot saved at {}\n", file.display()).as_bytes());
    Ok(())
}

/// Writes the snapshot file of a moment, and returns the lines that describe it.
fn write_snapshot(
    opened: &Opened,
    target: Target,
    bump: u64,
    version: Option<Version>,
    dir: &Path,
    to: &Path,
) -> Outcome<String> {
    let plan = opened.plan(target, None)?;
    if let (Target::Time(time_ms), Some(applied_ms)) = (target, plan.time_ms) {
        print(understood(time_ms, plan.revision, applied_ms).as_bytes());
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
        .open(to);
    let mut file = BufWriter::new(file.map_err(failed)?);
    let bump = (bump > 0).then(|| (opened.catalog.highest_revision(), bump));
    let stored = replay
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
        summary += &format!("Bumped the revision to {stored} and marked it as compacted\n");
    }
    Ok(summary)
}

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
            text.extend(
                verified
                    .problems
                    .iter()
                    .map(|problem| format!("\n  {problem}")),
            );
            print(format!("{text}\n").as_bytes());
            problems += verified.problems.len();
        }
        opened.conclude(problems)
    };
    location.read(verify_all).await?;
    print(b"The archive is intact\n");
    Ok(())
}

async fn delete(location: Location, flags: &Flags) -> Outcome {
    if !flags.is_given("timeline") || flags.string("timeline").contains('@') {
        return Err(Failure::bad_args(
            "--timeline must specify one entire timeline",
        ));
    }
    let describe = |opened: &Opened| {
        let named = selected(opened)?;
        let mut text = String::new();
        let is_named = |timeline: &Described<'_>| {
            named
                .iter()
                .any(|n| n.timeline == timeline.catalog.timeline)
        };
        for timeline in listing::describe(opened)?.into_iter().filter(is_named) {
            text += &timeline.paragraph();
            if timeline.may_be_written() {
                text += "A cluster may still be writing to this timeline. If so, it will have no backup until it uploads a new base snapshot.\n";
            }
        }
        Ok(text)
    };
    print(location.clone().read(describe).await?.as_bytes());
    confirm(flags, "Permanently delete this timeline?").await?;
    let delete = |opened: &Opened| {
        let delete = |catalog: &TimelineCatalog| {
            opened
                .archive
                .delete_timeline(catalog.timeline)
                .map_err(failure)
        };
        selected(opened)?
            .into_iter()
            .map(delete)
            .sum::<Outcome<usize>>()
    };
    print(format!("Deleted {} objects\n", location.read(delete).await?).as_bytes());
    Ok(())
}

/// Returns the timeline of `--timeline`, or else all.
fn selected(opened: &Opened) -> Outcome<Vec<&TimelineCatalog>> {
    let is_selected = |catalog: &&TimelineCatalog| {
        opened
            .selector
            .is_none_or(|s| s.timeline == catalog.timeline.id)
    };
    let timelines: Vec<_> = opened
        .catalog
        .timelines
        .iter()
        .filter(is_selected)
        .collect();
    match timelines.is_empty() {
        true => Err(Failure::error("the archive has no such timeline")),
        false => Ok(timelines),
    }
}
