//! Pictures of rate and latency against the number of clients.
//!
//! Each point is measured on a new server, with the generator of this crate. A client begins a call when its last one has ended.
//! It repeats a refused call after a pause, and the latency includes all attempts.
use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_benches::requests::{self, Requests};
use quorate_benches::{Load, Outcome, Pace, Report, Server, ServerOptions, Settings};
use quorate_integration_tests::requests::range_request;

use crate::chart::{self, Axis, Horizontal, Panel};

const CLIENTS: [u64; 8] = [1, 4, 16, 64, 250, 1_000, 4_000, 16_000];
const CONNECTIONS_MAX: u64 = 100;
const VALUE_BYTES: usize = 256;
/// Prefix of the key that the ranges read.
const PREFIX: &str = "r/";

struct Picture {
    /// Name of the file without its ending, and for `--only`.
    name: &'static str,
    title: &'static str,
    requests: fn() -> Requests,
}

const PICTURES: [Picture; 2] = [
    Picture {
        name: "puts",
        title: "Puts of 256 B",
        requests: || Requests::puts("p/", 100_000, VALUE_BYTES),
    },
    Picture {
        name: "ranges",
        title: "Linearizable ranges of one key of 256 B",
        requests: || {
            let request = range_request(requests::key(PREFIX, 0));
            Requests::repeat("KV/Range", &request)
        },
    },
];

/// Measures all points, prints them as a table, and writes `puts.svg` and `ranges.svg` to `dir`.
pub(crate) fn draw(
    settings: &Settings,
    servers: &[(&str, ServerOptions)],
    dir: &Path,
) -> Outcome<()> {
    if servers.iter().any(|(_, options)| options.tls.is_some()) {
        return Err("--pictures cannot be combined with --tls".into());
    }
    fs::create_dir_all(dir)?;
    println!("| case | clients | server | rate /s | p50 ms | p99 ms | refused or late attempts |");
    println!("|---|---|---|---|---|---|---|");
    for picture in PICTURES
        .iter()
        .filter(|picture| settings.wants(picture.name))
    {
        let mut reports = vec![Vec::new(); servers.len()];
        for clients in CLIENTS {
            for ((name, options), reports) in servers.iter().zip(&mut reports) {
                let report = measure(settings, options.clone(), picture, clients)?;
                println!(
                    "| {} | {clients} | {name} | {:.0} | {:.2} | {:.2} | {} |",
                    picture.name,
                    report.rate(),
                    report.percentile_ms(50),
                    report.percentile_ms(99),
                    report.failed(),
                );
                reports.push(report);
            }
        }
        let panel = |title, axis, figure: fn(&Report) -> f64| Panel {
            title,
            axis,
            lines: reports
                .iter()
                .map(|line| line.iter().map(figure).collect())
                .collect(),
        };
        let panels = [
            panel("calls per second", Axis::Linear, Report::rate),
            panel("p50 latency, ms", Axis::Logarithmic, |r| {
                r.percentile_ms(50)
            }),
            panel("p99 latency, ms", Axis::Logarithmic, |r| {
                r.percentile_ms(99)
            }),
        ];
        let names: Vec<&str> = servers.iter().map(|(name, _)| *name).collect();
        let title = format!("{}, on up to {CONNECTIONS_MAX} connections", picture.title);
        let svg = chart::svg(&title, &names, Horizontal::clients(&CLIENTS), &panels);
        fs::write(dir.join(format!("{}.svg", picture.name)), svg)?;
    }
    Ok(())
}

fn measure(
    settings: &Settings,
    options: ServerOptions,
    picture: &Picture,
    clients: u64,
) -> Outcome<Report> {
    let server = Server::start(options)?;
    let first_put = Load {
        count: 1,
        ..Load::new(Requests::puts(PREFIX, 1, VALUE_BYTES), Pace::Clients(1), 1)
    };
    if first_put.start(&server.endpoint()).finish()?.acknowledged == 0 {
        return Err("the server accepts no put".into());
    }
    let load = Load {
        timeout: Duration::from_secs(60),
        ..Load::new(
            (picture.requests)(),
            Pace::Clients(clients),
            clients.min(CONNECTIONS_MAX),
        )
    };
    let load = load.start(&server.endpoint());
    server.run_for(settings.period(1.5))?;
    load.take_report();
    server.run_for(settings.period(3.5))?;
    Ok(load.take_report())
}
