//! The command `events`.

use quorate_insight::operator::{Event, EventsRequest, EventsResponse};
use quorate_insight::query::{Source as _, operate};

use super::columns::missing;
use super::{Remote, limit, print_either};
use crate::failure::{Failure, Outcome};
use crate::run::Invocation;
use crate::run::backup::moment;
use crate::run::connection_flags::connection_flags;
use crate::terminal::escape_line;

/// Runs `events`: prints the newest events of all members.
pub(in crate::run) async fn events(invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args("events takes no arguments"));
    }
    let ctx = invocation.connect().await?;
    let limit = limit(&ctx)?;
    let cluster = Remote::new(&ctx);
    let since_ms = u64::try_from(ctx.flags.duration("since").as_millis()).unwrap_or(u64::MAX);
    let request = EventsRequest {
        since_unix_ms: cluster.unix_time_ms().saturating_sub(since_ms),
    };
    let mut response: EventsResponse = operate(&cluster, "Events", request).await?;
    let omitted = response.events.len().saturating_sub(limit);
    // The events are sorted oldest first, so this keeps the newest ones.
    response.events.drain(..omitted);
    for event in &mut response.events {
        // An event may suggest a command that undoes it, which must reach the same cluster.
        if !event.command.is_empty() {
            event.command += &connection_flags(&ctx.flags, &ctx.settings);
        }
    }
    print_either(&ctx, &response, || {
        let mut text = if response.events.is_empty() {
            "No events in this period.\n".to_owned()
        } else if omitted > 0 {
            format!("{omitted} older events are not shown; raise --limit.\n")
        } else {
            String::new()
        };
        text.extend(response.events.iter().map(describe));
        text + &missing(&response.missing)
    });
    Ok(())
}

fn describe(event: &Event) -> String {
    let [kind, text, command] =
        [&event.kind, &event.text, &event.command].map(|text| escape_line(text));
    let line = format!("{}  {kind:<8}  {text}\n", moment::format(event.unix_ms));
    match command.is_empty() {
        true => line,
        false => format!("{line}    to undo it: {command}\n"),
    }
}
