//! Memory of many leases, and the expiry of further ones, each with a key, within one second.
use std::time::{Duration, Instant};

use quorate_benches::requests::Requests;
use quorate_benches::{Load, Outcome, Pace, Report, Server, ServerOptions, Settings};
use quorate_integration_tests::requests::watcher_between;
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::{LeaseGrantRequest, WatchCreateRequest, WatchResponse};

use super::Case;
use super::cells::{bytes_each, number, p99, seconds};
use super::client::{Client, PREFIX, PREFIX_END, complete, create_watch, fill};

pub(crate) const CASE: Case = Case {
    name: "leases",
    rows: &[
        "a million leases, bytes each",
        "100,000 more leases that end in one second: all gone after",
        "p99 of 500 puts/s before / while they end, ms",
    ],
    run,
};

const LEASES: u64 = 1_000_000;
const EXPIRING_LEASES: u64 = 100_000;
/// Longest wait for the last key of the expiring leases.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(60);

fn run(settings: &Settings, options: ServerOptions, cells: &mut Vec<String>) -> Outcome<()> {
    let server = Server::start(options)?;
    let leases = settings.scaled(LEASES);
    let expiring = settings.scaled(EXPIRING_LEASES);
    let before = server.anonymous_bytes()?;
    let granted = grant(
        &server,
        1,
        leases,
        Instant::now() + Duration::from_secs(3_600),
    )?;
    server.run_for(settings.period(2.0))?;
    cells.push(bytes_each(before, server.anonymous_bytes()?, leases));

    // The leases must outlast their own grants, the puts of their keys, and the period before their end.
    let period = settings.period(3.0);
    let preparation = Duration::from_secs_f64(3.0 + 4.0 * expiring as f64 / granted.rate());
    let end = Instant::now() + preparation + period;
    grant(&server, 1 + leases, expiring, end)?;
    fill(&server, expiring, 64, Some(1 + leases))?;
    let left = (end - period).checked_duration_since(Instant::now());
    let left = left.ok_or("the leases were not ready before their end")?;

    let puts = Load::new(Requests::puts("p/", 10_000, 256), Pace::Rate(500), 10);
    let puts = puts.start(&server.endpoint());
    server.run_for(left)?;
    puts.take_report();
    let client = Client::connect(&server)?;
    let (gone, puts_before) = client.run(async {
        let report_at_end = async {
            tokio::time::sleep_until(end.into()).await;
            puts.take_report()
        };
        let deletions = count_deletions(&client, expiring, end + EXPIRY_TIMEOUT);
        let (gone, report) = tokio::join!(deletions, report_at_end);
        Ok((gone?, report))
    })?;
    cells.push(if gone == expiring {
        format!("{} s", seconds(end.elapsed()))
    } else {
        format!(
            "over {} s: {} gone",
            seconds(EXPIRY_TIMEOUT),
            number(gone as f64)
        )
    });
    cells.push(format!(
        "{} / {}",
        p99(&puts_before),
        p99(&puts.take_report())
    ));
    Ok(())
}

/// Grants leases with consecutive ids, which end within the second after `end`.
fn grant(server: &Server, first_id: u64, count: u64, end: Instant) -> Outcome<Report> {
    let requests = Requests::new("Lease/LeaseGrant", move |number| LeaseGrantRequest {
        id: (first_id + number).cast_signed(),
        ttl: (end - Instant::now()).as_secs().cast_signed() + 1,
    });
    complete(server, requests, count, 800)
}

/// Counts deleted keys until there are `expected` of them, or until the deadline.
async fn count_deletions(client: &Client<'_>, expected: u64, deadline: Instant) -> Outcome<u64> {
    let request = create_watch(WatchCreateRequest {
        filters: vec![FilterType::Noput.into()],
        ..watcher_between(PREFIX, PREFIX_END)
    });
    let (_requests, mut responses) = client.grpc.stream("Watch/Watch", request).await?;
    let mut count = 0;
    while count < expected {
        let Ok(response) = tokio::time::timeout_at(deadline.into(), responses.message()).await
        else {
            break;
        };
        let response: WatchResponse = response?.ok_or("the watch stream has ended")?;
        count += response.events.len() as u64;
    }
    Ok(count)
}
