//! Commands `check perf` and `check datascale`, which write keys under a prefix and delete them again.
//!
//! Source: etcd v3.7.1 `etcdctl/ctlv3/command/check.go`.

mod load;

use std::time::Duration;

use quorate_client::{Deadline, RetryPolicy};
use quorate_go_std::quote;
use quorate_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DefragmentRequest, DefragmentResponse,
    DeleteRangeRequest, DeleteRangeResponse, RangeRequest, RangeResponse,
};
use tokio::time::Instant;

use self::load::{Limit, Load, Report};
use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome, exit_status};
use crate::metrics::fetch_metrics;
use crate::range::prefix_range;
use crate::shared::endpoints::client_for_endpoint;
use crate::shared::interrupt::Interrupt;
use crate::terminal::print;

const AUTO_COMPACT: Flag<bool> = Flag::new("auto-compact", "compact the history at the end");
const AUTO_DEFRAG: Flag<bool> = Flag::new("auto-defrag", "defragment the endpoints at the end");
const LOAD: Flag<String> = Flag::new(
    "load",
    "workload size: s(small), m(medium), l(large) or xl(xLarge)",
)
.default("s");
const PREFIX: Flag<String> =
    Flag::new("prefix", "prefix for the test keys").default("/etcdctl-check-perf/");

pub(crate) const COMMAND: Command = Command::parent(
    "check <subcommand>",
    "Runs load tests against a cluster",
    &[DATASCALE, PERF],
)
.under(Heading::Utility);

const DATASCALE: Command = Command::new(
    "datascale [options]",
    "Measures the first endpoint's memory usage for a workload",
    |call| block_on(datascale(call)),
)
.flags(&[
    &AUTO_COMPACT,
    &AUTO_DEFRAG,
    &LOAD,
    &PREFIX.default("/etcdctl-check-datascale/"),
]);

const PERF: Command = Command::new(
    "perf [options]",
    "Checks write throughput and latency for one minute",
    |call| block_on(perf(call)),
)
.flags(&[&AUTO_COMPACT, &AUTO_DEFRAG, &LOAD, &PREFIX]);

/// Longest time of a request of a check.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const PERF_DURATION: Duration = Duration::from_secs(60);
/// Limits of a passed `check perf`: the share of the wanted rate, and two latencies.
const RATE_SHARE_MIN: f64 = 0.9;
const SLOWEST_SECONDS_MAX: f64 = 0.5;
const STDDEV_SECONDS_MAX: f64 = 0.1;

const MEMORY_METRIC: &str = "process_resident_memory_bytes";

/// A value of `--load`.
struct Size {
    clients: usize,
    puts_per_second: u32,
    keys: u32,
}

impl Size {
    /// Returns the size that `--load` selects.
    fn of(invocation: &Invocation) -> Outcome<Size> {
        let (clients, puts_per_second, keys) = match invocation.flags.get(&LOAD).as_str() {
            "s" | "small" => (50, 150, 10_000),
            "m" | "medium" => (200, 1_000, 100_000),
            "l" | "large" => (500, 8_000, 1_000_000),
            "xl" | "xLarge" => (1_000, 15_000, 3_000_000),
            other => return Err(Failure::bad_feature(format!("unknown load option {other}"))),
        };
        Ok(Size {
            clients,
            puts_per_second,
            keys,
        })
    }
}

/// Runs `check perf`: puts keys at a fixed rate for a minute, deletes them, and judges the rate and the latencies.
async fn perf(invocation: Invocation) -> Outcome {
    let size = Size::of(&invocation)?;
    let ctx = invocation.connect().await?;
    check_prefix_is_unused(&ctx, "'").await?;
    let limit = Limit::Rate {
        per_second: size.puts_per_second,
        duration: PERF_DURATION,
    };
    let load = Load {
        clients: size.clients,
        key_bytes: 256,
        value_bytes: 1024,
        limit,
    };
    let report = load.run(&ctx, &mut Interrupt::new()?).await?;
    match delete_keys(&ctx).await {
        Ok(revision) => compact(&ctx, revision).await?,
        Err(failure) => line(&format!(
            "FAIL: Cleanup failed during key deletion: ERROR({})",
            failure.message.unwrap_or_default()
        )),
    }
    defragment(&ctx).await?;
    let (lines, has_passed) = perf_verdict(&report, size.puts_per_second);
    conclude(&lines, has_passed)
}

