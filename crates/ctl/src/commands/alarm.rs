//! Commands `alarm list` and `alarm disarm`.

use quorate_client::{CallError, Deadline};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmRequest, AlarmResponse};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};

use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome};
use crate::terminal::print;

pub(crate) const COMMAND: Command = Command::parent(
    "alarm <subcommand>",
    "Lists and clears alarms",
    &[DISARM, LIST],
)
.under(Heading::Maintenance);

const DISARM: Command = Command::new("disarm", "Clears all alarms", |call| block_on(disarm(call)));

const LIST: Command = Command::new("list", "Lists all alarms", |call| block_on(list(call)));

async fn list(invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args("alarm list command accepts no arguments"));
    }
    let ctx = invocation.connect().await?;
    let answer = fetch(&ctx, ctx.deadline()).await?;
    print(&ctx.printer.alarm(&answer)?);
    Ok(())
}

/// Returns all alarms of the cluster.
pub(crate) async fn fetch(ctx: &Connected, deadline: Deadline) -> Result<AlarmResponse, CallError> {
    ctx.read("Maintenance/Alarm", AlarmRequest::default(), deadline)
        .await
}

/// Runs `alarm disarm`: deactivates each raised alarm, and prints those that were cleared.
async fn disarm(invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args(
            "alarm disarm command accepts no arguments",
        ));
    }
    let ctx = invocation.connect().await?;
    let deadline = ctx.deadline();
    let raised = fetch(&ctx, deadline).await?;
    // The printed response combines several responses, and has no header.
    let mut cleared = AlarmResponse::default();
    for alarm in raised.alarms {
        let request = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        let answer: AlarmResponse = ctx.write("Maintenance/Alarm", request, deadline).await?;
        cleared.alarms.extend(answer.alarms);
    }
    print(&ctx.printer.alarm(&cleared)?);
    Ok(())
}
