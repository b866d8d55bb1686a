//! Commands `endpoint health`, `status` and `hashkv`, `defrag` and `move-leader`, which call servers individually.

use std::rc::Rc;

use quorate_client::{CallError, Client, Deadline, RetryPolicy, Settings};
use quorate_go_std::strconv::parse_uint;
use quorate_proto::etcdserverpb::AlarmType;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, HashKvRequest,
    MemberListRequest, MemberListResponse, MoveLeaderRequest, MoveLeaderResponse, RangeRequest,
    RangeResponse, StatusRequest, StatusResponse,
};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::Instant;

use super::invocation::Connected;
use super::{Invocation, liveness};
use crate::failure::{Failure, Outcome, exit_status};
use crate::go::duration;
use crate::print::{EndpointResult, Format, Health};
use crate::terminal::{print, print_error};

const PERMISSION_DENIED: &str = "etcdserver: permission denied";

/// Returns the given endpoints, or with `--cluster` the client URLs of all members.
pub(super) async fn endpoints(ctx: &Connected) -> Outcome<Vec<String>> {
    if !ctx.flags.bool("cluster") {
        return Ok(ctx.settings.endpoints.clone());
    }
    let request = MemberListRequest { linearizable: true };
    let answer: Result<MemberListResponse, CallError> = ctx
        .client
        .call(
            "Cluster/MemberList",
            &request,
            ctx.deadline(),
            RetryPolicy::Repeatable,
        )
        .await;
    let answer = answer.map_err(|e| {
        Failure::error(format!(
            "failed to fetch endpoints from etcd cluster member list: {e}"
        ))
    })?;
    Ok(answer
        .members
        .into_iter()
        .flat_map(|m| m.client_ur_ls)
        .collect())
}

/// Creates a client for a single endpoint.
pub(super) async fn client_for_endpoint(
    settings: &Settings,
    endpoint: &str,
) -> Result<Client, CallError> {
    let mut settings = settings.clone();
    settings.endpoints = vec![endpoint.to_owned()];
    Client::new(settings).await
}

/// Creates a client for a single endpoint. A failed login ends the command with status 2.
async fn connect(ctx: &Connected, endpoint: &str) -> Outcome<Client> {
    let client = client_for_endpoint(&ctx.settings, endpoint).await;
    client.map_err(|e| Failure::new(exit_status::BAD_CONNECTION, e.to_string()))
}

/// Runs `endpoint health`. With `--liveness`, a failed check is excused if the member still accepts connections.
pub(super) async fn health(mut invocation: Invocation) -> Outcome {
    // `prepare` also sets flags from the environment, so it comes before they are read. Its error is deferred, so that
    // `--liveness` can excuse it too.
    let prepared = invocation.prepare().await;
    let flags = &invocation.flags;
    let liveness_addresses = flags.bool("liveness").then(|| liveness::addresses(flags));
    let check = async {
        let (settings, printer) = prepared?;
        check_all(invocation.connect_with(settings, printer).await?).await
    };
    let checked = check.await;
    if checked.is_err()
        && let Some(addresses) = liveness_addresses
        && liveness::is_listening(&addresses).await
    {
        print_error("the member is running, but does not pass the health check");
        return Ok(());
    }
    checked
}

