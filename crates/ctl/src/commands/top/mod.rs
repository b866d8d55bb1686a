//! Command `top`: shows the members live, from their status and their metrics. That works with etcd too. Further views
//! have the keys and the clients with the most traffic.

mod frame;
mod keyboard;
mod traffic;

use std::rc::Rc;
use std::time::Duration;

use quorate_client::{CallError, Client, RetryPolicy, Settings};
use quorate_insight::query;
use quorate_proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse};
use quorate_proto::etcdserverpb::{StatusRequest, StatusResponse};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use self::frame::{Row, Sample};
use self::keyboard::Keyboard;
use self::traffic::MEASURES;
use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::global_flags::COMMAND_TIMEOUT;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome};
use crate::metrics::fetch_metrics;
use crate::print::Format;
use crate::shared::endpoints::client_for_endpoint;
use crate::shared::insight::Remote;
use crate::terminal::{columns, lines, print_frame, print_or_end};

const ALL_MEMBERS: Flag<bool> =
    Flag::new("cluster", "show all members, not only the given endpoints").default("true");
const INTERVAL: Flag<Duration> = Flag::new("interval", "time between updates").default("1s");
const ITERATIONS: Flag<i64> =
    Flag::new("iterations", "number of updates (0 for no limit)").short(b'n');
const ONCE: Flag<bool> = Flag::new("once", "print one update and exit");
const SORT_BY: Flag<String> = Flag::new(
    "sort-by",
    "sort keys and clients by ops, bytes, scanned or events",
)
.default("ops");

pub(crate) const COMMAND: Command = Command::new(
    "top [options] [members|keys|clients]",
    "Shows a live view of members, or of the busiest keys or clients",
    |call| block_on(top(call)),
)
.under(Heading::Maintenance)
.flags(&[&ALL_MEMBERS, &INTERVAL, &ITERATIONS, &ONCE, &SORT_BY])
.quiet();

const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Shortest time that a member has for a response. Above it, the time is one interval, so that a dead member hardly delays the frames.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Width of the views of traffic if the output is no terminal.
const COLUMNS: usize = 4_096;
const HELP: &str = "\nm members   k keys   c clients   s sort   q quit\n";

#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    Members,
    Keys,
    Clients,
}

/// Runs `top`: shows a view until `--iterations` is reached. On a terminal, keys switch between the views and the sort
/// orders.
async fn top(invocation: Invocation) -> Outcome {
    let interval = invocation.flags.get(&INTERVAL);
    if interval < INTERVAL_MIN || invocation.flags.get(&ITERATIONS) < 0 {
        return Err(Failure::bad_args(
            "--interval must be at least 100ms, and --iterations must not be negative",
        ));
    }
    let mut view = match &invocation.args[..] {
        [] => View::Members,
        [name] if name == b"members" => View::Members,
        [name] if name == b"keys" => View::Keys,
        [name] if name == b"clients" => View::Clients,
        _ => {
            return Err(Failure::bad_args(
                "the argument of top must be members, keys or clients",
            ));
        }
    };
    let measure = MEASURES
        .iter()
        .position(|name| *name == invocation.flags.get(&SORT_BY));
    let mut measure = measure
        .ok_or_else(|| Failure::bad_args("--sort-by must be ops, bytes, scanned or events"))?;
    let ctx = invocation.connect().await?;
    // The keyboard is not read with `--once`, or if the frames are JSON, which only the views of traffic support.
    let is_live =
        !ctx.flags.get(&ONCE) && (view == View::Members || ctx.printer.format != Format::Json);
    let keyboard = if is_live { Keyboard::open()? } else { None };
    let Some(mut keyboard) = keyboard else {
        return match view {
            View::Members => show(&ctx, interval, "").await,
            _ => show_traffic(&ctx, interval, view, measure, "").await,
        };
    };
    loop {
        let next_key = async {
            loop {
                if let key @ (b'm' | b'k' | b'c' | b's' | b'q') = keyboard.next().await {
                    break key;
                }
            }
        };
        let key = tokio::select! {
            ended = show(&ctx, interval, HELP), if view == View::Members => return ended,
            ended = show_traffic(&ctx, interval, view, measure, HELP), if view != View::Members => return ended,
            key = next_key => key,
        };
        match key {
            b'm' => view = View::Members,
            b'k' => view = View::Keys,
            b'c' => view = View::Clients,
            b's' => measure = (measure + 1) % MEASURES.len(),
            _ => return Ok(()),
        }
    }
}

/// Returns the number of frames after which the command ends; 0 for none.
fn iterations(ctx: &Connected) -> i64 {
    if ctx.flags.get(&ONCE) {
        1
    } else {
        ctx.flags.get(&ITERATIONS)
    }
}

/// Prints a frame of the keys or the clients after each `interval`, sorted by the measure with index `measure`.
///
/// `help` is the footer of an interactive view, and is otherwise empty. Only an interactive view continues after an error.
async fn show_traffic(
    ctx: &Connected,
    interval: Duration,
    view: View,
    measure: usize,
    help: &str,
) -> Outcome {
    let cluster = Remote::new(ctx);
    let is_interactive = !help.is_empty();
    for round in 1.. {
        let frame = match query::traffic(&cluster).await {
            Ok(mut all) => {
                traffic::sort(&mut all.result, measure);
                let height = lines().filter(|_| is_interactive);
                match ctx.printer.format {
                    Format::Json => format!("{}\n", serde_json::json!(all)),
                    _ => traffic::render(&all, view, measure, columns().unwrap_or(COLUMNS), height),
                }
            }
            Err(failure) if is_interactive => format!("Error: {}\n", failure.message),
            Err(failure) => return Err(failure.into()),
        };
        if ctx.flags.get(&ONCE) || ctx.printer.format == Format::Json {
            print_or_end(frame.as_bytes())?;
        } else if !print_frame((frame + help).as_bytes())? {
            break;
        }
        if round == iterations(ctx) {
            break;
        }
        tokio::time::sleep(interval).await;
    }
    Ok(())
}

