//! Several unary ranges over 1 GiB of values of 10 KiB at the same time, each on its own connection.
use quorate_benches::requests::Requests;
use quorate_benches::{Load, Outcome, Pace, Server, ServerOptions, Settings};
use quorate_integration_tests::requests::range_between;

use super::Case;
use super::cells::{gigabytes, seconds};
use super::client::{PREFIX, PREFIX_END, TIMEOUT, fill};

pub(crate) const CASE: Case = Case {
    name: "lists",
    rows: &["8 unary lists of 1 GB at once: extra memory"],
    run,
};

const LISTS: u64 = 8;
const VALUE_BYTES: usize = 10 * 1_024;
const KEYS: u64 = (1 << 30) / VALUE_BYTES as u64;

fn run(settings: &Settings, options: ServerOptions, cells: &mut Vec<String>) -> Outcome<()> {
    let server = Server::start(options)?;
    fill(&server, settings.scaled(KEYS), VALUE_BYTES, None)?;
    server.run_for(settings.period(4.0))?;
    let request = range_between(PREFIX, PREFIX_END);
    let lists = Load {
        count: LISTS,
        timeout: TIMEOUT,
        retries: false,
        ..Load::new(
            Requests::repeat("KV/Range", &request),
            Pace::Clients(LISTS),
            LISTS,
        )
    };
    server.take_peak_anonymous_bytes();
    let before = server.anonymous_bytes()?;
    let report = lists.start(&server.endpoint()).finish();
    let peak = server
        .anonymous_bytes()?
        .max(server.take_peak_anonymous_bytes());
    let report = report?;
    cells.push(format!(
        "{} GB, {} of {LISTS} refused, {} s",
        gigabytes(peak.saturating_sub(before)),
        report.failed(),
        seconds(report.elapsed),
    ));
    Ok(())
}
