//! Replaces the data many times over, with a compaction after each round, and then reboots on a slow volume.
//!
//! ```text
//! compare endurance --quorate PATH --etcd PATH [--compactions 60] [--only CASE] [--scale 1.0] [--server NAME] [--data DIR]
//!                   [--pictures DIR]
//! ```
//!
//! It fails if Quorate's file outgrows its share of the sizing formula. The figures of the device need a [`Volume`].
mod data;

use std::sync::Arc;
use std::time::Instant;

use quorate_benches::requests::Requests;
use quorate_benches::{Load, Outcome, Pace, Server, ServerOptions, Settings, machine, scaled};
use quorate_integration_tests::cluster::{DeviceCounts, Volume};
use quorate_integration_tests::inspect::{disk_bytes, evict_from_page_cache};
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse, StatusResponse};

use self::data::{CASES, Case};
use crate::chart::{self, Axis, Horizontal, Panel};
use crate::scale::client::{Client, complete};

const PHASES: u64 = 6;
const MIB: f64 = 1_048_576.0;
const PAGE_KEYS: i64 = 10_000;

/// The figures of a phase. The picture has the first three.
const OF_PHASE: [&str; 6] = [
    "database file, MiB",
    "written by the process, MiB",
    "anonymous memory, MiB",
    "written to the device, MiB",
    "reported size, MiB",
    "another client's longest put, ms",
];
const OF_REBOOT: [&str; 3] = [
    "reboot at 500 IOPS and 60 MB/s: until ready, s",
    "until the end of a full list, s",
    "device reads until then",
];

/// The figures of one server. Those that were not measured are NaN.
struct Figures {
    phases: Vec<[f64; OF_PHASE.len()]>,
    reboot: [f64; OF_REBOOT.len()],
}

/// One case on one server.
struct Run<'a> {
    case: &'static Case,
    scale: f64,
    server: &'a Server,
    volume: Option<&'a Volume>,
}

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--compactions", "--server", "--data", "--pictures"])?;
    let compactions: u64 = settings.text("--compactions").map_or(Ok(60), str::parse)?;
    let phase_rounds = compactions.div_ceil(PHASES).max(1);
    let ends = Vec::from_iter((1..=PHASES).map(|phase| phase * phase_rounds));
    machine::catch_interrupts()?;
    if let Some(reason) = Volume::missing_requirement() {
        println!("The device and the reboot are left out: {reason}.");
    }
    let names = Vec::from_iter(settings.servers.iter().map(|(name, _)| *name));
    for case in CASES.iter().filter(|case| settings.wants(case.name)) {
        let measured = settings
            .servers
            .iter()
            .map(|(_, binary)| measure(&settings, case, binary.path(), phase_rounds));
        let figures = measured.collect::<Outcome<Vec<_>>>()?;
        print_table(case, &names, &ends, &figures);
        if let Some(dir) = settings.given("--pictures") {
            std::fs::create_dir_all(dir)?;
            std::fs::write(
                dir.join(format!("endurance-{}.svg", case.name)),
                picture(case, &names, &ends, &figures),
            )?;
        }
        // The formula has three times the reported size, of which a second copy takes one.
        let is_too_large = |[file, _, _, _, reported, _]: &[f64; 6]| *file > 2.0 * reported + 16.0;
        if names[0] == "quorate" && figures[0].phases.iter().any(is_too_large) {
            return Err("the database file is larger than the sizing formula allows".into());
        }
    }
    Ok(())
}

fn measure(
    settings: &Settings,
    case: &'static Case,
    binary: &std::path::Path,
    phase_rounds: u64,
) -> Outcome<Figures> {
    let dir = tempfile::tempdir_in(settings.data_parent())?;
    let mount =
        || Volume::mount(dir.path(), scaled(4 << 30, settings.scale) + (1 << 30)).map(Arc::new);
    let volume = Volume::missing_requirement()
        .is_none()
        .then(mount)
        .transpose()?;
    let server = Server::start(ServerOptions {
        volume: volume.clone(),
        ..ServerOptions::new(binary, dir.path())?
    })?;
    let run = Run {
        case,
        scale: settings.scale,
        server: &server,
        volume: volume.as_deref(),
    };
    let (requests, count) = case.fill(settings.scale);
    complete(&server, requests, count, 64)?;
    let phases =
        (0..PHASES).map(|phase| run.phase(phase * phase_rounds..(phase + 1) * phase_rounds));
    Ok(Figures {
        phases: phases.collect::<Outcome<_>>()?,
        reboot: run.reboot()?,
    })
}