/// Prints a frame of the members, followed by `help`, after each `interval`. Ends when `--iterations` is reached or the
/// output is closed.
async fn show(ctx: &Connected, interval: Duration, help: &str) -> Outcome {
    let mut members = member_list(&ctx.client, ctx.flags.get(&COMMAND_TIMEOUT)).await?;
    let mut settings = ctx.settings.clone();
    // Errors are a part of the frame, and log lines would destroy it.
    settings.warn = |_| {};
    let settings = Rc::new(settings);
    let timeout = interval.max(RESPONSE_TIMEOUT_MIN);
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut probes = Vec::new();
    // Rates need two samples, so the first round prints nothing.
    for round in 0.. {
        ticks.tick().await;
        let endpoints = endpoints(ctx, &members, &probes);
        probes = sample_all(endpoints, probes, &settings, timeout).await;
        // The member list is refreshed through any member that has responded.
        let responding = probes
            .iter()
            .filter(|probe| probe.row.now.is_ok())
            .find_map(|probe| probe.client.as_ref());
        if let Some(client) = responding {
            members = member_list(client, timeout).await.unwrap_or(members);
        }
        if round == 0 {
            continue;
        }
        let rows: Vec<&Row> = probes.iter().map(|probe| &probe.row).collect();
        let mut frame = frame::render(&members, &rows, columns());
        frame.extend_from_slice(help.as_bytes());
        let is_output_open = print_frame(&frame)?;
        if !is_output_open || round == iterations(ctx) {
            break;
        }
    }
    Ok(())
}

/// Returns the members as one server knows them. That needs no quorum.
async fn member_list(client: &Client, timeout: Duration) -> Result<Vec<Member>, CallError> {
    let request = MemberListRequest {
        linearizable: false,
    };
    let deadline = Instant::now().checked_add(timeout);
    let list: MemberListResponse = client
        .call(
            "Cluster/MemberList",
            &request,
            deadline,
            RetryPolicy::Repeatable,
        )
        .await?;
    Ok(list.members)
}

/// Returns the endpoints to sample: with `--cluster` the first client URL of each member, otherwise the given ones.
///
/// If none of the members' URLs responded in the previous round, `probes`, the given endpoints are added. They may be
/// the only way to the cluster, for example through a tunnel.
fn endpoints(ctx: &Connected, members: &[Member], probes: &[Probe]) -> Vec<String> {
    // Members without an ID are skipped: a gRPC proxy lists itself that way, often with a default URL at which it does
    // not listen.
    let mut endpoints: Vec<String> = members
        .iter()
        .filter(|member| member.id != 0 && ctx.flags.get(&ALL_MEMBERS))
        .filter_map(|member| member.client_ur_ls.first().cloned())
        .collect();
    let responds = |probe: &Probe| probe.row.now.is_ok() && endpoints.contains(&probe.row.endpoint);
    let is_reachable = probes.is_empty() || probes.iter().any(responds);
    if !endpoints.is_empty() && is_reachable {
        return endpoints;
    }
    // A given endpoint may lack the scheme.
    let is_listed = |given: &String| {
        endpoints
            .iter()
            .any(|url| url == given || url.ends_with(&format!("//{given}")))
    };
    let mut unlisted = ctx.settings.endpoints.clone();
    unlisted.retain(|given| !is_listed(given));
    endpoints.extend(unlisted);
    endpoints
}

/// Samples all endpoints in parallel. Endpoints in `known` keep their connection and their last sample.
async fn sample_all(
    endpoints: Vec<String>,
    mut known: Vec<Probe>,
    settings: &Rc<Settings>,
    timeout: Duration,
) -> Vec<Probe> {
    let mut tasks = JoinSet::new();
    for endpoint in endpoints {
        let position = known
            .iter()
            .position(|probe| probe.row.endpoint == endpoint);
        let (mut client, before) = match position {
            Some(at) => {
                let previous = known.swap_remove(at);
                (previous.client, previous.row.now.ok())
            }
            None => (None, None),
        };
        let settings = Rc::clone(settings);
        tasks.spawn_local(async move {
            let now = sample(&mut client, &settings, &endpoint, timeout)
                .await
                .map_err(|error| error.to_string());
            Probe {
                client,
                row: Row {
                    endpoint,
                    before,
                    now,
                },
            }
        });
    }
    let mut probes = tasks.join_all().await;
    probes.sort_by(|a, b| a.row.endpoint.cmp(&b.row.endpoint));
    probes
}

/// An endpoint with its client.
struct Probe {
    /// `None` until the login has succeeded.
    client: Option<Client>,
    row: Row,
}

/// Fetches the status and the metrics of an endpoint. Connects first if `client` is `None`, and stores the new client
/// there.
async fn sample(
    client: &mut Option<Client>,
    settings: &Settings,
    endpoint: &str,
    timeout: Duration,
) -> Result<Sample, CallError> {
    let client = match client {
        Some(client) => client,
        None => client.insert(client_for_endpoint(settings, endpoint).await?),
    };
    let deadline = Instant::now().checked_add(timeout);
    let status = client
        .call(
            "Maintenance/Status",
            &StatusRequest::WITH_WARNINGS,
            deadline,
            RetryPolicy::Repeatable,
        )
        .await
        .map(StatusResponse::merged)?;
    let metrics = fetch_metrics(settings, endpoint, timeout).await;
    Ok(Sample {
        at: Instant::now(),
        status,
        metrics,
    })
}
