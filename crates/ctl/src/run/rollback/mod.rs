//! The command `rollback`: puts some keys of a live cluster back to an earlier moment.

mod arguments;
mod change_file;
mod changes;
mod collected;
mod last_deletion;
mod last_versions;
mod needs;
mod old_state;
mod pages;
mod report;
mod snapshot_file;
mod write;

use quorate_archive::Target;
use quorate_insight::selection::Selection;
use quorate_insight::text::quote_word;

use self::arguments::{Keys, Wanted, undo_command};
use self::changes::Changes;
use self::last_deletion::LastDeletion;
use self::last_versions::LastVersions;
use self::pages::{Origin, Pages};
use self::report::Report;
use super::Invocation;
use super::backup::confirm;
use super::backup::opened::{Location, until_signal};
use super::destination::Destination;
use super::invocation::Connected;
use super::past::header;
use crate::failure::{Failure, Outcome};
use crate::terminal::print_error;

/// The earlier states that are compared with the current one.
struct Earlier<'a> {
    old: Pages<'a>,
    /// The state up to which changes are undone, unless that is the current one.
    until: Option<Pages<'a>>,
    /// True if only deleted keys come back.
    only_deleted: bool,
    /// The versions that take the place of those in `old`.
    last_versions: Option<LastVersions>,
}

/// Runs `rollback`. If it fails or is interrupted while it writes, tells the user how to finish it.
pub(super) async fn rollback(invocation: Invocation) -> Outcome {
    let keys = Keys::of(&invocation)?;
    let wanted = Wanted::of(&invocation.flags, &keys.selection)?;
    let mut ctx = invocation.connect().await?;
    // This first read logs warnings that explain an unreachable cluster.
    header(&ctx, &keys.selection).await?;
    ctx.silence().await?;
    let mut report = Report::new(&ctx.flags);
    let mut unfinished = None;
    let outcome = until_signal(run(&ctx, keys, wanted, &mut report, &mut unfinished)).await;
    if let Some(revision) = unfinished {
        let other_target = match ctx.flags.is_given("to-time") {
            true => format!(" with --to-revision {revision} instead of --to-time"),
            false => String::new(),
        };
        print_error(&format!(
            "The rollback is incomplete. To finish it, rerun the command{other_target}"
        ));
    }
    report.finish(outcome)
}

/// Compares the wanted state with the current one, asks for confirmation, writes the changes, and prints the command
/// that undoes them. While it writes, `unfinished` holds the revision of the old state, so that the caller can say how
/// to resume.
async fn run(
    ctx: &Connected,
    keys: Keys,
    wanted: Wanted,
    report: &mut Report,
    unfinished: &mut Option<i64>,
) -> Outcome {
    let mut selection = keys.selection;
    let needs_last_versions =
        ctx.flags.bool("only-deleted") && matches!(wanted, Wanted::Moment(..));
    let mut earlier = Earlier::open(ctx, &selection, wanted, report).await?;
    let mut now = Pages::new(ctx, Origin::Current, &selection, 0);
    if let Some(pattern) = keys.pattern
        && earlier.old.peek().await?.is_none()
        && now.peek().await?.is_none()
    {
        selection = pattern;
        header(ctx, &selection).await?;
        earlier = earlier.select(&selection);
        now = now.select(&selection);
    }
    if !ctx.flags.bool("dry-run") {
        let destination = Destination::find(ctx).await;
        if destination.is_source {
            return Err(refusal_of_shadow(ctx, &selection, &earlier, &destination));
        }
    }
    if needs_last_versions {
        earlier.read_last_versions(ctx, &selection).await?;
    }
    let revision = earlier.old.revision();
    let place = earlier.old.origin().description();
    let heading = format!("Rollback to revision {revision}, from {place}:");
    report.text.line(&heading);
    let changes = Changes::between(ctx, &mut earlier, &mut now, report).await?;
    report.revision = Some(revision);
    report.source = Some(earlier.old.origin().name());
    report.show_counts(changes.counts);
    if !changes.has_keys {
        return report_no_match(&selection, revision);
    }
    if changes.counts.total() == 0 || ctx.flags.bool("dry-run") {
        return Ok(());
    }
    confirm(&ctx.flags, "Write these changes?").await?;
    // The undo command is printed before the writes, so that the user has it after an interruption too. If later writes
    // are kept, it is printed afterwards, because it needs the revision at which the writes end.
    let undo = undo_command(ctx, &selection, header(ctx, &selection).await?.revision);
    let keeps_later_writes = earlier.until.is_some() || earlier.only_deleted;
    if !keeps_later_writes {
        report.show_undo(undo.clone());
    }
    *unfinished = Some(revision);
    let unwritten = write::write_all(ctx, changes, report).await?;
    *unfinished = None;
    let total = format!("Keys rolled back: {}", report.written);
    report.text.line(&total);
    if keeps_later_writes {
        let end = header(ctx, &selection).await?.revision;
        report.show_undo(format!("{undo} --until-revision {end}"));
    }
    unwritten.into_outcome()
}

