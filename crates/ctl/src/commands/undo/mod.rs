//! The command `undo`, or `rollback`: reads the earlier states of some keys, and has the crate `undo` plan and write their return.

mod arguments;
mod cluster;
mod earlier;
mod last_deletion;
mod manifests;
mod old_state;
mod pages;
mod report;
mod reversal;
mod snapshot_file;

use std::time::Duration;

use quorate_insight::selection::Selection;
use quorate_undo::{Plan, apply, replace_pods};

use self::arguments::{Keys, Wanted};
use self::cluster::Cluster;
use self::earlier::Earlier;

pub(crate) use self::manifests::manifests;
use self::pages::{Origin, Pages};
use self::report::Report;
use self::reversal::Reversal;
use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome};
use crate::shared::destination::Destination;
use crate::shared::flags::{
    ARCHIVE_FLAGS, CRD, ETCD_PREFIX, EXACT, EXCEPT_REVISIONS, FROM_SNAPSHOT, NAMESPACE,
    ONLY_DELETED, PREFIX_HEX, SKIP_DIGEST_CHECK, TIMELINE, TO_REVISION, TO_TIME, UNTIL_REVISION,
    YES,
};
use crate::shared::interrupt::Interrupt;
use crate::shared::past::header;
use crate::shared::prompt::Prompt;
use crate::terminal::{print_error, show_progress};

const DRY_RUN: Flag<bool> = Flag::new("dry-run", "list all changes without writing them");
const ONLY_CHANGED: Flag<bool> = Flag::new(
    "only-changed",
    "only bring back overwritten values, and neither create nor delete keys",
);
const WITH_LEASES: Flag<bool> = Flag::new(
    "with-leases",
    "also create and delete keys with leases, such as locks",
);
const WITH_UNREADABLE: Flag<bool> = Flag::new(
    "with-unreadable",
    "also write Kubernetes objects whose encryption key or encoding no current object uses",
);

pub(crate) const COMMAND: Command = Command::new(
    "undo <prefix or pattern>",
    "Undoes changes of keys, back to a revision, a point in time or a snapshot",
    |call| block_on(undo(call)),
)
.under(Heading::Maintenance)
.flags(&[
    &ARCHIVE_FLAGS,
    &CRD,
    &DRY_RUN,
    &ETCD_PREFIX,
    &EXACT,
    &EXCEPT_REVISIONS,
    &FROM_SNAPSHOT,
    &NAMESPACE,
    &ONLY_CHANGED,
    &ONLY_DELETED,
    &PREFIX_HEX,
    &SKIP_DIGEST_CHECK,
    &TIMELINE,
    &TO_REVISION,
    &TO_TIME,
    &UNTIL_REVISION,
    &WITH_LEASES,
    &WITH_UNREADABLE,
    &YES,
])
.unabbreviated();

pub(crate) const ALIAS: Command = Command {
    usage: "rollback <prefix or pattern>",
    short: "Alias for undo",
    ..COMMAND
};

/// Time between two looks at a running deletion, and the number of looks without a new deletion after which it has ended.
const FOLLOW_UP_INTERVAL: Duration = Duration::from_secs(1);
const QUIET_FOLLOW_UPS: usize = 5;
/// Most plans that are shown, if Kubernetes deletes more each time.
const PREVIEWS_MAX: usize = 3;

/// The advice for writes that have begun and not ended.
struct Unfinished {
    /// Changes of the flags for a rerun.
    rerun_flags: String,
    reversal: String,
}

/// Runs `undo`. If it fails or is interrupted while it writes, tells the user how to finish it.
async fn undo(invocation: Invocation) -> Outcome {
    let keys = Keys::of(&invocation)?;
    let wanted = Wanted::of(&invocation.flags, &keys.selection)?;
    let mut ctx = invocation.connect().await?;
    // This first read logs warnings that explain an unreachable cluster.
    header(&ctx, &keys.selection).await?;
    ctx.silence().await?;
    let mut report = Report::new(&ctx.flags);
    let mut unfinished = None;
    let mut interrupt = Interrupt::unless_ignored()?;
    let outcome = tokio::select! {
        outcome = run(&ctx, keys, wanted, &mut report, &mut unfinished) => outcome,
        _ = interrupt.wait() => Err(Failure::error("interrupted")),
    };
    if let Some(unfinished) = unfinished.filter(|_| !is_refused_by_shadow(&outcome)) {
        report.show_undo(unfinished.reversal);
        print_error(&format!(
            "The rollback is incomplete. To finish it, rerun the command{}",
            unfinished.rerun_flags
        ));
    }
    report.finish(outcome)
}

