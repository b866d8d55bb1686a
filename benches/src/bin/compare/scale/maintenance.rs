//! Steady puts during a compaction, a defragmentation and a snapshot.
//!
//! The database has 2 GiB of values of 1 KiB. Half of them are deleted before the compaction.
use std::time::{Duration, Instant};

use quorate_benches::requests::Requests;
use quorate_benches::{Load, Outcome, Pace, Server, ServerOptions, Settings};
use quorate_proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};

use super::Case;
use super::cells::{gigabytes, number, p99, seconds, series};
use super::client::{Client, fill};

pub(crate) const CASE: Case = Case {
    name: "maintenance",
    rows: &[
        "longest time without a put, 2 GiB, 2,000 puts/s: nothing / compaction / defragment / client snapshot, ms",
        "p99 of these puts, ms",
        "duration of the compaction / the defragmentation, s",
        "snapshot while 2,000 puts/s come",
    ],
    run,
};

const KEYS: u64 = 2 << 20;
const VALUE_BYTES: usize = 1_024;

fn run(settings: &Settings, options: ServerOptions, cells: &mut Vec<String>) -> Outcome<()> {
    let server = Server::start(options)?;
    let keys = settings.scaled(KEYS);
    fill(&server, keys, VALUE_BYTES, None)?;
    let client = Client::connect(&server)?;
    let revision = client.delete_share(keys, 50)?;

    let puts = Load {
        timeout: Duration::from_secs(60),
        ..Load::new(
            Requests::puts("p/", 10_000, VALUE_BYTES),
            Pace::Rate(2_000),
            10,
        )
    };
    let puts = puts.start(&server.endpoint());
    server.run_for(settings.period(2.0))?;
    let measure = |work: &mut dyn FnMut() -> Outcome<()>| -> Outcome<_> {
        puts.take_report();
        let begun = Instant::now();
        work()?;
        let duration = begun.elapsed();
        // Each period has a least length, and includes the puts that the work has delayed.
        let rest = settings.period(5.0).saturating_sub(duration);
        server.run_for(rest.max(settings.period(1.0)))?;
        Ok((puts.take_report(), duration))
    };
    let mut snapshot_bytes = 0;
    let mut count = |response: SnapshotResponse| snapshot_bytes += response.blob.len() as u64;
    let periods = [
        measure(&mut || Ok(()))?,
        measure(&mut || client.compact(revision))?,
        measure(&mut || client.defragment())?,
        measure(&mut || client.call("Maintenance/Snapshot", SnapshotRequest {}, &mut count))?,
    ];
    cells.extend([
        series(&periods, |(puts, _)| {
            number(puts.longest_gap.as_secs_f64() * 1e3)
        }),
        series(&periods, |(puts, _)| p99(puts)),
        series(&periods[1..3], |(_, duration)| seconds(*duration)),
        format!(
            "{} s for {} GB",
            seconds(periods[3].1),
            gigabytes(snapshot_bytes)
        ),
    ]);
    Ok(())
}
