//! The command `move-leader`.

use quorate_client::RetryPolicy;
use quorate_go_std::strconv::parse_uint;
use quorate_proto::etcdserverpb::{
    MoveLeaderRequest, MoveLeaderResponse, StatusRequest, StatusResponse,
};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::invocation::Invocation;

use crate::failure::{Failure, Outcome};
use crate::shared::endpoints::connect;
use crate::terminal::print;

pub(crate) const COMMAND: Command = Command::new(
    "move-leader <transferee-member-id>",
    "Transfers leadership to another member",
    |call| block_on(move_leader(call)),
)
.under(Heading::Maintenance);

/// Finds the leader among the given endpoints, and requests it to transfer its leadership.
async fn move_leader(invocation: Invocation) -> Outcome {
    let [target] = invocation.args.as_slice() else {
        return Err(Failure::bad_args("move-leader command needs 1 argument"));
    };
    let target = parse_uint(target, 16).map_err(Failure::bad_args)?;
    let ctx = invocation.connect().await?;
    let deadline = ctx.deadline();
    for endpoint in &ctx.settings.endpoints {
        let client = connect(&ctx, endpoint).await?;
        let answer: StatusResponse = client
            .call(
                "Maintenance/Status",
                &StatusRequest::default(),
                deadline,
                RetryPolicy::Repeatable,
            )
            .await?;
        let member_id = answer.header.map_or(0, |header| header.member_id);
        if member_id != answer.leader {
            continue;
        }
        let request = MoveLeaderRequest { target_id: target };
        let moved: MoveLeaderResponse = client
            .call(
                "Maintenance/MoveLeader",
                &request,
                deadline,
                RetryPolicy::NonRepeatable,
            )
            .await?;
        print(&ctx.printer.move_leader(member_id, target, &moved)?);
        return Ok(());
    }
    let given = ctx.settings.endpoints.join(" ");
    Err(Failure::bad_args(format!(
        "no leader endpoint given at [{given}]"
    )))
}