/// Checks all endpoints in parallel, and prints them in the order of their responses. Fails if any is unhealthy.
async fn check_all(ctx: Connected) -> Outcome {
    let endpoints = endpoints(&ctx).await?;
    let settings = Rc::new(ctx.settings.clone());
    let timeout = ctx.flags.duration("command-timeout");
    let local = LocalSet::new();
    let mut checks = JoinSet::new();
    for endpoint in endpoints {
        let settings = Rc::clone(&settings);
        let check = async move {
            let answer =
                check_health(&settings, &endpoint, Instant::now().checked_add(timeout)).await;
            EndpointResult {
                endpoint,
                response: answer,
            }
        };
        checks.spawn_local_on(check, &local);
    }
    let mut answers = Vec::new();
    let collect = async {
        while let Some(Ok(answer)) = checks.join_next().await {
            answers.push(answer);
        }
    };
    local.run_until(collect).await;
    print(&ctx.printer.endpoint_health(&answers)?);
    let unhealthy: Vec<&EndpointResult<Health>> = answers
        .iter()
        .filter(|result| !result.response.error.is_empty())
        .collect();
    if ctx.printer.format == Format::Simple {
        for result in &unhealthy {
            print_error(&format!(
                "{} is unhealthy: failed to commit proposal: {}",
                result.endpoint, result.response.error
            ));
        }
    }
    if unhealthy.is_empty() {
        return Ok(());
    }
    Err(Failure::error("unhealthy cluster"))
}

/// Checks a server. It is healthy if it answers a linearizable read of the key `health`, even with a denied permission,
/// and has no alarms.
async fn check_health(settings: &Settings, endpoint: &str, deadline: Deadline) -> Health {
    let client = match client_for_endpoint(settings, endpoint).await {
        Ok(client) => client,
        Err(error) => {
            return Health {
                is_healthy: false,
                took: String::new(),
                error: error.to_string(),
            };
        }
    };
    let begun = Instant::now();
    let request = RangeRequest {
        key: "health".into(),
        ..RangeRequest::default()
    };
    let read: Result<RangeResponse, CallError> = client
        .call("KV/Range", &request, deadline, RetryPolicy::Repeatable)
        .await;
    let took = duration::format(begun.elapsed());
    let error = match read {
        Err(error) if !error.is(PERMISSION_DENIED) => error.to_string(),
        _ => alarms(&client, deadline).await,
    };
    Health {
        is_healthy: error.is_empty(),
        took,
        error,
    }
}

/// Returns a text that lists the active alarms, or says that they cannot be fetched. It is empty if there are none.
async fn alarms(client: &Client, deadline: Deadline) -> String {
    let answer: Result<AlarmResponse, CallError> = client
        .call(
            "Maintenance/Alarm",
            &AlarmRequest::default(),
            deadline,
            RetryPolicy::Repeatable,
        )
        .await;
    let Ok(answer) = answer else {
        return "Unable to fetch the alarm list".to_owned();
    };
    if answer.alarms.is_empty() {
        return String::new();
    }
    let names = answer.alarms.iter().map(|alarm| {
        let name = AlarmType::ALL
            .into_iter()
            .find(|kind| *kind == alarm.alarm())
            .map_or("UNKNOWN", |kind| kind.as_str_name());
        format!("{name} ")
    });
    format!("Active Alarm(s): {}", names.collect::<String>())
}

/// Prints the status of each endpoint that responds. Fails afterwards if any did not.
pub(super) async fn status(invocation: Invocation) -> Outcome {
    let is_quoratectl = invocation.is_quoratectl();
    let ctx = invocation.connect().await?;
    let names_releases =
        is_quoratectl && matches!(ctx.printer.format, Format::Simple | Format::Table);
    let mut answers = Vec::new();
    let mut failed = false;
    for endpoint in endpoints(&ctx).await? {
        let client = connect(&ctx, &endpoint).await?;
        match client
            .call(
                "Maintenance/Status",
                &StatusRequest::WITH_WARNINGS,
                ctx.deadline(),
                RetryPolicy::Repeatable,
            )
            .await
        {
            Ok(mut status @ StatusResponse { .. }) => {
                let release = std::mem::take(&mut status.release);
                let warnings = std::mem::take(&mut status.warnings);
                let release =
                    (names_releases && !release.is_empty()).then(|| format!("Quorate {release}"));
                // These go to standard error, so that standard output stays as scripts for etcdctl expect it.
                for line in release.into_iter().chain(warnings) {
                    print_error(&crate::terminal::escape_line(&format!(
                        "{endpoint}: {line}"
                    )));
                }
                answers.push(EndpointResult {
                    endpoint,
                    response: status,
                });
            }
            Err(error) => {
                failed = true;
                print_error(&format!(
                    "Failed to get the status of endpoint {endpoint} ({error})"
                ));
            }
        }
    }
    print(&ctx.printer.endpoint_status(&answers)?);
    if failed {
        return Err(Failure::silent(exit_status::ERROR));
    }
    Ok(())
}