impl Run<'_> {
    fn phase(&self, rounds: std::ops::Range<u64>) -> Outcome<[f64; OF_PHASE.len()]> {
        let (server, client) = (self.server, Client::connect(self.server)?);
        let status = || {
            let mut status = StatusResponse::default();
            client
                .call("Maintenance/Status", (), |response| status = response)
                .map(|()| status)
        };
        let (usage, device_bytes) = (server.usage()?, self.count(|counts| counts.written_bytes)?);
        let other =
            Load::new(Requests::puts("other/", 1, 8), Pace::Rate(20), 1).start(&server.endpoint());
        for round in rounds {
            // Like Kubernetes, it keeps the history of one round.
            let revision = status()?.header.unwrap_or_default().revision;
            let (requests, count) = self.case.round(round, self.scale);
            complete(server, requests, count, self.case.clients)?;
            client.compact(revision)?;
        }
        let (usage, other) = (server.usage()?.since(usage), other.take_report());
        Ok([
            disk_bytes(&server.data_dir().join("member/snap/db")) as f64 / MIB,
            usage.written_bytes / MIB,
            usage.anonymous_bytes / MIB,
            (self.count(|counts| counts.written_bytes)? - device_bytes) / MIB,
            status()?.db_size as f64 / MIB,
            if other.failed() == 0 {
                other.percentile_ms(100)
            } else {
                f64::INFINITY
            },
        ])
    }

    fn reboot(&self) -> Outcome<[f64; OF_REBOOT.len()]> {
        let Some(volume) = self.volume else {
            return Ok([f64::NAN; OF_REBOOT.len()]);
        };
        self.server.terminate()?;
        evict_from_page_cache(&self.server.data_dir())?;
        volume.limit(500, 60)?;
        let (begun, reads) = (Instant::now(), self.count(|counts| counts.reads)?);
        let ready = self.server.start_again()?;
        self.list()?;
        Ok([
            ready.as_secs_f64(),
            begun.elapsed().as_secs_f64(),
            self.count(|counts| counts.reads)? - reads,
        ])
    }

    /// Reads all keys in pages, and fails if some are missing.
    fn list(&self) -> Outcome<()> {
        let (client, mut from, mut keys) = (Client::connect(self.server)?, Some(vec![0]), 0);
        while let Some(key) = from.take() {
            let request = RangeRequest {
                key: key.into(),
                range_end: "\0".into(),
                limit: PAGE_KEYS,
                ..RangeRequest::default()
            };
            client.call("KV/Range", request, |page: RangeResponse| {
                keys += page
                    .kvs
                    .iter()
                    .filter(|kv| !kv.key.starts_with(b"other/"))
                    .count() as u64;
                from = page
                    .kvs
                    .last()
                    .filter(|_| page.more)
                    .map(|last| [&last.key[..], &[0]].concat());
            })?;
        }
        match self.case.keys(self.scale) {
            expected if expected == keys => Ok(()),
            expected => Err(format!("the list has {keys} of {expected} keys").into()),
        }
    }

    fn count(&self, counter: fn(DeviceCounts) -> u64) -> Outcome<f64> {
        let counts = self.volume.map(Volume::counts).transpose()?;
        Ok(counts.map_or(f64::NAN, |counts| counter(counts) as f64))
    }
}

fn print_table(case: &Case, names: &[&str], ends: &[u64], figures: &[Figures]) {
    let cell = |digits: usize, value: &dyn Fn(&Figures) -> f64| {
        Vec::from_iter(
            figures
                .iter()
                .map(|figures| format!("{:.digits$}", value(figures))),
        )
        .join(" / ")
    };
    let heads = Vec::from_iter(ends.iter().map(u64::to_string)).join(" | ");
    println!(
        "\n| {}, {}, after round | {heads} |",
        case.name,
        names.join(" / ")
    );
    println!("|---|{}", "---|".repeat(ends.len()));
    for (row, name) in OF_PHASE.iter().enumerate() {
        let cells = (0..ends.len()).map(|phase| cell(0, &|figures| figures.phases[phase][row]));
        println!("| {name} | {} |", Vec::from_iter(cells).join(" | "));
    }
    println!();
    for (row, name) in OF_REBOOT.iter().enumerate() {
        println!("- {name}: {}", cell(1, &|figures| figures.reboot[row]));
    }
}

fn picture(case: &Case, names: &[&str], ends: &[u64], figures: &[Figures]) -> String {
    let panels = [0, 1, 2].map(|row| Panel {
        title: OF_PHASE[row],
        axis: Axis::Linear,
        lines: figures
            .iter()
            .map(|figures| figures.phases.iter().map(|phase| phase[row]).collect())
            .collect(),
    });
    let rounds = Horizontal {
        title: "rounds",
        axis: Axis::Linear,
        points: ends,
    };
    chart::svg(&format!("Endurance: {}", case.name), names, rounds, &panels)
}
