//! The commands `shadow status` and `shadow promote`.
//!
//! A shadow is a member that keeps a read-only live copy of another cluster, its source. A promotion makes it an
//! ordinary member.

use std::fmt::Write as _;
use std::time::Duration;

use quorate_client::{CallError, Deadline, RetryPolicy};
use quorate_core::humanized;
use quorate_insight::doctor::{SHADOW_LACKS_PASSWORDS, SHADOW_PROVES};
use quorate_insight::operator::{
    ShadowPromoteRequest, ShadowPromoteResponse, ShadowStatusRequest, ShadowStatusResponse,
};
use quorate_insight::query::Failure as QueryFailure;
use quorate_insight::service::{NO_SHADOW, OPERATOR_PATH};
use tokio::time::Instant;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::global_flags::COMMAND_TIMEOUT;
use crate::cli::invocation::{Connected, Invocation};
use crate::commands::backup::moment;
use crate::failure::{Failure, Outcome};
use crate::go::duration;
use crate::shared::insight::print_either;
use crate::terminal::{escape_line, print_error};

const FORCE: Flag<bool> = Flag::new(
    "force",
    "promote without contacting the source; its latest writes may be lost",
);

pub(crate) const COMMAND: Command = Command::parent(
    "shadow <subcommand>",
    "Manages a shadow, a read-only live copy of another cluster",
    &[PROMOTE, STATUS],
)
.under(Heading::Maintenance);

const PROMOTE: Command = Command::new(
    "promote [options]",
    "Promotes the shadow to a regular member after verifying that it matches its source",
    |call| block_on(promote(call)),
)
.flags(&[&FORCE])
.quiet();

const STATUS: Command = Command::new(
    "status",
    "Shows lag, hash comparisons and sizes; fails unless the shadow is following its source",
    |call| block_on(status(call)),
)
.quiet();

/// Time limit of the restart after a promotion, unless `--command-timeout` is given. The promotion itself has none, because both sides
/// hash all their data.
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);
/// Pause between two looks at a member that restarts.
const RESTART_POLL: Duration = Duration::from_millis(50);
/// gRPC codes of a member that serves: `InvalidArgument`, `PermissionDenied`, `FailedPrecondition` and `Unauthenticated`.
const REFUSALS: [i32; 4] = [3, 7, 9, 16];

/// Runs `shadow status`: prints the status, and then fails unless the shadow is following its source.
async fn status(invocation: Invocation) -> Outcome {
    let ctx = connect(invocation).await?;
    let status = ask_status(&ctx, ctx.deadline()).await.map_err(failure)?;
    print_either(&ctx, &status, || describe(&status));
    match status.state == "following" {
        true => Ok(()),
        false => Err(Failure::error("the shadow is not following its source")),
    }
}

/// Runs `shadow promote`, and waits until the member has restarted as an ordinary one.
async fn promote(invocation: Invocation) -> Outcome {
    let ctx = connect(invocation).await?;
    // The status is read first, so that an unreachable member is reported after the normal timeout.
    // It also shows whether to warn about missing passwords below.
    let status = ask_status(&ctx, ctx.deadline()).await.map_err(failure)?;
    let deadline = match ctx.flags.is_given(&COMMAND_TIMEOUT) {
        true => ctx.deadline(),
        false => None,
    };
    let request = ShadowPromoteRequest {
        force: ctx.flags.get(&FORCE),
    };
    let path = format!("{OPERATOR_PATH}ShadowPromote");
    let call = ctx
        .client
        .call(&path, &request, deadline, RetryPolicy::NonRepeatable);
    let promoted: ShadowPromoteResponse = call.await.map_err(failure)?;
    let deadline = deadline.or(Instant::now().checked_add(RESTART_TIMEOUT));
    wait_for_restart(&ctx, deadline).await?;
    print_either(&ctx, promoted, || describe_promotion(promoted));
    if request.force && status.lacks_passwords {
        print_error(&format!("Warning: {SHADOW_LACKS_PASSWORDS}"));
    }
    Ok(())
}

async fn connect(invocation: Invocation) -> Outcome<Connected> {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args(
            "this command takes no arguments; specify the shadow with --endpoints",
        ));
    }
    invocation.connect().await
}

pub(crate) async fn ask_status(
    ctx: &Connected,
    deadline: Deadline,
) -> Result<ShadowStatusResponse, CallError> {
    let path = format!("{OPERATOR_PATH}ShadowStatus");
    let request = ShadowStatusRequest {};
    ctx.client
        .call(&path, &request, deadline, RetryPolicy::NonRepeatable)
        .await
}

/// Converts the error of a call. A server that lacks the method is reported as not being a shadow.
fn failure(error: CallError) -> Failure {
    match error {
        CallError::Status(status) if i32::from(status.code()) == QueryFailure::UNIMPLEMENTED => {
            Failure::error(NO_SHADOW)
        }
        CallError::Status(status) => Failure::error(escape_line(status.message())),
        error => Failure::from(error),
    }
}

