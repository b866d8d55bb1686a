//! Puts, and gets of hot keys, on a database that is much larger than the memory, compared with a small one.
//!
//! Two servers run at once and get the load in turn, so that changes in the speed of the disk affect both.
use quorate_benches::requests::{self, Requests};
use quorate_benches::{Load, Outcome, Pace, Server, ServerOptions, Settings, median};
use quorate_integration_tests::requests::range_request;

use super::Case;
use super::cells::{gigabytes, number, seconds, series};
use super::client::{PREFIX, complete, fill};

pub(crate) const CASE: Case = Case {
    name: "beyond-memory",
    rows: &[
        "p99 of 500 puts/s of 10 KiB, with 0.1 / 64 GiB, ms",
        "p99 of 500 gets/s of 1,000 hot keys, with 0.1 / 64 GiB, ms",
        "memory with 64 GiB, GB",
        "restart with 64 GiB, s",
    ],
    run,
};

const VALUE_BYTES: usize = 10 * 1_024;
const SMALL_KEYS: u64 = 10_000;
const LARGE_KEYS: u64 = (64 << 30) / VALUE_BYTES as u64;
const HOT_KEYS: u64 = 1_000;
const ROUNDS: usize = 7;

fn run(settings: &Settings, mut options: ServerOptions, cells: &mut Vec<String>) -> Outcome<()> {
    options.quota_bytes = 128 << 30;
    let mut servers = Vec::new();
    for keys in [SMALL_KEYS, LARGE_KEYS].map(|keys| settings.scaled(keys)) {
        let server = Server::start(options.clone())?;
        fill(&server, keys, VALUE_BYTES, None)?;
        servers.push((server, keys));
    }
    let mut puts = [vec![], vec![]];
    let mut gets = [vec![], vec![]];
    for _ in 0..ROUNDS {
        for (place, (server, keys)) in servers.iter().enumerate() {
            let (put_ms, get_ms) = measure_p99(settings, server, *keys)?;
            puts[place].push(put_ms);
            gets[place].push(get_ms);
        }
    }
    for rounds in [puts, gets] {
        cells.push(series(&rounds, |p99| number(median(p99.iter().copied()))));
    }
    let (large, _) = &servers[1];
    cells.push(gigabytes(large.anonymous_bytes()?));
    large.terminate()?;
    cells.push(seconds(large.start_again()?));
    Ok(())
}

/// Returns the 99th percentiles of puts and of gets that run at the same time, in milliseconds.
fn measure_p99(settings: &Settings, server: &Server, keys: u64) -> Outcome<(f64, f64)> {
    complete(server, hot_gets(keys), HOT_KEYS, 4)?;
    let start = |requests| Load::new(requests, Pace::Rate(500), 4).start(&server.endpoint());
    let puts = start(Requests::puts("p/", HOT_KEYS, VALUE_BYTES));
    let gets = start(hot_gets(keys));
    server.run_for(settings.period(5.0))?;
    let puts = puts.take_report();
    let gets = gets.take_report();
    match puts.failed() + gets.failed() {
        0 => Ok((puts.percentile_ms(99), gets.percentile_ms(99))),
        failed => Err(format!("{failed} calls have failed").into()),
    }
}

/// Gets [`HOT_KEYS`] keys, which are spread over the whole database, again and again.
fn hot_gets(keys: u64) -> Requests {
    Requests::new("KV/Range", move |number| {
        range_request(requests::key(PREFIX, number % HOT_KEYS * keys / HOT_KEYS))
    })
}
