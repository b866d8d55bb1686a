//! Measures what recovery and maintenance cost on a large database: 10 GB of objects, 20 million small keys, and a tenth of each.
//!
//! ```text
//! compare size --quorate PATH --etcd PATH --tool PATH [--server NAME] [--only DATA] [--scale 1.0] [--data DIR]
//! ```
//!
//! `quoratectl` must lie beside Quorate, and `etcdctl` and `etcdutl` beside the tool. The disk needs room for four times the data. An
//! operation fails after five minutes, and its server then has no further figures for that data.
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use quorate_benches::requests::{self, Requests};
use quorate_benches::{Outcome, Results, Server, ServerOptions, Settings, machine, measure};
use quorate_integration_tests::cluster::DeviceCounts;
use quorate_integration_tests::requests::{put_op, put_request, txn_request};
use quorate_proto::etcdserverpb::{
    HashKvRequest, HashKvResponse, MemberAddRequest, MemberAddResponse, PutResponse,
};

use crate::aged::TIME;
use crate::scale::client::{Client, complete};

/// Keys that are written out of order. A quarter of them is then overwritten.
#[derive(Clone, Copy)]
struct Data {
    name: &'static str,
    keys: u64,
    value_bytes: usize,
    puts_per_txn: u64,
}

#[rustfmt::skip]
const DATA: [Data; 4] = [
    Data { name: "1 GB of objects", keys: 80_000, value_bytes: 10_000, puts_per_txn: 3 },
    Data { name: "10 GB of objects", keys: 800_000, value_bytes: 10_000, puts_per_txn: 3 },
    Data { name: "two million keys", keys: 2_000_000, value_bytes: 32, puts_per_txn: 100 },
    Data { name: "20 million keys", keys: 20_000_000, value_bytes: 32, puts_per_txn: 100 },
];
/// With its number, a key has 45 bytes.
const PREFIX: &str = "/registry/objects/namespace-of-a-test";
/// A prime by which consecutive puts are apart in the keys. It divides no number of keys.
const STRIDE: u64 = 1_000_003;
const WRITING_CLIENTS: u64 = 32;
/// Number of rows that the small compaction removes.
const FEW_ROWS: u64 = 100;
/// Time between two puts while a new member starts.
const PUT_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--server", "--data"])?;
    machine::catch_interrupts()?;
    let mut results = Results::default();
    for data in DATA.into_iter().filter(|data| settings.wants(data.name)) {
        for (name, binary) in &settings.servers {
            let server =
                Server::start(ServerOptions::new(binary.path(), &settings.data_parent())?)?;
            let mut run = Run {
                settings: &settings,
                results: &mut results,
                data: Data {
                    keys: settings.scaled(data.keys),
                    ..data
                },
                name,
                binary: binary.path(),
                server: &server,
            };
            match run.measure_all() {
                Err(error) if *name == "etcd" => {
                    eprintln!("{}: etcd has failed: {error}", data.name)
                }
                measured => measured?,
            }
        }
    }
    settings.publish(&results)
}

/// One server with one set of data.
struct Run<'a> {
    settings: &'a Settings,
    results: &'a mut Results,
    data: Data,
    name: &'a str,
    binary: &'a Path,
    server: &'a Server,
}