/// Polls until the promoted member has restarted and serves as an ordinary one. Fails if it comes back as a shadow, or
/// at `deadline`.
async fn wait_for_restart(ctx: &Connected, deadline: Deadline) -> Outcome {
    while deadline.is_none_or(|deadline| Instant::now() < deadline) {
        match ask_status(ctx, deadline).await {
            // An ordinary member refuses this method. It may also refuse the caller, since it now has the source's users.
            Err(CallError::Status(status)) if REFUSALS.contains(&i32::from(status.code())) => {
                return Ok(());
            }
            Ok(status) if status.state != "promoting" => {
                return Err(Failure::error(
                    "the member exited before the promotion finished and is still a shadow; check its log",
                ));
            }
            _ => tokio::time::sleep(RESTART_POLL).await,
        }
    }
    Err(Failure::error(
        "the promotion is committed, but the member is not serving yet; check its log",
    ))
}

/// Returns a time in whole seconds, or in milliseconds if it is short.
fn span(ms: u64) -> String {
    let shown_ms = if ms < 10_000 { ms } else { ms / 1_000 * 1_000 };
    duration::format(Duration::from_millis(shown_ms))
}

/// Returns the output of `shadow status`: a labelled line for each value that is known.
fn describe(status: &ShadowStatusResponse) -> String {
    let source = status.source_endpoints.join(",");
    let quota = status.quota_bytes;
    let version = match &status.source_version[..] {
        "" => String::new(),
        version => format!(", version {version}"),
    };
    let cluster = format!("{source} (cluster {:x}{version})", status.source_cluster_id);
    let cause = match &status.state[..] {
        "following" => "last failure:",
        _ => "reason:",
    };
    let mut lines = vec![
        ("state:", status.state.clone()),
        (cause, status.reason.clone()),
        ("source:", cluster),
    ];
    lines.extend(figures(status));
    if quota > 0 && status.database_bytes > quota {
        let problem = format!(
            "the data exceeds --quota-backend-bytes, which is {}",
            humanized(quota)
        );
        lines.push(("problem:", problem));
    }
    if status.lacks_passwords {
        lines.push(("problem:", SHADOW_LACKS_PASSWORDS.to_owned()));
    }
    for error in &status.source_errors {
        lines.push(("source error:", error.clone()));
    }
    let mut text = String::new();
    for (name, value) in lines.iter().filter(|(_, value)| !value.is_empty()) {
        let _ = writeln!(text, "{name:<15}{}", escape_line(value));
    }
    let source = escape_line(&source);
    format!(
        "{text}\n{SHADOW_PROVES}\nTo check the source, run `quoratectl --endpoints {source} doctor`.\n"
    )
}

/// Returns the labelled lines of `shadow status` on progress, hashes, size and write rate. A value that is not known is
/// empty.
fn figures(status: &ShadowStatusResponse) -> [(&'static str, String); 6] {
    let ago = |unix_ms| span(status.now_unix_ms.saturating_sub(unix_ms));
    let is_source_known = status.source_revision > 0;
    let since = format!(
        "{}, {} ago (snapshots: {})",
        moment::format(status.since_unix_ms),
        ago(status.since_unix_ms),
        status.copies
    );
    let lag = format!(
        "in sync with the source as of {} ago",
        ago(status.complete_unix_ms)
    );
    let hashes = match status.compared_unix_ms {
        0 => "not compared yet".to_owned(),
        compared_ms => format!(
            "equal at revision {}, {} ago (comparisons: {})",
            status.compared_revision,
            ago(compared_ms),
            status.comparisons
        ),
    };
    let mut revision = status.revision.to_string();
    let mut size = humanized(status.database_bytes);
    let mut rate = String::new();
    if is_source_known {
        revision += &format!("; the source has {}", status.source_revision);
        size += &format!(
            "; the source has {}",
            humanized(status.source_database_bytes)
        );
        rate = format!(
            "up to {} revisions per second",
            status.peak_revisions_per_second
        );
    }
    [
        ("since:", since),
        ("revision:", revision),
        ("lag:", lag),
        ("hashes:", hashes),
        ("size in use:", size),
        ("write rate:", rate),
    ]
}

/// Returns the output of `shadow promote`. A forced promotion is recognized by its raised revision.
fn describe_promotion(promoted: ShadowPromoteResponse) -> String {
    let copied = promoted.copied_revision;
    let revision = promoted.revision;
    let how = match copied == revision {
        true => format!(
            "Promoted at revision {revision}, with the same hash as the source. History and watches continue."
        ),
        false => format!(
            "Promoted by force after revision {copied}. The copy is {} old and lacks any later writes to the source.\nThe revision is now {revision} and all history is compacted, so clients must read their keys again.",
            span(promoted.age_ms)
        ),
    };
    format!(
        "{how}\nThe source accepts writes until you stop it, but they no longer reach this member.\nRemove --shadow-of from this member's flags, then add more members with --join.\n"
    )
}