/// Runs `check datascale`: puts a fixed number of keys, deletes them, and prints how much the memory of the first
/// endpoint grew with the puts.
async fn datascale(invocation: Invocation) -> Outcome {
    let size = Size::of(&invocation)?;
    let ctx = invocation.connect().await?;
    check_prefix_is_unused(&ctx, "").await?;
    let before = memory_bytes(&ctx, "before").await?;
    let mut interrupt = Interrupt::new()?;
    line(&format!(
        "Start data scale check for work load [{} key-value pairs, 1024 bytes per key-value, {} concurrent clients].",
        size.keys, size.clients
    ));
    let load = Load {
        clients: size.clients,
        key_bytes: 512,
        value_bytes: 512,
        limit: Limit::Count(size.keys),
    };
    let report = load.run(&ctx, &mut interrupt).await?;
    // Differs from etcd: the keys are also deleted if the metric is missing or the check is interrupted.
    let after = memory_bytes(&ctx, "after").await;
    let revision = delete_keys(&ctx).await?;
    compact(&ctx, revision).await?;
    defragment(&ctx).await?;
    let megabytes = (after? - before) / f64::from(1 << 20);
    if report.is_interrupted {
        return Err(Failure::new(
            exit_status::INTERRUPTED,
            "the check was interrupted",
        ));
    }
    let errors = error_lines(&report);
    if !errors.is_empty() {
        return conclude(&errors, false);
    }
    let verdict = format!("PASS: Approximate system memory used : {megabytes:.2} MB.");
    conclude(&[verdict], true)
}

/// Returns the result lines of `check perf`, and true if it has passed: without errors, and with its rate and latencies
/// in limits.
fn perf_verdict(report: &Report, wanted_rate: u32) -> (Vec<String>, bool) {
    let rate = report.puts_per_second();
    let slowest = report.slowest_seconds;
    let stddev = report.stddev_seconds();
    // Each check: whether it passed, its text for a pass, its text for a failure, and the measured value.
    let checks = [
        (
            rate / f64::from(wanted_rate) > RATE_SHARE_MIN,
            "PASS: Throughput is",
            "FAIL: Throughput too low:",
            format!("{} writes/s", rate.floor() + 1.0),
        ),
        (
            slowest <= SLOWEST_SECONDS_MAX,
            "PASS: Slowest request took",
            "Slowest request took too long:",
            format!("{slowest:.6}s"),
        ),
        (
            stddev <= STDDEV_SECONDS_MAX,
            "PASS: Stddev is",
            "Stddev too high:",
            format!("{stddev:.6}s"),
        ),
    ];
    let mut lines = error_lines(report);
    let mut has_passed = lines.is_empty();
    for (is_within_limit, pass_text, fail_text, value) in checks {
        has_passed &= is_within_limit;
        let text = if is_within_limit {
            pass_text
        } else {
            fail_text
        };
        lines.push(format!("{text} {value}"));
    }
    lines.push(if has_passed { "PASS" } else { "FAIL" }.to_owned());
    (lines, has_passed)
}

/// Returns a heading and a line for each kind of error, or no lines if all puts succeeded.
fn error_lines(report: &Report) -> Vec<String> {
    if report.errors.is_empty() {
        return Vec::new();
    }
    let mut lines = vec!["FAIL: too many errors".to_owned()];
    for (error, count) in &report.errors {
        lines.push(format!("FAIL: ERROR({error}) -> {count}"));
    }
    lines
}

/// Prints the result lines of a check, and fails the command unless `has_passed`.
fn conclude(lines: &[String], has_passed: bool) -> Outcome {
    line(&lines.join("\n"));
    if has_passed {
        Ok(())
    } else {
        Err(Failure::silent(exit_status::ERROR))
    }
}

/// Fails if there are keys under `--prefix`, which the check would delete. `mark` is the quotation mark, if any, around
/// the command that the message suggests, as in etcd.
async fn check_prefix_is_unused(ctx: &Connected, mark: &str) -> Outcome {
    let prefix = ctx.flags.bytes(&PREFIX);
    let (key, range_end) = prefix_range(&prefix);
    let request = RangeRequest {
        key,
        range_end,
        limit: 1,
        keys_only: true,
        ..RangeRequest::default()
    };
    let found: RangeResponse = ctx.read("KV/Range", request, deadline()).await?;
    if found.kvs.is_empty() {
        return Ok(());
    }
    // The suggested command quotes the prefix. With etcd's unquoted text, a shell could split or expand the prefix, and
    // the command would delete other keys.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/_.:-".contains(c);
    let text = ctx.flags.get(&PREFIX);
    let needs_quoting = text.is_empty() || text.starts_with('-') || !text.chars().all(is_plain);
    let word = if needs_quoting {
        format!("-- {}", quorate_insight::text::quote_word(&text))
    } else {
        text
    };
    Err(Failure::invalid_input(format!(
        "prefix {} has keys. Delete with {mark}etcdctl del --prefix {word}{mark} first",
        quote(&prefix),
    )))
}

