//! The commands of `endpoint`, which call servers individually.

mod liveness;

use std::rc::Rc;

use quorate_client::{CallError, Client, Deadline, RetryPolicy, Settings};
use quorate_proto::etcdserverpb::AlarmType;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, HashKvRequest, RangeRequest, RangeResponse, StatusRequest,
    StatusResponse,
};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::Instant;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::global_flags::COMMAND_TIMEOUT;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome, exit_status};
use crate::go::duration;
use crate::print::{EndpointResult, Format, Health};
use crate::shared::endpoints::{client_for_endpoint, connect, endpoints};
use crate::shared::flags::WHOLE_CLUSTER;
use crate::terminal::{print, print_error};

const LIVENESS: Flag<bool> = Flag::new(
    "liveness",
    "also succeed if a member only accepts connections, for example while it waits for a quorum",
);
const REV: Flag<i64> = Flag::new("rev", "last revision to hash (default: the latest)");

pub(crate) const COMMAND: Command = Command::parent(
    "endpoint <subcommand>",
    "Inspects the given endpoints",
    &[HASHKV, HEALTH, STATUS],
)
.under(Heading::Maintenance)
.persistent(&[&WHOLE_CLUSTER]);

const HASHKV: Command = Command::new("hashkv", "Prints the hash of the key history", |call| {
    block_on(hash_kv(call))
})
.flags(&[&REV]);

const HEALTH: Command = Command::new("health", "Checks endpoint health", |call| {
    block_on(health(call))
})
.flags(&[&LIVENESS]);

const STATUS: Command = Command::new("status", "Prints endpoint status", |call| {
    block_on(status(call))
});

const PERMISSION_DENIED: &str = "etcdserver: permission denied";

/// Runs `endpoint health`. With `--liveness`, a failed check is excused if the member still accepts connections.
async fn health(mut invocation: Invocation) -> Outcome {
    // `prepare` also sets flags from the environment, so it comes before they are read. Its error is deferred, so that
    // `--liveness` can excuse it too.
    let prepared = invocation.prepare().await;
    let flags = &invocation.flags;
    let liveness_addresses = flags.get(&LIVENESS).then(|| liveness::addresses(flags));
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
    let timeout = ctx.flags.get(&COMMAND_TIMEOUT);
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
async fn status(invocation: Invocation) -> Outcome {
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
async fn hash_kv(invocation: Invocation) -> Outcome {
    let ctx = invocation.connect().await?;
    let request = HashKvRequest {
        revision: ctx.flags.get(&REV),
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
