//! Compares the v2 API with that of etcd 3.4: reads, writes and swaps of 100 clients on one member.
//!
//! ```text
//! compare v2 --quorate PATH --etcd PATH [--rounds 3] [--only NAME] [--scale 1.0]
//! ```
//!
//! Each client has a thread, a connection and a key of its own. Each case runs on a new server, and the medians are printed.
use std::thread;
use std::time::{Duration, Instant};

use quorate_benches::{Outcome, Settings};
use quorate_integration_tests::cluster::{Cluster, ClusterSetup};
use quorate_integration_tests::http1::{Connection, Request};
use quorate_integration_tests::{Binary, Failure};

const CLIENTS: u64 = 100;
/// Requests of each client, at scale 1.
const REQUESTS: u64 = 1_000;
const VALUE_BYTES: usize = 256;
const CASES: [&str; 3] = ["GET", "PUT", "CAS"];

/// Requests per second, 99th percentile of the latency in milliseconds, and CPU time of the server per request in microseconds.
type Figures = [f64; 3];

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&[])?;
    println!(
        "| case | requests/s | etcd | p99 ms | etcd | CPU µs per request | etcd | CPU ratio |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for case in CASES.into_iter().filter(|case| settings.wants(case)) {
        let mut rounds = [Vec::new(), Vec::new()];
        for round in 0..settings.rounds.max(1) {
            for ((name, binary), figures) in settings.servers.iter().zip(&mut rounds) {
                let measured = measure(binary, case, settings.scaled(REQUESTS))?;
                eprintln!("{case} of {name}, round {round}: {measured:.1?}");
                figures.push(measured);
            }
        }
        let [[rate, p99, cpu], [etcd_rate, etcd_p99, etcd_cpu]] =
            rounds.map(|rounds| medians(&rounds));
        let ratio = cpu / etcd_cpu;
        println!(
            "| {case} | {rate:.0} | {etcd_rate:.0} | {p99:.1} | {etcd_p99:.1} | {cpu:.1} | {etcd_cpu:.1} | {ratio:.2}x |"
        );
    }
    Ok(())
}

fn medians(rounds: &[Figures]) -> Figures {
    [0, 1, 2].map(|at| quorate_benches::median(rounds.iter().map(|figures| figures[at])))
}

fn measure(binary: &Binary, case: &str, requests: u64) -> Outcome<Figures> {
    let cluster = Cluster::start(&ClusterSetup {
        is_direct: true,
        ..ClusterSetup::one_member(binary, &["--enable-v2=true"])
    })?;
    let endpoint = cluster.member(0).endpoint();
    let clients = (0..CLIENTS).map(|number| Client::new(&endpoint, number));
    let clients = clients.collect::<Result<Vec<_>, _>>()?;
    let cpu_before = cluster.cpu()?;
    let begun = Instant::now();
    let latencies = thread::scope(|scope| {
        let spawn = |client: Client| scope.spawn(move || client.run(case, requests));
        let threads: Vec<_> = clients.into_iter().map(spawn).collect();
        let results = threads.into_iter().map(|thread| {
            thread
                .join()
                .map_err(|_| Failure::new("a client panicked"))?
        });
        results.collect::<Result<Vec<_>, _>>()
    });
    let elapsed = begun.elapsed();
    let cpu = cluster.cpu()?.saturating_sub(cpu_before);
    let mut latencies = latencies?.concat();
    latencies.sort_unstable();
    let total = f64::from(u32::try_from(latencies.len())?);
    let p99 = latencies[latencies.len() * 99 / 100];
    Ok([
        total / elapsed.as_secs_f64(),
        p99.as_secs_f64() * 1e3,
        cpu.as_secs_f64() * 1e6 / total,
    ])
}

struct Client {
    connection: Connection,
    path: String,
    form: String,
    /// Modified index of the key.
    index: String,
}

impl Client {
    /// Connects and creates the key.
    fn new(endpoint: &str, number: u64) -> Result<Self, Failure> {
        let mut client = Self {
            connection: Connection::open(endpoint)?,
            path: format!("/v2/keys/bench/key-{number}"),
            form: format!("value={}", "x".repeat(VALUE_BYTES)),
            index: String::new(),
        };
        client.call("PUT")?;
        Ok(client)
    }

    /// Returns the latency of each request.
    fn run(mut self, case: &str, requests: u64) -> Result<Vec<Duration>, Failure> {
        (0..requests).map(|_| self.call(case)).collect()
    }

    fn call(&mut self, case: &str) -> Result<Duration, Failure> {
        let request = match case {
            "GET" => Request::new(format!("GET {}", self.path)),
            "PUT" => Request::new(format!("PUT {}", self.path)).form(&self.form),
            _ => {
                Request::new(format!("PUT {}?prevIndex={}", self.path, self.index)).form(&self.form)
            }
        };
        let begun = Instant::now();
        let response = self.connection.call(&request)?;
        let latency = begun.elapsed();
        let index = response
            .header("X-Etcd-Index")
            .filter(|_| response.status < 300);
        index
            .ok_or_else(|| Failure::new(format!("{case} failed: {response:?}")))?
            .clone_into(&mut self.index);
        Ok(latency)
    }
}
