//! The command `rollback`: puts the keys with a prefix of a live cluster back to an earlier moment.

mod arguments;
mod changes;
mod old_state;
mod pages;
mod report;
mod snapshot_file;
mod write;

use quorate_archive::Target;
use quorate_client::Client;
use quorate_proto::etcdserverpb::ResponseHeader;

use self::arguments::{Wanted, undo_command};
use self::changes::Changes;
use self::pages::{Origin, Pages};
use self::report::Report;
use super::Invocation;
use super::backup::confirm;
use super::backup::opened::{Location, until_signal};
use super::invocation::{Connected, to_failure};
use crate::failure::{Failure, Outcome};
use crate::terminal::print_error;

/// Runs `rollback`. If it fails or is interrupted while it writes, tells the user how to finish it.
pub(super) async fn rollback(invocation: Invocation) -> Outcome {
    let prefix = &arguments::prefix(&invocation)?;
    let wanted = Wanted::of(&invocation.flags)?;
    let mut ctx = invocation.connect().await?;
    // This first read logs warnings that explain an unreachable cluster. The client is then created again without
    // warnings, because later refusals are expected and this command reports them itself.
    header(&ctx, prefix).await?;
    ctx.settings.warn = |_| {};
    ctx.client = Client::new(ctx.settings.clone())
        .await
        .map_err(to_failure)?;
    let mut report = Report::new(&ctx.flags);
    let mut unfinished = None;
    let outcome = until_signal(run(&ctx, prefix, wanted, &mut report, &mut unfinished)).await;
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
    prefix: &[u8],
    wanted: Wanted,
    report: &mut Report,
    unfinished: &mut Option<i64>,
) -> Outcome {
    let (mut old, mut until) = match wanted {
        Wanted::Moment(target, location) => {
            let old = old_state::find(ctx, prefix, target, location.clone()).await?;
            let until = until(ctx, prefix, old.revision(), location).await?;
            (old, until)
        }
        Wanted::Snapshot(path, revision) => {
            let (revision, reader) = snapshot_file::open(report.text, path, revision).await?;
            let old = Pages::new(ctx, Origin::Snapshot(reader), prefix, revision);
            (old, None)
        }
    };
    let revision = old.revision();
    let place = old.origin().description();
    let heading = format!("Rollback to revision {revision}, from {place}:");
    report.text.line(&heading);
    let mut now = Pages::new(ctx, Origin::Current, prefix, 0);
    let changes = Changes::between(ctx, &mut old, until.as_mut(), &mut now, report).await?;
    report.revision = Some(revision);
    report.source = Some(old.origin().name());
    report.show_counts(changes.counts);
    if changes.counts.total() == 0 || ctx.flags.bool("dry-run") {
        return Ok(());
    }
    confirm(&ctx.flags, "Write these changes?").await?;
    // The undo command is printed before the writes, so that the user has it after an interruption too. With
    // `--until-revision` it is printed afterwards, because it needs the revision at which the writes end.
    let undo = undo_command(ctx, prefix, header(ctx, prefix).await?.revision);
    if until.is_none() {
        report.show_undo(undo.clone());
    }
    *unfinished = Some(revision);
    let unwritten = write::write_all(ctx, changes, report).await?;
    *unfinished = None;
    let total = format!("Keys rolled back: {}", report.written);
    report.text.line(&total);
    if until.is_some() {
        let end = header(ctx, prefix).await?.revision;
        report.show_undo(format!("{undo} --until-revision {end}"));
    }
    unwritten.into_outcome()
}

/// Returns the keys at `--until-revision`, or `None` if that is not given. Fails if it is before the target revision
/// `back_to`.
async fn until<'a>(
    ctx: &'a Connected,
    prefix: &[u8],
    back_to: i64,
    location: Option<Box<Location>>,
) -> Outcome<Option<Pages<'a>>> {
    let revision = ctx.flags.int("until-revision");
    if !ctx.flags.is_given("until-revision") {
        return Ok(None);
    } else if revision < back_to {
        return Err(Failure::bad_args(
            "--until-revision is earlier than the rollback target",
        ));
    }
    let pages = old_state::find(ctx, prefix, Target::Revision(revision), location).await?;
    Ok(Some(pages))
}

/// Returns a current response header of the cluster, from a linearizable read of the prefix.
async fn header(ctx: &Connected, prefix: &[u8]) -> Outcome<ResponseHeader> {
    let response = pages::range(ctx, &pages::request(prefix, 0, 1)).await;
    Ok(response.map_err(to_failure)?.header.unwrap_or_default())
}