/// Returns the resident memory of the first endpoint, or prints why it cannot be read and fails. `when` is "before" or
/// "after", for that message.
async fn memory_bytes(ctx: &Connected, when: &str) -> Outcome<f64> {
    let metrics = fetch_metrics(&ctx.settings, &ctx.settings.endpoints[0], REQUEST_TIMEOUT).await;
    let reason = match metrics.map(|metrics| metrics.value(MEMORY_METRIC)) {
        Ok(Some(bytes)) => return Ok(bytes),
        Ok(None) => format!("could not find: {MEMORY_METRIC}"),
        Err(error) => format!("fetch error: {error}"),
    };
    line(&format!(
        "{reason}\nFAIL: Could not read {MEMORY_METRIC} {when} the put operations."
    ));
    Err(Failure::silent(exit_status::ERROR))
}

/// Deletes the keys of the check, and returns the revision after that.
async fn delete_keys(ctx: &Connected) -> Outcome<i64> {
    let (key, range_end) = prefix_range(&ctx.flags.bytes(&PREFIX));
    let request = DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    };
    let deleted: DeleteRangeResponse = ctx.read("KV/DeleteRange", request, deadline()).await?;
    Ok(deleted.header.map_or(0, |header| header.revision))
}

/// Compacts the history up to `revision` if `--auto-compact` is set.
async fn compact(ctx: &Connected, revision: i64) -> Outcome {
    if ctx.flags.get(&AUTO_COMPACT) {
        line(&format!("Compacting with revision {revision}"));
        let request = CompactionRequest {
            revision,
            physical: true,
        };
        ctx.write::<CompactionResponse>("KV/Compact", request, deadline())
            .await?;
        line(&format!("Compacted with revision {revision}"));
    }
    Ok(())
}

/// Defragments all endpoints if `--auto-defrag` is set.
async fn defragment(ctx: &Connected) -> Outcome {
    if !ctx.flags.get(&AUTO_DEFRAG) {
        return Ok(());
    }
    for endpoint in &ctx.settings.endpoints {
        line(&format!("Defragmenting {endpoint:?}"));
        let client = client_for_endpoint(&ctx.settings, endpoint).await?;
        let call = client.call::<_, DefragmentResponse>(
            "Maintenance/Defragment",
            &DefragmentRequest {},
            deadline(),
            RetryPolicy::NonRepeatable,
        );
        call.await?;
        line(&format!("Defragmented {endpoint:?}"));
    }
    Ok(())
}

fn deadline() -> Deadline {
    Instant::now().checked_add(REQUEST_TIMEOUT)
}

/// Prints `text` as a line on standard output.
fn line(text: &str) {
    print(format!("{text}\n").as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(results: &[Result<u64, &str>], wanted_rate: u32) -> (String, bool) {
        let mut report = Report::default();
        report.duration = Duration::from_secs(1);
        for result in results {
            report.record(result.map(Duration::from_millis).map_err(str::to_owned));
        }
        let (lines, has_passed) = perf_verdict(&report, wanted_rate);
        (lines.join("\n"), has_passed)
    }

    #[test]
    fn verdict_has_the_lines_of_etcdctl() {
        let passed = "PASS: Throughput is 3 writes/s\nPASS: Slowest request took 0.030000s\nPASS: Stddev is 0.010000s\nPASS";
        assert_eq!(verdict(&[Ok(10), Ok(30)], 2), (passed.to_owned(), true));
        let failed = "FAIL: too many errors\nFAIL: ERROR(full) -> 2\nFAIL: Throughput too low: 3 writes/s\n\
            Slowest request took too long: 0.600000s\nStddev too high: 0.250000s\nFAIL";
        assert_eq!(
            verdict(&[Ok(100), Err("full"), Ok(600), Err("full")], 3),
            (failed.to_owned(), false)
        );
        assert!(!verdict(&[Ok(10), Err("full")], 1).1);
        assert!(!verdict(&[], 1).1);
    }
}
