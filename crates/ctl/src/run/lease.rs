//! Commands `lease grant`, `revoke`, `timetolive`, `list` and `keep-alive`.

use std::time::Duration;

use quorate_client::{CallError, RetryPolicy, STREAM_QUEUE_MAX, is_unreached};
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest,
};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Invocation;
use super::invocation::Connected;
use crate::failure::{Failure, Outcome, exit_status};
use crate::go::number::parse_int;
use crate::print::Format;
use crate::terminal::print;

const NOT_FOUND: &str = "etcdserver: requested lease not found";
/// Pause before a broken keep-alive stream is opened again.
const REOPEN_PAUSE: Duration = Duration::from_millis(500);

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

pub(super) async fn grant(invocation: Invocation) -> Outcome {
    let [ttl] = invocation.args.as_slice() else {
        return Err(Failure::bad_args("lease grant command needs TTL argument"));
    };
    let ttl = parse_int(ttl, 10).map_err(|e| Failure::bad_args(format!("bad TTL ({e})")))?;
    let s = invocation.connect().await?;
    let request = LeaseGrantRequest { ttl, id: 0 };
    let answer: Result<LeaseGrantResponse, CallError> = s
        .client
        .call(
            "Lease/LeaseGrant",
            &request,
            s.deadline(),
            RetryPolicy::NonRepeatable,
        )
        .await;
    let answer = answer.map_err(|e| Failure::error(format!("failed to grant lease ({e})")))?;
    print(&s.printer.lease_grant(&answer)?);
    Ok(())
}

