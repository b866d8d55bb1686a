//! The command `del`, which is also a line of a transaction.

use std::time::Duration;

use quorate_proto::etcdserverpb::DeleteRangeRequest;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::{Flag, Flags};
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::go::quote::quote;
use crate::shared::flags::{FROM_KEY, PREFIX, PREV_KV};
use crate::shared::key_range::{PREFIX_AND_FROM_KEY, key_and_range_end};
use crate::terminal::{print, print_error};

const RANGE: Flag<bool> = Flag::new("range", "delete a range without the warning delay");

pub(crate) const COMMAND: Command = Command::new(
    "del [options] <key> [range_end]",
    "Deletes a key or the range of keys [key, range_end)",
    |call| block_on(del(call)),
)
.under(Heading::KeyValue)
.flags(&[&FROM_KEY, &PREFIX, &PREV_KV, &RANGE]);

async fn del(invocation: Invocation) -> Outcome {
    let request = request(&invocation.flags, &invocation.args).await?;
    let ctx = invocation.connect().await?;
    let answer = ctx.write("KV/DeleteRange", request, ctx.deadline()).await?;
    print(&ctx.printer.delete(&answer)?);
    Ok(())
}

/// Time that the user has to interrupt the deletion of a range.
const DELETE_PAUSE: Duration = Duration::from_secs(2);

/// Returns the request of `del`. If a range end is given without `--range`, first warns and pauses, so that the user
/// can cancel.
pub(crate) async fn request(flags: &Flags, args: &[Vec<u8>]) -> Outcome<DeleteRangeRequest> {
    let ([key] | [key, _]) = args else {
        let text = "del command needs one argument as key and an optional argument as range_end";
        return Err(Failure::bad_args(text));
    };
    if flags.get(&PREFIX) && flags.get(&FROM_KEY) {
        return Err(Failure::bad_args(PREFIX_AND_FROM_KEY));
    }
    let (first, range_end) = key_and_range_end(flags, key, args.get(1))?;
    if let Some(end) = args.get(1)
        && !flags.get(&RANGE)
    {
        print_error(&format!(
            "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds to cancel. \
             You can provide `--range` flag to avoid the delay.",
            quote(key),
            quote(end)
        ));
        tokio::time::sleep(DELETE_PAUSE).await;
    }
    Ok(DeleteRangeRequest {
        key: first,
        range_end,
        prev_kv: flags.get(&PREV_KV),
    })
}