impl Run<'_> {
    fn measure_all(&mut self) -> Outcome<()> {
        let server = self.server;
        self.put(self.data.keys)?;
        self.put(self.data.keys / 4)?;
        self.measure("start after a kill", || {
            server.kill();
            server.start_again()?;
            Ok(server.cpu_us()? / 1e6)
        })?;
        let client = Client::connect(server)?;
        self.measure_server("hash", || {
            client.call(
                "Maintenance/HashKV",
                HashKvRequest::default(),
                drop::<HashKvResponse>,
            )
        })?;
        self.measure_snapshot()?;
        let compact = || client.compact(client.status()?.header.unwrap_or_default().revision);
        self.measure_server("compaction of a fifth", compact)?;
        self.put(FEW_ROWS.min(self.data.keys))?;
        self.measure_server("compaction of 100 rows", compact)?;
        self.measure_new_member(&client)
    }

    /// Puts that many keys, in the same order each time.
    fn put(&self, count: u64) -> Outcome<()> {
        let data = self.data;
        let put = move |number: u64| {
            let key = requests::key(PREFIX, number * STRIDE % data.keys);
            put_op(key, requests::value(number, data.value_bytes))
        };
        let txns = Requests::new("KV/Txn", move |txn| {
            let first = txn * data.puts_per_txn;
            txn_request(
                (first..count.min(first + data.puts_per_txn))
                    .map(put)
                    .collect(),
            )
        });
        complete(
            self.server,
            txns,
            count.div_ceil(data.puts_per_txn),
            WRITING_CLIENTS,
        )
        .map(drop)
    }

    fn measure_snapshot(&mut self) -> Outcome<()> {
        let server = self.server;
        let file = server.data_dir().with_file_name("backup.db");
        let restored = server.data_dir().with_file_name("restored");
        let mut save = Command::new(self.program("etcdctl")?);
        save.args(["snapshot", "save", "--endpoints", &server.endpoint()]);
        self.measure_server("`snapshot save`", || measure(save.arg(&file)).map(drop))?;
        let mut restore = Command::new(self.program("etcdutl")?);
        restore.args(["snapshot", "restore"]).arg(&file);
        restore.arg("--data-dir").arg(&restored);
        self.measure("`snapshot restore`", || Ok(measure(&mut restore)?.cpu_s))?;
        fs::remove_file(file)?;
        Ok(fs::remove_dir_all(restored)?)
    }

    /// Adds a learner, and waits until it serves. The CPU time is that of both.
    fn measure_new_member(&mut self, client: &Client<'_>) -> Outcome<()> {
        let server = self.server;
        let joining = server.prepare_second_member()?;
        self.measure("new member", || {
            let before_us = server.cpu_us()?;
            let request = MemberAddRequest {
                peer_ur_ls: vec![joining.peer_url()],
                is_learner: true,
            };
            client.call("Cluster/MemberAdd", request, drop::<MemberAddResponse>)?;
            start_during_writes(&joining, client)?;
            Ok((server.cpu_us()? - before_us + joining.cpu_us()?) / 1e6)
        })
    }

    /// Returns the path of etcd's program with this name, or of Quorate's counterpart.
    fn program(&self, name: &str) -> Outcome<PathBuf> {
        Ok(match self.name {
            "quorate" => self.binary.with_file_name("quoratectl"),
            _ => self.settings.tool()?.with_file_name(name),
        })
    }

    /// Measures an operation whose CPU time is that of the server.
    fn measure_server(
        &mut self,
        case: &str,
        operation: impl FnOnce() -> Outcome<()>,
    ) -> Outcome<()> {
        let server = self.server;
        self.measure(case, || {
            let before_us = server.cpu_us()?;
            operation()?;
            Ok((server.cpu_us()? - before_us) / 1e6)
        })
    }

    /// Measures an operation, which returns its CPU time in seconds.
    fn measure(&mut self, case: &str, operation: impl FnOnce() -> Outcome<f64>) -> Outcome<()> {
        let dir = self.server.data_dir();
        let written_mb = || {
            rustix::fs::sync();
            DeviceCounts::of(&dir).map_or(f64::NAN, |counts| counts.written_bytes as f64 / 1e6)
        };
        self.settings.settle();
        let before_mb = written_mb();
        let begun = Instant::now();
        let cpu_s = operation().inspect_err(|_| {
            self.results
                .add(self.data.name, case, self.name, &[(TIME, f64::INFINITY)]);
        })?;
        let figures = [
            (TIME, begun.elapsed().as_secs_f64()),
            ("CPU s", cpu_s),
            ("Written MB", written_mb() - before_mb),
            (
                "Anonymous memory MB",
                self.server.anonymous_bytes()? as f64 / 1e6,
            ),
        ];
        eprintln!("{}, {case}, {}: {figures:.2?}", self.data.name, self.name);
        self.results.add(self.data.name, case, self.name, &figures);
        Ok(())
    }
}

/// Starts a new member while a client writes. A new member of etcd can wait for a write after its snapshot before it serves.
fn start_during_writes(joining: &Server, client: &Client<'_>) -> Outcome<()> {
    thread::scope(|threads| {
        let start = threads.spawn(|| joining.start_again().map_err(|error| error.to_string()));
        while !start.is_finished() {
            client.call("KV/Put", put_request(PREFIX, ""), drop::<PutResponse>)?;
            thread::sleep(PUT_INTERVAL);
        }
        start.join().map_err(|_| "the start has panicked")??;
        Ok(())
    })
}
