//! More puts than the server can take, and their effect on a polite client and on leases.
//!
//! Server and generator have one processor each, so that the load takes nothing from the server. The peak is the rate of 1,000
//! clients. Then 100 connections offer multiples of it in an open loop, and cancel each put after two seconds.
use std::cell::RefCell;
use std::time::{Duration, Instant};

use quorate_benches::machine::{self, Pinned};
use quorate_benches::requests::Requests;
use quorate_benches::{Load, Outcome, Pace, Report, Server, ServerOptions, Settings};
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
};

use super::Case;
use super::cells::{number, p99, series};
use super::client::{Client, complete};

pub(crate) const CASE: Case = Case {
    name: "overload",
    rows: &[
        "peak of puts on one processor, 1,000 clients, /s",
        "puts acknowledged within 2 s, offered 0.5 / 1 / 2 / 4 / 10x of the peak, /s",
        "puts that were really offered, sent or not, in multiples of the peak",
        "puts that the server's flow control let through, in multiples of the peak",
        "the generator's use of its processor, %",
        "a polite client (100 puts/s) at these loads, p99 in ms",
        "leases lost of 100 at these loads, renewed on one stream",
    ],
    run,
};

/// The offered rates, in percent of the peak.
const OFFERED_PERCENT: [u64; 5] = [50, 100, 200, 400, 1_000];
const DEADLINE: Duration = Duration::from_secs(2);
const LEASES: u64 = 100;
const LEASE_TTL: Duration = Duration::from_secs(6);

/// Figures of one offered rate.
struct Period {
    puts: Report,
    polite: Report,
    lost_leases: usize,
    generator_cpu_us: f64,
}

fn run(settings: &Settings, mut options: ServerOptions, cells: &mut Vec<String>) -> Outcome<()> {
    let (first, last) = machine::first_and_last_processor()?;
    options.processor = Some(last);
    let server = Server::start(options)?;
    let _pinned = Pinned::to(first)?;

    let closed_loop = puts(Pace::Clients(1_000)).start(&server.endpoint());
    server.run_for(settings.period(3.0))?;
    closed_loop.take_report();
    server.run_for(settings.period(4.0))?;
    let report = closed_loop.take_report();
    drop(closed_loop);
    let peak = report.rate();
    cells.push(number(peak));

    let mut periods = Vec::new();
    for (place, percent) in (0..).zip(OFFERED_PERCENT) {
        server.run_for(settings.period(2.0))?;
        let rate = u128::from(report.acknowledged * percent) * 10_000 / report.elapsed.as_micros();
        periods.push(offer(
            &server,
            rate.try_into()?,
            settings.period(8.0),
            1 + place * LEASES,
        )?);
    }
    let of_peak = |report: &Report, count| number(report.per_second(count) / peak);
    cells.extend([
        series(&periods, |p| number(p.puts.rate())),
        series(&periods, |p| of_peak(&p.puts, p.puts.offered)),
        series(&periods, |p| of_peak(&p.puts, p.puts.sent)),
        series(&periods, |p| {
            number(p.generator_cpu_us / p.puts.elapsed.as_secs_f64() / 1e4)
        }),
        series(&periods, |p| p99(&p.polite)),
        series(&periods, |p| p.lost_leases.to_string()),
    ]);
    Ok(())
}

fn puts(pace: Pace) -> Load {
    Load {
        timeout: DEADLINE,
        has_low_priority: true,
        ..Load::new(Requests::puts("o/", 100_000, 256), pace, 100)
    }
}

/// Offers puts at a rate, while a polite client puts too and new leases are kept alive.
fn offer(server: &Server, rate: u64, duration: Duration, first_lease: u64) -> Outcome<Period> {
    let grants = Requests::new("Lease/LeaseGrant", move |number| LeaseGrantRequest {
        id: (first_lease + number).cast_signed(),
        ttl: LEASE_TTL.as_secs().cast_signed(),
    });
    complete(server, grants, LEASES, LEASES)?;
    let client = Client::connect(server)?;
    let polite = Load {
        timeout: DEADLINE,
        ..Load::new(Requests::puts("polite/", 1, 8), Pace::Rate(100), 1)
    };
    let cpu_before_us = machine::own_cpu_us()?;
    let polite = polite.start(&server.endpoint());
    let load = puts(Pace::Rate(rate)).start(&server.endpoint());
    let lost_leases = client.run(keep_alive(&client, first_lease.cast_signed(), duration))?;
    Ok(Period {
        puts: load.take_report(),
        polite: polite.take_report(),
        lost_leases,
        generator_cpu_us: machine::own_cpu_us()? - cpu_before_us,
    })
}

/// Renews leases after each third of their TTL, and returns the number of those that were lost. As in etcd's client, a lease is
/// lost if the server no longer has it, or has not confirmed a renewal for a whole TTL.
async fn keep_alive(client: &Client<'_>, first_lease: i64, duration: Duration) -> Outcome<usize> {
    let ids = first_lease..first_lease + LEASES.cast_signed();
    // A lost lease has no deadline.
    let deadlines = RefCell::new(vec![Some(Instant::now() + LEASE_TTL); ids.clone().count()]);
    let renew = async {
        let first = LeaseKeepAliveRequest { id: first_lease };
        let (requests, mut responses) = client.grpc.stream("Lease/LeaseKeepAlive", first).await?;
        let mut interval = tokio::time::interval(LEASE_TTL / 3);
        loop {
            tokio::select! {
                _ = interval.tick() => for id in ids.clone() {
                    requests.send(LeaseKeepAliveRequest { id }).await?;
                },
                response = responses.message() => {
                    let response: LeaseKeepAliveResponse = response?.ok_or("the stream has ended")?;
                    let now = Instant::now();
                    let mut deadlines = deadlines.borrow_mut();
                    let deadline = deadlines.get_mut(usize::try_from(response.id - first_lease)?);
                    let deadline = deadline.ok_or("an unknown lease was renewed")?;
                    let is_alive = response.ttl > 0 && deadline.is_some_and(|at| now < at);
                    *deadline = is_alive.then(|| now + LEASE_TTL);
                }
            }
        }
    };
    let end = tokio::time::Instant::now() + duration;
    let ended: Result<Outcome<()>, _> = tokio::time::timeout_at(end, renew).await;
    if let Ok(Err(error)) = ended {
        eprintln!("the renewals have stopped: {error}");
        tokio::time::sleep_until(end).await;
    }
    let now = Instant::now();
    let is_lost = |deadline: &Option<Instant>| deadline.is_none_or(|at| at <= now);
    Ok(deadlines.take().into_iter().filter(is_lost).count())
}
