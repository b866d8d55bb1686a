//! Compares `quoratectl snapshot save|status|restore` with the commands of etcdctl and etcdutl: time, CPU time and peak
//! memory. Each program runs with its own server, and both servers have the same keys.
//!
//! ```text
//! compare backups --quorate PATH --etcd PATH --tool PATH --quoratectl PATH --etcdctl PATH --etcdutl PATH [--rounds 3] [--scale 1.0]
//! ```
//!
//! CPU time and memory of a command are read every few milliseconds while it runs, so its last few milliseconds are
//! missed.
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_benches::{Figures, Outcome, Settings};
use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind};

/// Keys on each server, at scale 1.
const KEYS: u64 = 1_000_000;
const FILL: &str = "--clients 500 --conns 100 put --key-size 32 --val-size 256 --key-space-size 1000000 --sequential-keys --total {n}";
pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--quoratectl", "--etcdctl", "--etcdutl"])?;
    settings.tool()?;
    let mut table: BTreeMap<(usize, &str), Vec<Figures>> = BTreeMap::new();
    for (name, binary) in &settings.servers {
        let is_quorate = *name == "quorate";
        let (client, utility) = if is_quorate {
            ("--quoratectl", "--quoratectl")
        } else {
            ("--etcdctl", "--etcdutl")
        };
        let cluster = start(binary)?;
        fill(&settings, &cluster)?;
        let file = cluster.dir().join("backup.db");
        let restored = cluster.dir().join("restored");
        let endpoint = format!("--endpoints={}", cluster.member(0).endpoint());
        let into = format!("--data-dir={}", restored.display());
        let backup = file.display().to_string();
        for round in 0..settings.rounds {
            let commands: [(&Path, &[&str]); 3] = [
                (
                    settings.path(client)?,
                    &[&endpoint, "snapshot", "save", &backup],
                ),
                (settings.path(utility)?, &["snapshot", "status", &backup]),
                (
                    settings.path(utility)?,
                    &["snapshot", "restore", &backup, &into],
                ),
            ];
            for (number, (program, args)) in commands.into_iter().enumerate() {
                let figures = measure(program, args)?;
                eprintln!("{} of {name}, round {round}: {figures:?}", COMMANDS[number]);
                table.entry((number, name)).or_default().push(figures);
            }
            fs::remove_dir_all(&restored)?;
        }
        println!("{name}'s backup has {} bytes", fs::metadata(&file)?.len());
    }
    print_table(&table);
    Ok(())
}

const COMMANDS: [&str; 3] = ["snapshot save", "snapshot status", "snapshot restore"];

fn start(binary: &Binary) -> Outcome<Cluster> {
    Ok(Cluster::start(&ClusterSetup {
        binaries: vec![binary.clone()],
        members: 1,
        disk: DiskKind::Plain,
        args: vec!["--quota-backend-bytes=8000000000".to_owned()],
        seed: 1,
        is_direct: true,
    })?)
}

fn fill(settings: &Settings, cluster: &Cluster) -> Outcome<()> {
    let keys = settings.scaled(KEYS).to_string();
    let words = FILL.split(' ').map(|word| word.replace("{n}", &keys));
    let status = Command::new(settings.tool()?)
        .args(["--endpoints", &cluster.member(0).endpoint()])
        .args(words)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("the tool ended with {status}").into())
    }
}

fn measure(program: &Path, args: &[&str]) -> Outcome<Figures> {
    quorate_benches::measure(Command::new(program).args(args))
}

fn print_table(table: &BTreeMap<(usize, &str), Vec<Figures>>) {
    println!("\n| command | program | s | CPU s | peak memory MB |");
    println!("|---|---|---|---|---|");
    for ((number, name), rounds) in table {
        let median = |of: fn(&Figures) -> f64| quorate_benches::median(rounds.iter().map(of));
        println!(
            "| {} | {name} | {:.2} | {:.2} | {:.0} |",
            COMMANDS[*number],
            median(|f| f.seconds),
            median(|f| f.cpu_s),
            median(|f| f.peak_mb),
        );
    }
}
