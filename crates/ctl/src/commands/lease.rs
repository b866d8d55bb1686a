//! Commands `lease grant`, `revoke`, `timetolive`, `list` and `keep-alive`.

use quorate_client::CallError;
use quorate_go_std::strconv::parse_int;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseRevokeResponse, LeaseTimeToLiveRequest,
};
use tokio::sync::mpsc;
use tokio::task::JoinError;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome, exit_status};
use crate::print::Format;
use crate::shared::renewal::{Lease, LeaseEnd, Renewal, Validity};
use crate::terminal::{print, try_print};

const KEYS: Flag<bool> = Flag::new("keys", "also list attached keys");
const ONCE: Flag<bool> = Flag::new("once", "renew once and exit");

pub(crate) const COMMAND: Command = Command::parent(
    "lease <subcommand>",
    "Grants, renews, shows and revokes leases",
    &[GRANT, KEEP_ALIVE, LIST, REVOKE, TIMETOLIVE],
)
.under(Heading::KeyValue);

const GRANT: Command = Command::new("grant <ttl>", "Grants a lease", |call| {
    block_on(grant(call))
});

const KEEP_ALIVE: Command = Command::new(
    "keep-alive [options] <leaseID>",
    "Keeps a lease alive",
    |call| block_on(keep_alive(call)),
)
.flags(&[&ONCE]);

const LIST: Command = Command::new("list", "Lists all leases", |call| block_on(list(call)));

const REVOKE: Command = Command::new("revoke <leaseID>", "Revokes a lease", |call| {
    block_on(revoke(call))
});

const TIMETOLIVE: Command =
    Command::new("timetolive <leaseID> [options]", "Shows a lease", |call| {
        block_on(time_to_live(call))
    })
    .flags(&[&KEYS]);

const NOT_FOUND: &str = "etcdserver: requested lease not found";
/// Maximum number of renewals that wait to be printed. Further ones are not printed.
const UNPRINTED_MAX: usize = 16;

/// Parses the only argument as a hexadecimal lease ID. `missing` is the error text for another number of arguments.
fn lease_id(args: &[Vec<u8>], missing: &str) -> Outcome<i64> {
    let [id] = args else {
        return Err(Failure::bad_args(missing));
    };
    parse_int(id, 16)
        .map_err(|e| Failure::bad_args(format!("bad lease ID arg ({e}), expecting ID in Hex")))
}

fn bad_connection(error: CallError) -> Failure {
    Failure::new(exit_status::BAD_CONNECTION, error.to_string())
}

async fn grant(invocation: Invocation) -> Outcome {
    let [ttl] = invocation.args.as_slice() else {
        return Err(Failure::bad_args("lease grant command needs TTL argument"));
    };
    let ttl = parse_int(ttl, 10).map_err(|e| Failure::bad_args(format!("bad TTL ({e})")))?;
    let ctx = invocation.connect().await?;
    let request = LeaseGrantRequest { ttl, id: 0 };
    let answer: Result<LeaseGrantResponse, CallError> =
        ctx.write("Lease/LeaseGrant", request, ctx.deadline()).await;
    let answer = answer.map_err(|e| Failure::error(format!("failed to grant lease ({e})")))?;
    print(&ctx.printer.lease_grant(&answer)?);
    Ok(())
}

async fn revoke(invocation: Invocation) -> Outcome {
    let id = lease_id(&invocation.args, "lease revoke command needs 1 argument")?;
    let ctx = invocation.connect().await?;
    let request = LeaseRevokeRequest { id };
    let answer: Result<LeaseRevokeResponse, CallError> = ctx
        .write("Lease/LeaseRevoke", request, ctx.deadline())
        .await;
    let answer = answer.map_err(|e| Failure::error(format!("failed to revoke lease ({e})")))?;
    let line = format!("lease {id:016x} revoked");
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

async fn time_to_live(invocation: Invocation) -> Outcome {
    let id = lease_id(
        &invocation.args,
        "lease timetolive command needs lease ID as argument",
    )?;
    let keys = invocation.flags.get(&KEYS);
    let ctx = invocation.connect().await?;
    let request = LeaseTimeToLiveRequest { id, keys };
    let answer = ctx.read("Lease/LeaseTimeToLive", request, None).await;
    print(
        &ctx.printer
            .lease_time_to_live(&answer.map_err(bad_connection)?, keys)?,
    );
    Ok(())
}

async fn list(invocation: Invocation) -> Outcome {
    let ctx = invocation.connect().await?;
    let answer = ctx
        .read("Lease/LeaseLeases", LeaseLeasesRequest {}, None)
        .await;
    print(&ctx.printer.lease_list(&answer.map_err(bad_connection)?)?);
    Ok(())
}

/// Runs `lease keep-alive`: renews a lease until it expires or is revoked, or only once with `--once`.
async fn keep_alive(invocation: Invocation) -> Outcome {
    let id = lease_id(
        &invocation.args,
        "lease keep-alive command needs lease ID as argument",
    )?;
    let ctx = invocation.connect().await?;
    let lease = Lease::new(&ctx.client, id);
    let end = match lease.begin().await {
        Ok(first) if ctx.flags.get(&ONCE) => {
            print(&ctx.printer.lease_keep_alive(&first.response)?);
            return Ok(());
        }
        Err(LeaseEnd::NotFound) if ctx.flags.get(&ONCE) => {
            return Err(Failure::new(exit_status::BAD_CONNECTION, NOT_FOUND));
        }
        Err(end) => end,
        Ok(first) => renew_and_print(&ctx, &lease, first).await?,
    };
    if let LeaseEnd::Refused(error) = end {
        return Err(bad_connection(error));
    }
    if ctx.printer.format == Format::Simple {
        print(format!("lease {id:016x} expired or revoked.\n").as_bytes());
    }
    Ok(())
}

/// Keeps a lease alive after its `first` renewal, and prints each response. Returns how the lease ended. If no
/// renewal is confirmed, it keeps trying until the last confirmed TTL has run out.
async fn renew_and_print(ctx: &Connected, lease: &Lease<'_>, first: Renewal) -> Outcome<LeaseEnd> {
    // Another thread prints, so that the lease stays alive while nobody reads the output.
    let (sender, lines) = mpsc::channel(UNPRINTED_MAX);
    let mut printing = tokio::task::spawn_blocking(move || print_lines(lines));
    // If the printing thread falls `UNPRINTED_MAX` lines behind, the response is not printed.
    let show = |response| drop(sender.try_send(ctx.printer.lease_keep_alive(&response)));
    let join_failure = |error: JoinError| Failure::error(error.to_string());
    let end = tokio::select! {
        end = lease.keep_alive(first, Validity::end, show) => end,
        printed = &mut printing => {
            let printed = printed.map_err(join_failure)?;
            return Err(printed.expect_err("only a failure ends the printing while its sender exists"));
        }
    };
    drop(sender);
    printing.await.map_err(join_failure)??;
    Ok(end)
}

/// Prints lines until the sender is dropped. Only the first line fails at once if it cannot be written. A later write
/// error is returned at the end, because a closed terminal or a full disk must not end the lease.
fn print_lines(mut lines: mpsc::Receiver<Outcome<Vec<u8>>>) -> Outcome {
    if let Some(first) = lines.blocking_recv() {
        try_print(&first?)?;
    }
    let mut printed = Ok(());
    while let Some(line) = lines.blocking_recv() {
        printed = printed.and(try_print(&line?));
    }
    printed
}