/// Shows the plan, asks for confirmation, writes it, and prints the command that reverses it.
async fn run(
    ctx: &Connected,
    keys: Keys,
    wanted: Wanted,
    report: &mut Report,
    unfinished: &mut Option<Unfinished>,
) -> Outcome {
    let mut selection = keys.selection;
    let is_searched = matches!(wanted, Wanted::BeforeDeletion(..));
    let mut earlier = Earlier::open(ctx, &selection, wanted, report).await?;
    if let Some(pattern) = keys.pattern
        && earlier.old.peek().await?.is_none()
        && Pages::new(ctx, Origin::Current, &selection, 0)
            .peek()
            .await?
            .is_none()
    {
        selection = pattern;
        header(ctx, &selection).await?;
        earlier = earlier.select(&selection);
    }
    let is_dry_run = ctx.flags.get(&DRY_RUN);
    if !is_dry_run {
        let destination = Destination::find(ctx).await;
        if destination.is_source {
            return Err(refusal_of_shadow(ctx, &selection, &earlier, &destination));
        }
    }
    let revision = earlier.old.revision();
    let place = earlier.old.origin().description();
    let heading = format!("Rollback to revision {revision}, from {place}:");
    report.text.line(&heading);
    let mut prompt = Prompt::default();
    let mut previews = 0;
    let mut plan = loop {
        wait_for_passes(ctx, &selection, &mut earlier).await?;
        let awaited = earlier.passes();
        let plan = preview(ctx, &selection, &mut earlier, report).await?;
        previews += 1;
        if !earlier.has_keys {
            return report_no_match(&selection, revision);
        }
        if is_dry_run {
            return Ok(());
        }
        if report.planned() == 0 {
            return report.check_complete();
        }
        prompt.confirm(&ctx.flags, "Write these changes?").await?;
        if plan.stopped.is_empty() {
            break plan;
        }
        let passes = earlier.read_passes(ctx, &selection).await?;
        if passes.last_deletion <= awaited.last_deletion || previews == PREVIEWS_MAX {
            break plan;
        }
        *report = Report::new(&ctx.flags);
        report
            .text
            .line("Kubernetes has deleted more in the meantime. This is the new plan:");
        earlier = earlier.discard_plan(&selection);
    };
    let is_in_pass = !plan.stopped.is_empty() && earlier.passes().is_running;
    let reversal = Reversal::begin(ctx, &selection, &plan, report).await?;
    let stopped = plan.stopped.clone();
    let must_follow_up = !stopped.is_empty() && earlier.can_follow_up();
    let rerun_flags = if is_searched && must_follow_up {
        format!(" with --only-deleted --to-revision {revision}")
    } else if ctx.flags.is_given(&TO_TIME) {
        format!(" with --to-revision {revision} instead of --to-time")
    } else {
        String::new()
    };
    *unfinished = Some(Unfinished {
        rerun_flags: rerun_flags.clone(),
        reversal: reversal.command.clone(),
    });
    apply(&Cluster(ctx), &mut plan, report).await?;
    let mut plans = vec![plan];
    if must_follow_up {
        earlier.follow_up(stopped);
        plans.extend(follow_up(ctx, &selection, earlier, report).await?);
    }
    plans.retain(|plan| plan.ending_pods().next().is_some());
    if !plans.is_empty() {
        let notice = "Waiting up to five minutes for terminating pods, which can only come back after their end";
        report.text.line(notice);
    }
    for plan in plans {
        replace_pods(&Cluster(ctx), plan, report).await?;
    }
    *unfinished = None;
    report
        .text
        .line(&format!("Keys rolled back: {}", report.written));
    reversal.show(ctx, &selection, report).await?;
    report.check_complete()?;
    if is_in_pass {
        return Err(Failure::error(format!(
            "all keys are back, but Kubernetes has not finished its pass over a namespace, and may still delete some. Once its controller manager runs normally, rerun the command{rerun_flags}"
        )));
    }
    Ok(())
}

