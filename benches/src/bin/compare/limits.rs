//! Measures limits by prefix on one member, against the same member without them: the CPU time of a put, and the latency of
//! other writers while one is refused.
//!
//! ```text
//! compare limits --server quorate --quorate PATH [--only cpu|refusals] [--rounds 3] [--scale 1.0]
//! ```
use std::thread::sleep;

use quorate_benches::requests::{Requests, value};
use quorate_benches::{Load, Outcome, Pace, Settings, Usage, median};
use quorate_integration_tests::requests::put_request;
use quorate_integration_tests::{Server, ServerSetup};

const PUTS_PER_SECOND: u64 = 2_000;
const REFUSALS_PER_SECOND: u64 = 3_000;
const KEYS: u64 = 100_000;
/// Number of puts of which the CPU time is measured, at scale 1.
const PUTS: u64 = 500_000;
const RULES: &str = "limits:\n- {prefix: /*/, live-bytes: 1GB, keys: 1M, history-bytes: 1GB}\n- {prefix: key, keys: 1}\n";

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--server"])?;
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("limits.yaml");
    std::fs::write(&path, RULES)?;
    let file = format!("--limits-file={}", path.display());
    if settings.wants("cpu") {
        let mut rounds = Vec::new();
        for _ in 0..settings.rounds {
            let mut times = Vec::new();
            for flag in [
                "--quota-guard=off",
                "--quota-guard=warn",
                "--quota-guard=enforce",
                &file,
            ] {
                times.push(cpu_us(&settings, flag)?);
            }
            println!(
                "CPU of a put with the guard off, warn, enforce, and with rules: {times:.2?} µs"
            );
            rounds.push(times);
        }
        let ratios = [1, 2, 3].map(|at| median(rounds.iter().map(|times| times[at] / times[0])));
        println!("against the first: {ratios:.2?}");
    }
    if settings.wants("refusals") {
        let mut ratios = Vec::new();
        for _ in 0..settings.rounds {
            let alone = p99_ms(&settings, &file, false)?;
            let beside = p99_ms(&settings, &file, true)?;
            println!("p99 of the others: {alone:.2} ms alone, {beside:.2} ms beside the refusals");
            ratios.push(beside / alone);
        }
        println!("beside / without the refusals: p99 {:.2}", median(ratios));
    }
    Ok(())
}

fn start(settings: &Settings, flag: &str) -> Outcome<(Server, ServerSetup)> {
    let setup = ServerSetup::new(&settings.servers[0].1)?.with_args(&[flag]);
    Ok((setup.start()?, setup))
}

/// Returns puts of 256 bytes, in turn to so many prefixes.
fn puts(prefixes: u64) -> Requests {
    Requests::new("KV/Put", move |number| {
        put_request(
            format!("/team{}/{}", number % prefixes, number % KEYS),
            value(number, 256),
        )
    })
}

fn cpu_us(settings: &Settings, flag: &str) -> Outcome<f64> {
    let (server, setup) = start(settings, flag)?;
    let count = settings.scaled(PUTS);
    let before = Usage::of(server.pid())?;
    let load = Load {
        count,
        ..Load::new(puts(1_000), Pace::Clients(500), 4)
    };
    let report = load.start(&setup.endpoint()).finish()?;
    if report.failed() > 0 {
        return Err("puts have failed".into());
    }
    Ok(Usage::of(server.pid())?.since(&before).cpu_us / f64::from(u32::try_from(count)?))
}

fn p99_ms(settings: &Settings, flag: &str, has_runaway: bool) -> Outcome<f64> {
    let (_server, setup) = start(settings, flag)?;
    let runaway = Load::new(
        Requests::puts("key", KEYS, 256),
        Pace::Rate(REFUSALS_PER_SECOND),
        1,
    );
    let runaway = has_runaway.then(|| runaway.start(&setup.endpoint()));
    let others = Load::new(puts(99), Pace::Rate(PUTS_PER_SECOND), 4).start(&setup.endpoint());
    sleep(settings.period(15.0));
    let report = others.take_report();
    let refused = runaway.map(|load| load.take_report());
    match report.failed() > 0 || refused.is_some_and(|refused| refused.acknowledged > 1) {
        true => Err("the wrong puts have failed".into()),
        false => Ok(report.percentile_ms(99)),
    }
}
