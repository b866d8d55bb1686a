//! Compares Quorate with etcd on aged data, which was written in no key order, and prints a table in Markdown.
//!
//! ```text
//! compare aged --quorate PATH --etcd PATH [--server quorate|etcd] [--puts-per-txn 50] [--only CASE] [--scale 1.0] [--data DIR]
//!     [--apiserver PATH]
//! ```
//!
//! The workloads run one after another on the same servers. So a workload that `--only` selects finds empty caches. `--apiserver`
//! is a `kube-apiserver`, whose start is measured too; that needs `curl`.
mod apiserver;
mod resume;
pub(crate) mod store;
pub(crate) mod workloads;

use std::num::NonZeroU64;
use std::time::Instant;

use quorate_benches::{Outcome, Results, Server, ServerOptions, Settings, machine, runtime};
use quorate_integration_tests::Client;
use quorate_integration_tests::cluster::twin::Dataset;

use self::store::Store;

pub(crate) const TABLE: &str = "Aged data";
pub(crate) const TIME: &str = "Time s";
pub(crate) const BUSIEST_THREAD: &str = "Busiest thread s";

/// Duration of some work and the server's CPU time for it, in seconds.
#[derive(Clone, Copy)]
struct Cost {
    seconds: f64,
    cpu_s: f64,
    busiest_thread_s: f64,
}

impl Cost {
    fn add_to(self, results: &mut Results, case: &str, server: &str) {
        let mut figures = vec![(TIME, self.seconds), ("CPU s", self.cpu_s)];
        figures.extend((server == "quorate").then_some((BUSIEST_THREAD, self.busiest_thread_s)));
        eprintln!("{case}, {server}: {figures:.2?}");
        results.add(TABLE, case, server, &figures);
    }
}

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--server", "--data", "--puts-per-txn", "--apiserver"])?;
    machine::raise_open_file_limit()?;
    machine::catch_interrupts()?;
    let mut results = Results::default();
    let names = || settings.servers.iter().map(|(name, _)| *name);
    runtime()?.block_on(async {
        run_workloads(&settings, &mut results).await?;
        if let Some(program) = settings
            .given("--apiserver")
            .filter(|_| settings.wants(apiserver::NAME))
        {
            for ((server, store), name) in start_stores(&settings).await?.into_iter().zip(names()) {
                let cost = apiserver::run(&settings, &server, &store, program).await?;
                cost.add_to(&mut results, apiserver::NAME, name);
            }
        }
        if settings.wants(resume::NAME) {
            for ((server, store), name) in start_stores(&settings).await?.into_iter().zip(names()) {
                let (cost, [before, during]) = resume::run(&settings, &server, &store).await?;
                cost.add_to(&mut results, resume::NAME, name);
                let figures = [("p99 before ms", before), ("p99 meanwhile ms", during)];
                results.add("Other puts", resume::NAME, name, &figures);
            }
        }
        settings.publish(&results)
    })
}

async fn run_workloads(settings: &Settings, results: &mut Results) -> Outcome<()> {
    let is_wanted = |(name, _): &&(&str, _)| settings.wants(name);
    if !workloads::FILLS
        .iter()
        .chain(workloads::ON_DATA)
        .any(|case| is_wanted(&case))
    {
        return Ok(());
    }
    let stores = start_stores(settings).await?;
    let named = || stores.iter().zip(&settings.servers);
    for (case, workload) in workloads::FILLS
        .iter()
        .chain(workloads::ON_DATA.iter().filter(is_wanted))
    {
        for ((server, store), (name, _)) in named() {
            settings.settle();
            let cost = measure(settings, server, workload(store)).await;
            cost.map_err(|error| format!("{case}: {error}"))?
                .add_to(results, case, name);
        }
    }
    for ((server, _), (name, _)) in named() {
        let peak = (
            "Peak resident memory MB",
            server.peak_resident_bytes()? as f64 / 1e6,
        );
        results.add("Memory", "all workloads on aged data", name, &[peak]);
    }
    Ok(())
}

async fn start_stores(settings: &Settings) -> Outcome<Vec<(Server, Store)>> {
    let puts_per_txn: NonZeroU64 = settings.text("--puts-per-txn").unwrap_or("50").parse()?;
    let data = Dataset {
        scale: settings.scale,
        pod_bytes: 6_000,
        item_bytes: 100,
        key_digits: 8,
        stride: workloads::WRITE_STRIDE,
        puts_per_txn: puts_per_txn.get(),
        has_churn: false,
        has_tombstones: false,
        has_lease: false,
    };
    let mut stores = Vec::new();
    for (_, binary) in &settings.servers {
        let server = Server::start(ServerOptions::new(binary.path(), &settings.data_parent())?)?;
        let client = Client::connect(&server.endpoint()).await?;
        stores.push((server, Store { client, data }));
    }
    Ok(stores)
}

/// Runs work. The CPU time includes a short time afterwards, in which the server flushes and collects garbage.
async fn measure(
    settings: &Settings,
    server: &Server,
    work: impl Future<Output = Outcome<()>>,
) -> Outcome<Cost> {
    let before = server.usage()?;
    let begun = Instant::now();
    tokio::time::timeout(store::TIMEOUT, work).await??;
    let seconds = begun.elapsed().as_secs_f64();
    tokio::time::sleep(settings.period(0.3)).await;
    let usage = server.usage()?.since(&before);
    Ok(Cost {
        seconds,
        cpu_s: usage.cpu_us / 1e6,
        busiest_thread_s: usage.busiest_thread_us() / 1e6,
    })
}
