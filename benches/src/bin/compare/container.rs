//! Restarts a member with 490 MB of aged data under a memory limit, with an empty page cache, and reads the data.
//!
//! ```text
//! compare container --quorate PATH --etcd PATH [--server NAME] [--only CASE] [--scale 1.0] [--data DIR]
//! ```
//!
//! The limit is that of a control group, which also counts the page cache. That needs root and cgroup v1.
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use quorate_benches::{Outcome, Results, Server, ServerOptions, Settings, machine};
use quorate_integration_tests::cluster::Cgroup;
use quorate_integration_tests::inspect::evict_from_page_cache;

use crate::endurance::data::KUBERNETES;
use crate::scale::client::complete;

pub(crate) const TABLE: &str = "Container";
/// The largest limit comes first, so that each case finds a member that was stopped cleanly.
const CASES: [(&str, u64); 2] = [("limit of 1 GiB", 1 << 30), ("limit of 256 MiB", 256 << 20)];
/// Scale at which the data set has 490 MB.
const DATA_SCALE: f64 = 1.7;
const AGING_ROUNDS: u64 = 5;
const GETS: u64 = 20_000;
const GETTING_CLIENTS: u64 = 32;
/// Time after which a case counts as failed. At the edge of its memory, a server can read the same pages for many minutes.
const TIME_LIMIT: Duration = Duration::from_secs(150);
const FIGURES: [&str; 5] = [
    "Start s",
    "Full list s",
    "Random gets s",
    "CPU s",
    "Peak anonymous memory MB",
];

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--server", "--data"])?;
    machine::catch_interrupts()?;
    let scale = settings.scale * DATA_SCALE;
    let mut results = Results::default();
    for (name, binary) in &settings.servers {
        let cgroup = Cgroup::create("memory")
            .map_err(|error| format!("a memory limit needs root and cgroup v1: {error}"))?;
        let cgroup = Arc::new(cgroup);
        let server = Server::start(ServerOptions {
            cgroup: Some(cgroup.clone()),
            ..ServerOptions::new(binary.path(), &settings.data_parent())?
        })?;
        KUBERNETES.fill(&server, scale)?;
        KUBERNETES.age(&server, 0..AGING_ROUNDS, scale)?;
        for (case, bytes) in CASES.into_iter().filter(|(case, _)| settings.wants(case)) {
            match server.check() {
                Ok(()) => server.terminate()?,
                Err(_) => server.kill(),
            }
            settings.settle();
            evict_from_page_cache(&server.data_dir())?;
            cgroup.set("memory.limit_in_bytes", &bytes.to_string())?;
            let kills = cgroup.oom_kills()?;
            let mut values = Vec::new();
            match within_limit(&server, || measure(&settings, &server, scale, &mut values)) {
                Some(Ok(())) => {}
                Some(Err(error)) if cgroup.oom_kills()? == kills => return Err(error),
                Some(Err(_)) => eprintln!("{case}: the kernel has killed {name}"),
                None => eprintln!("{case}: {name} is not done after {TIME_LIMIT:?}"),
            }
            values.resize(FIGURES.len(), f64::INFINITY);
            eprintln!("{case}, {name}: {values:.2?}");
            results.add(
                TABLE,
                case,
                name,
                &Vec::from_iter(FIGURES.into_iter().zip(values)),
            );
        }
    }
    settings.publish(&results)
}

/// Runs work, and kills the server if that reaches the [`TIME_LIMIT`]. Returns `None` then.
fn within_limit<T>(server: &Server, work: impl FnOnce() -> T) -> Option<T> {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let watchdog = scope.spawn(move || {
            let is_late = ended.recv_timeout(TIME_LIMIT) == Err(RecvTimeoutError::Timeout);
            is_late.then(|| server.kill()).is_some()
        });
        let result = work();
        drop(running);
        watchdog
            .join()
            .is_ok_and(|is_late| !is_late)
            .then_some(result)
    })
}

/// Adds the [`FIGURES`] to `values`, until the server fails.
fn measure(settings: &Settings, server: &Server, scale: f64, values: &mut Vec<f64>) -> Outcome<()> {
    server.take_peak_anonymous_bytes();
    values.push(server.start_again()?.as_secs_f64());
    let begun = Instant::now();
    KUBERNETES.list(server, scale)?;
    values.push(begun.elapsed().as_secs_f64());
    let gets = complete(
        server,
        KUBERNETES.gets(scale),
        settings.scaled(GETS),
        GETTING_CLIENTS,
    )?;
    values.push(gets.elapsed.as_secs_f64());
    values.push(server.cpu_us()? / 1e6);
    values.push(server.take_peak_anonymous_bytes() as f64 / 1e6);
    Ok(())
}
