//! The slowest put and the peak memory of a large source during the costly reads of its shadow.
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_benches::requests::Requests;
use quorate_benches::{Load, Outcome, Pace, Settings, runtime};
use quorate_integration_tests::inspect::{memory_mib, reset_peak_memory};
use quorate_integration_tests::{Ctl, Server, ServerSetup};

use super::{FOLLOW_TIMEOUT, wait_for_keys};

/// Number of keys and of missed revisions, at scale 1.
const KEYS: u64 = 750_000;
const MISSED_REVISIONS: u64 = 100_000;
const VALUE_BYTES: usize = 1_024;
const PUTS_PER_SECOND: u64 = 100;
/// Time for which the puts go on after each step.
const AFTERMATH: Duration = Duration::from_secs(5);

pub(super) fn measure(settings: &Settings) -> Outcome<()> {
    let keys = settings.scaled(KEYS);
    let missed = settings.scaled(MISSED_REVISIONS);
    let source =
        ServerSetup::new(&settings.servers[1].1)?.with_args(&["--quota-backend-bytes=8000000000"]);
    let server = source.start()?;
    let endpoint = source.endpoint();
    let write = |requests, count, clients| {
        Load {
            count,
            retries: true,
            ..Load::new(requests, Pace::Clients(clients), 1)
        }
        .start(&endpoint)
        .finish()
    };
    let (requests, count) = Requests::fill("key", 0..keys, VALUE_BYTES, None);
    write(requests, count, 4)?;
    let dir = tempfile::tempdir()?;
    let program = settings.servers[0].1.quoratectl()?;
    let ctl = |endpoint: &str, line: &str| {
        let mut ctl = Ctl::of(program.path());
        ctl.command().current_dir(dir.path());
        ctl.flag("--endpoints", endpoint).line(line).try_run()
    };
    let shadow =
        ServerSetup::new(&settings.servers[0].1)?.with_args(&[&format!("--shadow-of={endpoint}")]);
    let follow = |args: &[&str]| {
        let running = shadow.spawn_with(args)?;
        runtime()?.block_on(wait_for_keys(&shadow, keys))?;
        Ok(running)
    };

    during("nothing", &server, &endpoint, || Ok(()))?;
    let saved = during("snapshot save", &server, &endpoint, || {
        Ok(ctl(&endpoint, "snapshot save db")?)
    })?;
    saved.into_result()?;
    println!(
        "the snapshot has {} MB",
        dir.path().join("db").metadata()?.len() / 1_000_000
    );
    during("the first copy", &server, &endpoint, || follow(&[]))?.terminate()?;
    write(Requests::puts("missed", 5_000, VALUE_BYTES), missed, 200)?;
    during("the catch-up", &server, &endpoint, || follow(&[]))?.terminate()?;
    during("a comparison", &server, &endpoint, || {
        let _running = follow(&["--shadow-compare-interval=1s"])?;
        let begun = Instant::now();
        while begun.elapsed() < FOLLOW_TIMEOUT {
            let status = ctl(&shadow.endpoint(), "shadow status")?;
            if status.stdout.contains("equal at") {
                return Ok(());
            }
            sleep(Duration::from_secs(1));
        }
        Err("no hashes were compared".into())
    })
}

/// Runs a step while the source takes puts, and prints the figures.
fn during<T>(
    name: &str,
    server: &Server,
    endpoint: &str,
    step: impl FnOnce() -> Outcome<T>,
) -> Outcome<T> {
    reset_peak_memory(server.pid());
    let before = memory_mib(server.pid(), "VmRSS").unwrap_or(0);
    let load = Load {
        timeout: FOLLOW_TIMEOUT,
        ..Load::new(
            Requests::puts("probe", 100, 256),
            Pace::Rate(PUTS_PER_SECOND),
            1,
        )
    }
    .start(endpoint);
    let result = step()?;
    sleep(AFTERMATH);
    let report = load.take_report();
    let peak = memory_mib(server.pid(), "VmHWM").unwrap_or(0);
    let slowest = report.percentile_ms(100);
    let failed = report.failed();
    let time = report.elapsed;
    println!(
        "{name}: slowest put {slowest:.0} ms, {failed} failed, memory from {before} to {peak} MiB, {time:.0?}"
    );
    Ok(result)
}
