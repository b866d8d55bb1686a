//! The commands of `downgrade`.

use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::{DowngradeRequest, DowngradeResponse};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::terminal::print;

pub(crate) const COMMAND: Command = Command::parent(
    "downgrade <TARGET_VERSION>",
    "Manages a cluster downgrade",
    &[CANCEL, ENABLE, VALIDATE],
)
.under(Heading::Maintenance);

const CANCEL: Command = Command::new("cancel", "Cancels the current downgrade", |call| {
    block_on(downgrade(call, DowngradeAction::Cancel))
});

const ENABLE: Command = Command::new("enable <TARGET_VERSION>", "Starts a downgrade", |call| {
    block_on(downgrade(call, DowngradeAction::Enable))
});

const VALIDATE: Command = Command::new(
    "validate <TARGET_VERSION>",
    "Checks that a downgrade is possible",
    |call| block_on(downgrade(call, DowngradeAction::Validate)),
);

/// Runs `downgrade enable`, `cancel` or `validate`, as `action` says.
async fn downgrade(invocation: Invocation, action: DowngradeAction) -> Outcome {
    let what = &action.as_str_name().to_lowercase();
    if action != DowngradeAction::Cancel && invocation.args.is_empty() {
        return Err(Failure::bad_args("TARGET_VERSION not provided"));
    }
    if action != DowngradeAction::Cancel && invocation.args.len() > 1 {
        return Err(Failure::bad_args("too many arguments"));
    }
    let ctx = invocation.connect().await?;
    let version = ctx
        .args
        .first()
        .map(|v| String::from_utf8_lossy(v).into_owned());
    let request = DowngradeRequest {
        action: action.into(),
        version: version.unwrap_or_default(),
    };
    let answer: DowngradeResponse = ctx
        .write("Maintenance/Downgrade", request, ctx.deadline())
        .await?;
    print(&ctx.printer.downgrade(what, &answer)?);
    Ok(())
}