/// Prints the hash of the key history of each endpoint that responds. Fails afterwards if any did not.
pub(super) async fn hash_kv(invocation: Invocation) -> Outcome {
    let ctx = invocation.connect().await?;
    let request = HashKvRequest {
        revision: ctx.flags.int("rev"),
    };
    let mut answers = Vec::new();
    let mut last_error = None;
    for endpoint in endpoints(&ctx).await? {
        let client = connect(&ctx, &endpoint).await?;
        match client
            .call(
                "Maintenance/HashKV",
                &request,
                ctx.deadline(),
                RetryPolicy::Repeatable,
            )
            .await
        {
            Ok(answer) => answers.push(EndpointResult {
                endpoint,
                response: answer,
            }),
            Err(error) => {
                print_error(&format!(
                    "Failed to get the hash of endpoint {endpoint} ({error})"
                ));
                last_error = Some(error);
            }
        }
    }
    print(&ctx.printer.endpoint_hash_kv(&answers)?);
    match last_error {
        Some(error) => Err(Failure::error(error.to_string())),
        None => Ok(()),
    }
}

/// Defragments the endpoints one after another. Goes on if a defragmentation fails, and then fails at the end.
pub(super) async fn defrag(invocation: Invocation) -> Outcome {
    let ctx = invocation.connect().await?;
    let mut failed = false;
    for endpoint in endpoints(&ctx).await? {
        let client = connect(&ctx, &endpoint).await?;
        let begun = Instant::now();
        let answer: Result<DefragmentResponse, CallError> = client
            .call(
                "Maintenance/Defragment",
                &DefragmentRequest {},
                ctx.deadline(),
                RetryPolicy::NonRepeatable,
            )
            .await;
        let took = duration::format(begun.elapsed());
        match answer {
            Ok(_) => print(
                format!("Finished defragmenting etcd member[{endpoint}]. took {took}\n").as_bytes(),
            ),
            Err(error) => {
                failed = true;
                print_error(&format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({error})"
                ));
            }
        }
    }
    if failed {
        return Err(Failure::silent(exit_status::ERROR));
    }
    Ok(())
}

/// Finds the leader among the given endpoints, and requests it to transfer its leadership.
pub(super) async fn move_leader(invocation: Invocation) -> Outcome {
    let [target] = invocation.args.as_slice() else {
        return Err(Failure::bad_args("move-leader command needs 1 argument"));
    };
    let target = parse_uint(target, 16).map_err(Failure::bad_args)?;
    let ctx = invocation.connect().await?;
    let deadline = ctx.deadline();
    for endpoint in &ctx.settings.endpoints {
        let client = connect(&ctx, endpoint).await?;
        let answer: Result<StatusResponse, CallError> = client
            .call(
                "Maintenance/Status",
                &StatusRequest::default(),
                deadline,
                RetryPolicy::Repeatable,
            )
            .await;
        let answer = answer.map_err(super::invocation::to_failure)?;
        let member_id = answer.header.map_or(0, |header| header.member_id);
        if member_id != answer.leader {
            continue;
        }
        let request = MoveLeaderRequest { target_id: target };
        let moved: Result<MoveLeaderResponse, CallError> = client
            .call(
                "Maintenance/MoveLeader",
                &request,
                deadline,
                RetryPolicy::NonRepeatable,
            )
            .await;
        let moved = moved.map_err(super::invocation::to_failure)?;
        print(&ctx.printer.move_leader(member_id, target, &moved)?);
        return Ok(());
    }
    let given = ctx.settings.endpoints.join(" ");
    Err(Failure::bad_args(format!(
        "no leader endpoint given at [{given}]"
    )))
}
