//! The command `slow`.

use std::cmp::Reverse;
use std::fmt::Write as _;
use std::time::Duration;

use quorate_core::humanized;
use quorate_insight::query::{Source as _, slow_calls};
use quorate_insight::slow::{SLOW_MIN, SlowCall};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::shared::flags::LIMIT;
use crate::shared::insight::columns::{missing, time};
use crate::shared::insight::{Remote, limit, print_either};

const SINCE: Flag<Duration> = Flag::new("since", "omit requests older than this").default("15m0s");

pub(crate) const COMMAND: Command = Command::new(
    "slow [options]",
    "Shows the slowest recent requests and the time spent in each stage",
    |call| block_on(slow(call)),
)
.under(Heading::Maintenance)
.flags(&[&LIMIT, &SINCE])
.quiet();

/// Runs `slow`: prints the slowest recent requests of all members.
async fn slow(invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args("slow takes no arguments"));
    }
    let ctx = invocation.connect().await?;
    let limit = limit(&ctx)?;
    let cluster = Remote::new(&ctx);
    let mut slow = slow_calls(&cluster).await?;
    let now_ms = cluster.unix_time_ms();
    let age_ms = |call: &SlowCall| now_ms.saturating_sub(call.unix_ms);
    let calls = &mut slow.result.calls;
    // The default needs no filter: the members keep nothing older, and their clocks may differ from this one.
    if ctx.flags.is_given(&SINCE) {
        let since_ms = ctx.flags.get(&SINCE).as_millis();
        calls.retain(|call| u128::from(age_ms(call)) <= since_ms);
    }
    // The calls are sorted slowest first.
    calls.truncate(limit);
    print_either(&ctx, &slow, || {
        let calls = &slow.result.calls;
        let text = if calls.is_empty() {
            format!(
                "No recent request took {} ms or more.\n",
                SLOW_MIN.as_millis()
            )
        } else {
            let paragraphs = calls.iter().map(|call| describe(call, age_ms(call)));
            Vec::from_iter(paragraphs).join("\n")
        };
        text + &missing(&slow.missing)
    });
    Ok(())
}

/// Formats a slow request as three lines: the request and its result, its longest stages, and its age and client.
fn describe(call: &SlowCall, age_ms: u64) -> String {
    let mut stages = call.stages_us.named();
    stages.sort_by_key(|(_, micros)| Reverse(*micros));
    // Stages below 1 % of the total are omitted.
    let stages = stages
        .iter()
        .filter(|(_, micros)| micros * 100 >= call.took_us);
    let stages = Vec::from_iter(stages.map(|(name, micros)| format!("{name} {}", time(*micros))));
    let client = [
        &call.client.user,
        &call.client.address,
        &call.client.library,
    ]
    .map(String::as_str);
    let client = Vec::from_iter(client.into_iter().filter(|part| !part.is_empty())).join(" ");
    let outcome = if call.result == "ok" {
        humanized(call.response_bytes)
    } else {
        call.result.clone()
    };
    let mut text = format!("{:>7}  {} {}", time(call.took_us), call.method, call.keys)
        .trim_end()
        .to_owned();
    let _ = writeln!(text, " -> {outcome}\n{:9}{}", "", stages.join(", "));
    let age = if age_ms < 120_000 {
        format!("{} s", age_ms / 1_000)
    } else {
        time(age_ms * 1_000)
    };
    let _ = writeln!(text, "{:9}{age} ago on {}, from {client}", "", call.member);
    text
}
