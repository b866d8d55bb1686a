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

use quorate_benches::{Outcome, Server, ServerOptions, Settings, machine, runtime};
use quorate_integration_tests::Client;
use quorate_integration_tests::cluster::twin::Dataset;

use self::store::Store;

/// Duration of some work and the server's CPU time for it, in seconds.
#[derive(Clone, Copy)]
struct Cost {
    seconds: f64,
    cpu_s: f64,
}

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--server", "--data", "--puts-per-txn", "--apiserver"])?;
    machine::raise_open_file_limit()?;
    machine::catch_interrupts()?;
    println!("| case | time s | server CPU s | CPU ratio |\n|---|---|---|---|");
    runtime()?.block_on(async {
        run_workloads(&settings).await?;
        if let Some(program) = settings
            .given("--apiserver")
            .filter(|_| settings.wants(apiserver::NAME))
        {
            let mut costs = Vec::new();
            for store in start_stores(&settings).await? {
                costs.push(apiserver::run(&settings, &store, program).await?);
            }
            print_row(apiserver::NAME, &costs);
        }
        if settings.wants(resume::NAME) {
            let (mut costs, mut latencies) = (Vec::new(), Vec::new());
            for store in start_stores(&settings).await? {
                let (cost, [before, during]) = resume::run(&settings, &store).await?;
                costs.push(cost);
                latencies.push(format!("from {before:.1} to {during:.1} ms"));
            }
            print_row(resume::NAME, &costs);
            println!(
                "\nWhile they resume, the p99 of other puts goes {}.",
                latencies.join(" / ")
            );
        }
        Ok(())
    })
}

async fn run_workloads(settings: &Settings) -> Outcome<()> {
    let is_wanted = |(name, _): &&(&str, _)| settings.wants(name);
    if !workloads::FILLS
        .iter()
        .chain(workloads::ON_DATA)
        .any(|case| is_wanted(&case))
    {
        return Ok(());
    }
    let stores = start_stores(settings).await?;
    for (name, workload) in workloads::FILLS
        .iter()
        .chain(workloads::ON_DATA.iter().filter(is_wanted))
    {
        let mut costs = Vec::new();
        for (server, store) in &stores {
            costs.push(
                measure(settings, server, workload(store))
                    .await
                    .map_err(|error| format!("{name}: {error}"))?,
            );
        }
        print_row(name, &costs);
    }
    for ((server, _), (name, _)) in stores.iter().zip(&settings.servers) {
        eprintln!(
            "peak resident memory of {name}: {} MiB",
            server.peak_resident_bytes()? >> 20
        );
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
    let (begun, cpu_us) = (Instant::now(), server.cpu_us()?);
    tokio::time::timeout(store::TIMEOUT, work).await??;
    let seconds = begun.elapsed().as_secs_f64();
    tokio::time::sleep(settings.period(0.3)).await;
    Ok(Cost {
        seconds,
        cpu_s: (server.cpu_us()? - cpu_us) / 1e6,
    })
}

fn print_row(name: &str, costs: &[Cost]) {
    let cell = |figure: fn(&Cost) -> f64| {
        Vec::from_iter(costs.iter().map(|cost| format!("{:.2}", figure(cost)))).join(" / ")
    };
    let ratio = match costs {
        [quorate, etcd] => format!("{:.2}", quorate.cpu_s / etcd.cpu_s),
        _ => String::new(),
    };
    println!(
        "| {name} | {} | {} | {ratio} |",
        cell(|cost| cost.seconds),
        cell(|cost| cost.cpu_s)
    );
}
