//! Measures puts, and linearizable reads beside them, while each sync of every member is delayed.
use std::thread::sleep;
use std::time::Duration;

use quorate_benches::requests::{Requests, key};
use quorate_benches::{Load, Pace, RunningLoad};
use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{DiskKind, Stall};
use quorate_integration_tests::requests::range_request;

use super::{Outcome, Results, Settings, has_disk, start};

const TABLE: &str = "Slow disks";
const CASE: &str = "each sync takes 10 ms longer";
const SYNC_DELAY_MS: u32 = 10;
/// Puts per second on each member, and as many reads.
const RATE: u64 = 200;
const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 2 << 10;
const WARM_UP: Duration = Duration::from_secs(2);
const PERIOD_S: f64 = 20.0;

pub(super) fn measure(settings: &Settings, results: &mut Results) -> Outcome<()> {
    if has_disk(CASE, DiskKind::Slow) {
        settings.measure_rounds(results, TABLE, CASE, |binary| {
            measure_once(settings, binary)
        })?;
    }
    Ok(())
}

/// Returns p50 and p99 of the puts and of the reads, each of the member where it is highest.
fn measure_once(settings: &Settings, binary: &Binary) -> Outcome<Vec<(&'static str, f64)>> {
    let cluster = start(binary, DiskKind::Slow)?;
    cluster.wait_leader()?;
    let mut puts = Vec::new();
    let mut reads = Vec::new();
    for place in cluster.places() {
        cluster.stall_disk(place, Stall::slow(SYNC_DELAY_MS))?;
        let endpoint = cluster.member(place).endpoint();
        let run = |requests| Load::new(requests, Pace::Rate(RATE), 4).start(&endpoint);
        puts.push(run(Requests::puts("key", KEYS, VALUE_BYTES)));
        reads.push(run(Requests::new("KV/Range", |number| {
            range_request(key("key", number % KEYS))
        })));
    }
    sleep(WARM_UP);
    for load in puts.iter().chain(&reads) {
        load.take_report();
    }
    sleep(settings.period(PERIOD_S));
    let [put_p50, put_p99] = latencies(&puts)?;
    let [read_p50, read_p99] = latencies(&reads)?;
    Ok(vec![
        ("p50 of puts ms", put_p50),
        ("p99 of puts ms", put_p99),
        ("p50 of reads ms", read_p50),
        ("p99 of reads ms", read_p99),
    ])
}

/// Returns the highest p50 and p99 of these loads. Fails if a call has failed, because it would not count.
fn latencies(loads: &[RunningLoad]) -> Outcome<[f64; 2]> {
    let reports = Vec::from_iter(loads.iter().map(RunningLoad::take_report));
    if reports.iter().any(|report| report.failed() > 0) {
        return Err("a call has failed on the slow disks".into());
    }
    Ok([50, 99].map(|percent| {
        let each = reports.iter().map(|report| report.percentile_ms(percent));
        each.fold(0.0, f64::max)
    }))
}