impl<'a> Earlier<'a> {
    /// Finds the selected keys in the wanted state, and at `--until-revision` or at the end of the deletion.
    async fn open(
        ctx: &'a Connected,
        selection: &Selection,
        wanted: Wanted,
        report: &Report,
    ) -> Outcome<Self> {
        let only_deleted =
            ctx.flags.bool("only-deleted") || matches!(wanted, Wanted::BeforeDeletion(..));
        let (target, until, location) = match wanted {
            Wanted::Snapshot(path, revision) => {
                let (revision, reader) = snapshot_file::open(report.text, path, revision).await?;
                let old = Pages::new(ctx, Origin::Snapshot(reader), selection, revision);
                return Ok(Self {
                    old,
                    until: None,
                    only_deleted,
                    last_versions: None,
                });
            }
            Wanted::Moment(target, location) => {
                let until = ctx.flags.int("until-revision");
                (
                    target,
                    ctx.flags.is_given("until-revision").then_some(until),
                    location,
                )
            }
            Wanted::BeforeDeletion(registry, container, location) => {
                let deletion =
                    LastDeletion::find(ctx, &registry, &container, location.as_deref()).await?;
                report.text.line(&deletion.describe(&container));
                (
                    Target::Revision(deletion.begun - 1),
                    deletion.ended,
                    location,
                )
            }
        };
        let old = old_state::find(ctx, selection, target, location.clone()).await?;
        let until = match until {
            Some(revision) if revision < old.revision() => {
                return Err(Failure::bad_args(
                    "--until-revision is earlier than the rollback target",
                ));
            }
            Some(revision) => {
                Some(old_state::find(ctx, selection, Target::Revision(revision), location).await?)
            }
            None => None,
        };
        Ok(Self {
            old,
            until,
            only_deleted,
            last_versions: None,
        })
    }

    async fn read_last_versions(&mut self, ctx: &Connected, selection: &Selection) -> Outcome {
        let location = Location::of(&ctx.flags)?;
        let until = self.until.as_ref().map(Pages::revision);
        let read = LastVersions::read(
            ctx,
            selection,
            self.old.revision(),
            until,
            location.as_ref(),
        );
        self.last_versions = Some(read.await?);
        Ok(())
    }

    fn select(self, selection: &Selection) -> Self {
        Self {
            old: self.old.select(selection),
            until: self.until.map(|until| until.select(selection)),
            ..self
        }
    }
}

/// Returns the error for a rollback at a shadow, with the same command for its source. The two have the same revisions.
fn refusal_of_shadow(
    ctx: &Connected,
    selection: &Selection,
    earlier: &Earlier<'_>,
    source: &Destination,
) -> Failure {
    let mut words = vec!["quoratectl rollback".to_owned(), selection.arguments()];
    if ctx.flags.is_given("from-snapshot") {
        let path = quote_word(&ctx.flags.string("from-snapshot"));
        words.push(format!("--from-snapshot {path}"));
    }
    if ctx.flags.bool("only-deleted") || (earlier.only_deleted && earlier.until.is_none()) {
        words.push("--only-deleted".to_owned());
    }
    words.push(format!("--to-revision {}", earlier.old.revision()));
    if let Some(until) = &earlier.until {
        words.push(format!("--until-revision {}", until.revision()));
    }
    Failure::error(format!(
        "this member is a shadow, so nothing was changed. Run this on its source, with your credentials for that:\n{}{}",
        words.join(" "),
        source.flags
    ))
}

/// Says that nothing is selected. For a plain prefix that is no error, because scripts roll back prefixes that may be unused.
fn report_no_match(selection: &Selection, revision: i64) -> Outcome {
    let keys = selection.describe();
    let text = format!("no key matches {keys}, either at revision {revision} or now");
    if matches!(selection, Selection::Prefix(_)) {
        print_error(&format!("Warning: {text}"));
        return Ok(());
    }
    Err(Failure::error(text))
}