/// Shows the plan, and returns it.
async fn preview<'a>(
    ctx: &'a Connected,
    selection: &Selection,
    earlier: &mut Earlier<'a>,
    report: &mut Report,
) -> Outcome<Plan> {
    let plan = earlier.plan(ctx, selection, report).await?;
    report.revision = Some(earlier.old.revision());
    report.source = Some(earlier.old.origin().name());
    report.show_counts();
    if report.needs_manifests {
        let command = manifests::command(selection) + &earlier.arguments(&ctx.flags);
        let flags = Destination::find(ctx).await.flags;
        report
            .text
            .line(&format!("To get the manifests: {command}{flags}"));
    }
    Ok(plan)
}

/// Waits while Kubernetes is in the middle of emptying a selected namespace, as long as that makes progress.
async fn wait_for_passes(
    ctx: &Connected,
    selection: &Selection,
    earlier: &mut Earlier<'_>,
) -> Outcome {
    let mut seen = None;
    let mut quiet_looks = 0;
    while quiet_looks < QUIET_FOLLOW_UPS {
        let passes = earlier.read_passes(ctx, selection).await?;
        if !passes.is_running {
            break;
        }
        quiet_looks = match seen.replace(passes) == Some(passes) {
            true => quiet_looks + 1,
            false => 0,
        };
        show_progress("waiting until Kubernetes has finished its pass over a namespace");
        tokio::time::sleep(FOLLOW_UP_INTERVAL).await;
    }
    Ok(())
}

/// Brings back each object that Kubernetes still deletes after its deletion was stopped, until that has ended. Returns the plans that
/// still have pods to replace.
async fn follow_up<'a>(
    ctx: &'a Connected,
    selection: &Selection,
    mut earlier: Earlier<'a>,
    report: &mut Report,
) -> Outcome<Vec<Plan>> {
    let mut unfinished = Vec::new();
    let mut quiet_looks = 0;
    while quiet_looks < QUIET_FOLLOW_UPS {
        show_progress("waiting until Kubernetes has stopped deleting");
        tokio::time::sleep(FOLLOW_UP_INTERVAL).await;
        earlier = earlier.select(selection);
        let mut plan = earlier.plan(ctx, selection, report).await?;
        let written_before = report.written;
        apply(&Cluster(ctx), &mut plan, report).await?;
        if plan.ending_pods().next().is_some() {
            unfinished.push(plan);
        }
        quiet_looks = match report.written > written_before {
            true => 0,
            false => quiet_looks + 1,
        };
    }
    Ok(unfinished)
}

/// Returns true if the member has refused the writes as a shadow. Only root finds that out before.
fn is_refused_by_shadow(outcome: &Outcome) -> bool {
    let message = outcome
        .as_ref()
        .err()
        .and_then(|failure| failure.message.as_ref());
    message.is_some_and(|message| message.contains("is a shadow and is read-only"))
}

/// Returns the error for an undo at a shadow, with the same command for its source. The two have the same revisions.
fn refusal_of_shadow(
    ctx: &Connected,
    selection: &Selection,
    earlier: &Earlier<'_>,
    source: &Destination,
) -> Failure {
    let mut command = format!("quoratectl undo {}", selection.arguments());
    for flag in [&ONLY_CHANGED, &WITH_LEASES, &WITH_UNREADABLE] {
        if ctx.flags.get(flag) {
            command += &format!(" --{}", flag.name());
        }
    }
    Failure::error(format!(
        "this member is a shadow, so nothing was changed. Run this on its source, with your credentials for that:\n{command}{}{}",
        earlier.arguments(&ctx.flags),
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
