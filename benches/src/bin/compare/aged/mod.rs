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
mod store;
mod workloads;

use std::time::Instant;

use quorate_benches::{Outcome, Server, ServerOptions, Settings, machine, runtime};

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
                costs.push(apiserver::run(&store, program).await?);
            }
            print_row(apiserver::NAME, &costs);
        }
        if settings.wants(resume::NAME) {
            let (mut costs, mut latencies) = (Vec::new(), Vec::new());
            for store in start_stores(&settings).await? {
                let (cost, [before, during]) = resume::run(&store).await?;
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
    if !workloads::ALL.iter().any(|(name, _)| settings.wants(name)) {
        return Ok(());
    }
    let stores = start_stores(settings).await?;
    let is_wanted = |name: &str| name.starts_with("fill") || settings.wants(name);
    for (name, workload) in workloads::ALL.iter().filter(|(name, _)| is_wanted(name)) {
        let mut costs = Vec::new();
        for store in &stores {
            costs.push(
                measure(store, workload(store))
                    .await
                    .map_err(|error| format!("{name}: {error}"))?,
            );
        }
        print_row(name, &costs);
    }
    for (store, (name, _)) in stores.iter().zip(&settings.servers) {
        eprintln!(
            "peak resident memory of {name}: {} MiB",
            store.server.peak_resident_bytes()? >> 20
        );
    }
    Ok(())
}

async fn start_stores(settings: &Settings) -> Outcome<Vec<Store<'_>>> {
    let mut stores = Vec::new();
    for (_, binary) in &settings.servers {
        let server = Server::start(ServerOptions::new(binary.path(), &settings.data_parent())?)?;
        stores.push(Store::connect(server, settings).await?);
    }
    Ok(stores)
}

/// Runs work. The CPU time includes a short time afterwards, in which the server flushes and collects garbage.
async fn measure(store: &Store<'_>, work: impl Future<Output = Outcome<()>>) -> Outcome<Cost> {
    let (begun, cpu_us) = (Instant::now(), store.server.cpu_us()?);
    tokio::time::timeout(store::TIMEOUT, work).await??;
    let seconds = begun.elapsed().as_secs_f64();
    tokio::time::sleep(store.settings.period(0.3)).await;
    Ok(Cost {
        seconds,
        cpu_s: (store.server.cpu_us()? - cpu_us) / 1e6,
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
