//! The command `events`.

use std::time::Duration;

use quorate_insight::operator::{DeletionExtent, Event, EventsRequest, EventsResponse};
use quorate_insight::query::{self, Source as _, operate};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::commands::backup::moment;
use crate::failure::{Failure, Outcome};
use crate::shared::destination::{Destination, NEEDS_SOURCE_CREDENTIALS};
use crate::shared::insight::columns::missing;
use crate::shared::insight::{Remote, limit, print_either};
use crate::terminal::escape_line;

const LIMIT: Flag<i64> = Flag::new("limit", "maximum number of events").default("200");
const SINCE: Flag<Duration> = Flag::new("since", "omit events older than this").default("24h0m0s");

pub(crate) const COMMAND: Command = Command::new("events [options]", "Shows elections, restarts, alarms, repairs, membership changes, large deletions and mass changes", |call| block_on(events(call))).under(Heading::Maintenance).flags(&[&LIMIT, &SINCE]).quiet();

/// Runs `events`: prints the newest events of all members.
async fn events(invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args("events takes no arguments"));
    }
    let ctx = invocation.connect().await?;
    let limit = limit(&ctx)?;
    let cluster = Remote::new(&ctx);
    let since_ms = u64::try_from(ctx.flags.get(&SINCE).as_millis()).unwrap_or(u64::MAX);
    let request = EventsRequest {
        since_unix_ms: cluster.unix_time_ms().saturating_sub(since_ms),
    };
    let mut response: EventsResponse = operate(&cluster, "Events", request).await?;
    let omitted = response.events.len().saturating_sub(limit);
    // The events are sorted oldest first, so this keeps the newest ones.
    response.events.drain(..omitted);
    let note = complete_commands(&ctx, &mut response.events).await?;
    print_either(&ctx, &response, || {
        let mut text = if response.events.is_empty() {
            "No events in this period.\n".to_owned()
        } else if omitted > 0 {
            format!("{omitted} older events are not shown; raise --limit.\n")
        } else {
            String::new()
        };
        text.extend(response.events.iter().map(describe));
        text.extend(note.map(|note| format!("{note}\n")));
        text + &missing(&response.missing)
    });
    Ok(())
}

/// Adds to each command the flags that lead to the cluster and to its archive. Returns a note on them, if they need one.
async fn complete_commands(ctx: &Connected, events: &mut [Event]) -> Outcome<Option<&'static str>> {
    if std::env::var_os("ETCD_BACKUP_URL").is_none() {
        query::complete_commands(&Remote::new(ctx), events, true).await?;
    }
    let commands = events.iter_mut().map(|event| &mut event.command);
    let commands = Vec::from_iter(commands.filter(|command| !command.is_empty()));
    if commands.is_empty() {
        return Ok(None);
    }
    let destination = Destination::find(ctx).await;
    for command in commands {
        *command += &destination.flags;
    }
    Ok(destination.is_source.then_some(NEEDS_SOURCE_CREDENTIALS))
}

fn describe(event: &Event) -> String {
    let [kind, text, command] =
        [&event.kind, &event.text, &event.command].map(|text| escape_line(text));
    let mut lines = vec![format!(
        "{}  {kind:<8}  {text}",
        moment::format(event.unix_ms)
    )];
    let prefixes = event.deletion.as_ref().map(DeletionExtent::prefix_lines);
    let prefixes = prefixes.filter(|lines| lines.len() > 1).unwrap_or_default();
    lines.extend(prefixes.iter().map(|line| escape_line(line)));
    if !command.is_empty() {
        lines.push(format!("    to undo it: {command}"));
    }
    lines.join("\n") + "\n"
}