pub(super) async fn revoke(invocation: Invocation) -> Outcome {
    let id = lease_id(&invocation.args, "lease revoke command needs 1 argument")?;
    let s = invocation.connect().await?;
    let request = LeaseRevokeRequest { id };
    let answer: Result<LeaseRevokeResponse, CallError> = s
        .client
        .call(
            "Lease/LeaseRevoke",
            &request,
            s.deadline(),
            RetryPolicy::NonRepeatable,
        )
        .await;
    let answer = answer.map_err(|e| Failure::error(format!("failed to revoke lease ({e})")))?;
    let line = format!("lease {id:016x} revoked");
    print(
        &s.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

pub(super) async fn time_to_live(invocation: Invocation) -> Outcome {
    let id = lease_id(
        &invocation.args,
        "lease timetolive command needs lease ID as argument",
    )?;
    let keys = invocation.flags.bool("keys");
    let s = invocation.connect().await?;
    let request = LeaseTimeToLiveRequest { id, keys };
    let answer = s
        .client
        .call(
            "Lease/LeaseTimeToLive",
            &request,
            None,
            RetryPolicy::Repeatable,
        )
        .await;
    print(
        &s.printer
            .lease_time_to_live(&answer.map_err(bad_connection)?, keys)?,
    );
    Ok(())
}

pub(super) async fn list(invocation: Invocation) -> Outcome {
    let s = invocation.connect().await?;
    let answer = s
        .client
        .call(
            "Lease/LeaseLeases",
            &LeaseLeasesRequest {},
            None,
            RetryPolicy::Repeatable,
        )
        .await;
    print(&s.printer.lease_list(&answer.map_err(bad_connection)?)?);
    Ok(())
}

pub(super) async fn keep_alive(invocation: Invocation) -> Outcome {
    let id = lease_id(
        &invocation.args,
        "lease keep-alive command needs lease ID as argument",
    )?;
    let s = invocation.connect().await?;
    if s.flags.bool("once") {
        return keep_alive_once(&s, id).await;
    }
    renew_until_ended(&s, id, |answer| {
        print(&s.printer.lease_keep_alive(answer)?);
        Ok(())
    })
    .await?;
    if s.printer.format == Format::Simple {
        print(format!("lease {id:016x} expired or revoked.\n").as_bytes());
    }
    Ok(())
}

/// Renews a lease until it expires or is revoked, and reopens the stream if it breaks. Calls `show` with each
/// successful renewal.
pub(super) async fn renew_until_ended(
    s: &Connected,
    id: i64,
    show: impl Fn(&LeaseKeepAliveResponse) -> Outcome,
) -> Outcome {
    // The TTL of the lease is unknown until the first response.
    let mut expires: Option<Instant> = None;
    while expires.is_none_or(|at| Instant::now() < at) {
        match renew(s, id, &mut expires, &show).await? {
            StopReason::Expired => break,
            StopReason::Broken => tokio::time::sleep(REOPEN_PAUSE).await,
        }
    }
    Ok(())
}

/// Renews a lease once and prints the response. Retries without limit while no server is reached; fails if the lease
/// does not exist.
async fn keep_alive_once(s: &Connected, id: i64) -> Outcome {
    loop {
        let (_sender, mut answers) = match open(s, id).await {
            Ok(open) => open,
            Err(CallError::Status(status)) if is_unreached(&status) => {
                s.client.drop_channel();
                tokio::time::sleep(REOPEN_PAUSE).await;
                continue;
            }
            Err(error) => return Err(bad_connection(error)),
        };
        match answers.message().await {
            Ok(Some(answer)) if answer.ttl <= 0 => {
                return Err(Failure::new(exit_status::BAD_CONNECTION, NOT_FOUND));
            }
            Ok(Some(answer)) => {
                print(&s.printer.lease_keep_alive(&answer)?);
                return Ok(());
            }
            Err(status) if !is_unreached(&status) => {
                return Err(bad_connection(CallError::Status(status)));
            }
            Ok(None) | Err(_) => {
                s.client.drop_channel();
                tokio::time::sleep(REOPEN_PAUSE).await;
            }
        }
    }
}

type Renewals = (
    mpsc::Sender<LeaseKeepAliveRequest>,
    tonic::Streaming<LeaseKeepAliveResponse>,
);

/// Opens a keep-alive stream and sends the first request.
async fn open(s: &Connected, id: i64) -> Result<Renewals, CallError> {
    let (sender, requests) = mpsc::channel(STREAM_QUEUE_MAX);
    sender
        .try_send(LeaseKeepAliveRequest { id })
        .expect("a new queue has room");
    let answers = s
        .client
        .stream("Lease/LeaseKeepAlive", requests, false)
        .await?;
    Ok((sender, answers))
}

/// Reason why a keep-alive stream ended.
enum StopReason {
    Expired,
    Broken,
}

/// Waits for `future`. Returns `None` if there is a deadline, and it passes first.
async fn until<T>(deadline: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
    match deadline {
        Some(at) => tokio::time::timeout_at(at, future).await.ok(),
        None => Some(future.await),
    }
}

/// Renews a lease on one stream, each time after a third of its TTL, until the lease ends or the stream breaks. Keeps
/// the time of expiry in `expires`, and calls `show` with each renewal.
async fn renew(
    s: &Connected,
    id: i64,
    expires: &mut Option<Instant>,
    show: &impl Fn(&LeaseKeepAliveResponse) -> Outcome,
) -> Outcome<StopReason> {
    // Opening waits for a reachable server, and others may get the lease's lock meanwhile.
    let Some(opened) = until(*expires, open(s, id)).await else {
        return Ok(StopReason::Expired);
    };
    let Ok((sender, mut answers)) = opened else {
        s.client.drop_channel();
        return Ok(StopReason::Broken);
    };
    loop {
        let answer = match until(*expires, answers.message()).await {
            None => return Ok(StopReason::Expired),
            Some(Ok(Some(answer))) => answer,
            Some(Ok(None)) => return Ok(StopReason::Broken),
            Some(Err(status)) if is_unreached(&status) => {
                s.client.drop_channel();
                return Ok(StopReason::Broken);
            }
            Some(Err(status)) => return Err(bad_connection(CallError::Status(status))),
        };
        if answer.ttl <= 0 {
            return Ok(StopReason::Expired);
        }
        show(&answer)?;
        let life = Duration::from_secs(answer.ttl.unsigned_abs());
        *expires = Instant::now().checked_add(life);
        tokio::time::sleep(life / 3).await;
        if sender.send(LeaseKeepAliveRequest { id }).await.is_err() {
            return Ok(StopReason::Broken);
        }
    }
}
