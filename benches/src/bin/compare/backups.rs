//! Compares `quoratectl snapshot save|status|restore` with the commands of etcdctl and etcdutl: time, CPU time and peak
//! memory. Each program runs with its own server, and both servers have the same keys.
//!
//! ```text
//! compare backups --quorate PATH --etcd PATH --tool PATH [--rounds 3] [--scale 1.0]
//! ```
//!
//! `quoratectl` must lie beside Quorate, and `etcdctl` and `etcdutl` beside the tool. CPU time and memory of a command are read
//! every few milliseconds while it runs, so its last few milliseconds are missed.
use std::fs;
use std::process::Command;

use quorate_benches::{Outcome, Results, Settings, measure};
use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{Cluster, ClusterSetup};

use crate::aged::TIME;
use crate::tool::Tool;

pub(crate) const TABLE: &str = "Backups";
/// Keys on each server, at scale 1.
const KEYS: u64 = 1_000_000;
const FILL: &str = "--clients 500 --conns 100 put --key-size 32 --val-size 256 --key-space-size 1000000 --sequential-keys --total {n}";

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&[])?;
    let mut results = Results::default();
    let tool = settings.tool()?;
    for (name, binary) in &settings.servers {
        let [client, utility] = ["etcdctl", "etcdutl"].map(|program| match *name {
            "quorate" => binary.path().with_file_name("quoratectl"),
            _ => tool.with_file_name(program),
        });
        let cluster = start(binary)?;
        let endpoints = &cluster.member(0).endpoint();
        Tool {
            settings: &settings,
            endpoints,
            tls: None,
        }
        .run(FILL, settings.scaled(KEYS))?;
        let file = cluster.dir().join("backup.db");
        let restored = cluster.dir().join("restored");
        let commands = [
            (&client, "save", Some(format!("--endpoints={endpoints}"))),
            (&utility, "status", None),
            (
                &utility,
                "restore",
                Some(format!("--data-dir={}", restored.display())),
            ),
        ];
        for _ in 0..settings.rounds {
            for (program, verb, flag) in &commands {
                settings.settle();
                let used = measure(
                    Command::new(program)
                        .args(["snapshot", verb])
                        .arg(&file)
                        .args(flag),
                )?;
                let figures = [
                    (TIME, used.seconds),
                    ("CPU s", used.cpu_s),
                    ("Peak resident memory MiB", used.peak_mb),
                ];
                results.add(TABLE, &format!("`snapshot {verb}`"), name, &figures);
            }
            fs::remove_dir_all(&restored)?;
        }
    }
    settings.publish(&results)
}

fn start(binary: &Binary) -> Outcome<Cluster> {
    Ok(Cluster::start(&ClusterSetup {
        is_direct: true,
        ..ClusterSetup::one_member(binary, &["--quota-backend-bytes=8000000000"])
    })?)
}
