//! The command `compaction`.

use quorate_go_std::strconv::parse_int;
use quorate_proto::etcdserverpb::{CompactionRequest, CompactionResponse};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::terminal::print;

const PHYSICAL: Flag<bool> = Flag::new(
    "physical",
    "wait until old revisions are removed from storage",
);

pub(crate) const COMMAND: Command = Command::new(
    "compaction [options] <revision>",
    "Discards the history before a revision",
    |call| block_on(compaction(call)),
)
.under(Heading::KeyValue)
.flags(&[&PHYSICAL]);

async fn compaction(invocation: Invocation) -> Outcome {
    let [revision] = invocation.args.as_slice() else {
        return Err(Failure::bad_args("compaction command needs 1 argument"));
    };
    let request = CompactionRequest {
        revision: parse_int(revision, 10).map_err(Failure::error)?,
        physical: invocation.flags.get(&PHYSICAL),
    };
    let ctx = invocation.connect().await?;
    let _: CompactionResponse = ctx.write("KV/Compact", request, ctx.deadline()).await?;
    print(format!("compacted revision {}\n", request.revision).as_bytes());
    Ok(())
}
