//! The command `rollback`: puts some keys of a live cluster back to an earlier moment.

mod arguments;
mod change_file;
mod changes;
mod collected;
mod deleted_keys;
mod earlier;
mod follow_up;
mod last_deletion;
mod needs;
mod old_state;
mod pages;
mod report;
mod snapshot_file;
mod write;

use std::collections::BTreeSet;

use quorate_insight::selection::Selection;
use quorate_insight::text::quote_word;
use tokio::sync::Mutex;

use self::arguments::{Keys, Wanted, undo_command};
use self::changes::Changes;
use self::earlier::Earlier;
use self::follow_up::follow_up;
use self::pages::{Origin, Pages};
use self::report::Report;
use self::write::Writer;
use super::Invocation;
use super::backup::confirm;
use super::destination::Destination;
use super::interrupt::Interrupt;
use super::invocation::Connected;
use super::past::header;
use crate::failure::{Failure, Outcome};
use crate::terminal::print_error;

/// Runs `rollback`. If it fails or is interrupted while it writes, tells the user how to finish it.
pub(super) async fn rollback(invocation: Invocation) -> Outcome {
    let keys = Keys::of(&invocation)?;
    let wanted = Wanted::of(&invocation.flags, &keys.selection)?;
    let mut ctx = invocation.connect().await?;
    // This first read logs warnings that explain an unreachable cluster.
    header(&ctx, &keys.selection).await?;
    ctx.silence().await?;
    let mut report = Report::new(&ctx.flags);
    let mut rerun_flags = None;
    let replacing = Mutex::new(());
    let mut interrupt = Interrupt::unless_ignored()?;
    let interrupted = async {
        interrupt.wait().await;
        replacing.lock().await
    };
    let writer = Writer::new(&ctx, &mut report, &replacing);
    let outcome = tokio::select! {
        outcome = run(&ctx, keys, wanted, writer, &mut rerun_flags) => outcome,
        _ = interrupted => Err(Failure::error("interrupted")),
    };
    if let Some(flags) = rerun_flags.filter(|_| !is_refused_by_shadow(&outcome)) {
        print_error(&format!(
            "The rollback is incomplete. To finish it, rerun the command{flags}"
        ));
    }
    report.finish(outcome)
}

/// Compares the wanted state with the current one, asks for confirmation, writes the changes, and prints the command
/// that undoes them. While it writes, `rerun_flags` says with which flags the command can be resumed.
async fn run(
    ctx: &Connected,
    keys: Keys,
    wanted: Wanted,
    mut writer: Writer<'_>,
    rerun_flags: &mut Option<String>,
) -> Outcome {
    let report = &mut *writer.report;
    let mut selection = keys.selection;
    let is_searched = matches!(wanted, Wanted::BeforeDeletion(..));
    let mut earlier = Earlier::open(ctx, &selection, wanted, report).await?;
    if let Some(pattern) = keys.pattern
        && earlier.old.peek().await?.is_none()
        && earlier.current(ctx, &selection).peek().await?.is_none()
    {
        selection = pattern;
        header(ctx, &selection).await?;
        earlier = earlier.select(&selection);
    }
    if !ctx.flags.bool("dry-run") {
        let destination = Destination::find(ctx).await;
        if destination.is_source {
            return Err(refusal_of_shadow(ctx, &selection, &earlier, &destination));
        }
    }
    let warnings = earlier.read_deletions(ctx, &selection).await?;
    let revision = earlier.old.revision();
    let place = earlier.old.origin().description();
    let heading = format!("Rollback to revision {revision}, from {place}:");
    report.text.line(&heading);
    let mut now = earlier.current(ctx, &selection);
    let mut changes = Changes::between(ctx, &mut earlier, &mut now, report).await?;
    report.revision = Some(revision);
    report.source = Some(earlier.old.origin().name());
    report.show_counts(changes.counts);
    for warning in warnings.iter().chain(&changes.warnings) {
        report.warn(warning.clone());
    }
    if !changes.has_keys {
        return report_no_match(&selection, revision);
    }
    if changes.counts.total() == 0 || ctx.flags.bool("dry-run") {
        return Ok(());
    }
    confirm(&ctx.flags, "Write these changes?").await?;
    // The undo command is printed before the writes, so that the user has it after an interruption too. If later writes
    // are kept, it is printed afterwards, because it needs the revision at which the writes end.
    let before = header(ctx, &selection).await?.revision;
    let undo = undo_command(ctx, &selection, before);
    let keeps_later_writes = earlier.until_revision.is_some() || earlier.only_deleted;
    if !keeps_later_writes {
        report.show_undo(undo.clone());
    }
    let stopped = std::mem::take(&mut changes.stopped);
    let must_follow_up = !stopped.is_empty() && earlier.can_follow_up();
    *rerun_flags = Some(if is_searched && must_follow_up {
        format!(" with --only-deleted --to-revision {revision}")
    } else if ctx.flags.is_given("to-time") {
        format!(" with --to-revision {revision} instead of --to-time")
    } else {
        String::new()
    });
    let mut left = write::write_all(&mut writer, changes).await?;
    // The follow-up tries the keys again that Kubernetes has changed meanwhile.
    if must_follow_up && !left.has_refused() {
        earlier.follow_up(stopped);
        left = follow_up(ctx, &selection, earlier, &mut writer).await?;
    }
    *rerun_flags = None;
    let total = format!("Keys rolled back: {}", writer.report.written);
    writer.report.text.line(&total);
    if keeps_later_writes {
        show_reversal(ctx, &selection, &undo, before, writer).await?;
    }
    left.into_outcome(keeps_later_writes)
}

/// Prints the command `undo`, limited to the revisions since `before`. Warns if it would also undo writes of other clients.
async fn show_reversal(
    ctx: &Connected,
    selection: &Selection,
    undo: &str,
    before: i64,
    writer: Writer<'_>,
) -> Outcome {
    let end = header(ctx, selection).await?.revision;
    writer
        .report
        .show_undo(format!("{undo} --until-revision {end}"));
    let own = BTreeSet::from_iter(writer.revisions);
    let is_foreign =
        |revision: i64| revision > before && revision <= end && !own.contains(&revision);
    if !(before..=end).any(is_foreign) {
        return Ok(());
    }
    let mut keys = Pages::new(ctx, Origin::Current, selection, end).keys_only();
    let mut count = 0;
    while let Some(key) = keys.peek().await? {
        let kv = keys.take(&key);
        count += u64::from(kv.is_some_and(|kv| is_foreign(kv.mod_revision)));
    }
    if count > 0 {
        writer.report.warn(format!(
            "that command also undoes the writes of other clients to {count} keys; preview it with --dry-run"
        ));
    }
    Ok(())
}

/// Returns true if the member has refused the writes as a shadow. Only root finds that out before.
fn is_refused_by_shadow(outcome: &Outcome) -> bool {
    let message = outcome
        .as_ref()
        .err()
        .and_then(|failure| failure.message.as_ref());
    message.is_some_and(|message| message.contains("is a shadow and is read-only"))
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
    if earlier.only_deleted {
        words.push("--only-deleted".to_owned());
    }
    words.push(format!("--to-revision {}", earlier.old.revision()));
    if let Some(until) = earlier.until_revision {
        words.push(format!("--until-revision {until}"));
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
