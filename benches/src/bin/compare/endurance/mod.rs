//! Replaces the data many times over, with a compaction after each round, and then reboots on a slow volume.
//!
//! ```text
//! compare endurance --quorate PATH --etcd PATH [--compactions 60] [--only CASE] [--scale 1.0] [--server NAME] [--data DIR]
//!                   [--pictures DIR]
//! ```
//!
//! It fails if Quorate's file outgrows its share of the sizing formula. The figures of the device need a [`Volume`]. The picture
//! shows the case `kubernetes`.
pub(crate) mod data;

use std::time::Instant;

use quorate_benches::requests::Requests;
use quorate_benches::{
    Load, Outcome, Pace, Results, Server, ServerOptions, Settings, machine, scaled,
};
use quorate_integration_tests::cluster::Volume;
use quorate_integration_tests::inspect::{disk_bytes, evict_from_page_cache};

use self::data::{CASES, Case, OTHER_PREFIX};
use crate::chart::{self, Axis, Horizontal, Panel};
use crate::scale::client::Client;

const PHASES: u64 = 6;
const MIB: f64 = 1_048_576.0;

/// The figures of a phase. The picture has the first three.
const OF_PHASE: [&str; 5] = [
    "database file, MiB",
    "written to the device, MiB",
    "anonymous memory, MiB",
    "reported size, MiB",
    "another client's longest put, ms",
];
const OF_REBOOT: [&str; 3] = ["Ready s", "Until the end of a full list s", "Device reads"];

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
        println!("The reboot is left out: {reason}.");
    }
    let names = Vec::from_iter(settings.servers.iter().map(|(name, _)| *name));
    let mut results = Results::default();
    for case in CASES.into_iter().filter(|case| settings.wants(case.name)) {
        let measured = settings
            .servers
            .iter()
            .map(|(_, binary)| measure(&settings, case, binary.path(), phase_rounds));
        let figures = measured.collect::<Outcome<Vec<_>>>()?;
        for (name, figures) in names.iter().zip(&figures) {
            figures.add_to(&mut results, case.name, name);
        }
        if let Some(dir) = settings
            .given("--pictures")
            .filter(|_| case.name == data::KUBERNETES.name)
        {
            std::fs::create_dir_all(dir)?;
            std::fs::write(
                dir.join(format!("endurance-{}.svg", case.name)),
                picture(case, &names, &ends, &figures),
            )?;
        }
        // The formula has three times the reported size, of which a second copy takes one.
        let is_too_large = |[file, _, _, reported, _]: &[f64; 5]| *file > 2.0 * reported + 16.0;
        if names[0] == "quorate" && figures[0].phases.iter().any(is_too_large) {
            print!("{results}");
            return Err("the database file is larger than the sizing formula allows".into());
        }
    }
    settings.publish(&results)
}

fn measure(
    settings: &Settings,
    case: &'static Case,
    binary: &std::path::Path,
    phase_rounds: u64,
) -> Outcome<Figures> {
    settings.settle();
    let dir = tempfile::tempdir_in(settings.data_parent())?;
    let mount = || Volume::mount(dir.path(), scaled(4 << 30, settings.scale) + (1 << 30));
    let volume = Volume::missing_requirement()
        .is_none()
        .then(mount)
        .transpose()?;
    let server = Server::start(ServerOptions {
        cgroup: volume.as_ref().map(|volume| volume.cgroup().clone()),
        ..ServerOptions::new(binary, dir.path())?
    })?;
    let run = Run {
        case,
        scale: settings.scale,
        server: &server,
        volume: volume.as_ref(),
    };
    case.fill(&server, settings.scale)?;
    let phases =
        (0..PHASES).map(|phase| run.phase(phase * phase_rounds..(phase + 1) * phase_rounds));
    Ok(Figures {
        phases: phases.collect::<Outcome<_>>()?,
        reboot: run.reboot()?,
    })
}

impl Run<'_> {
    fn phase(&self, rounds: std::ops::Range<u64>) -> Outcome<[f64; OF_PHASE.len()]> {
        let server = self.server;
        let usage = server.usage()?;
        let other = Load::new(Requests::puts(OTHER_PREFIX, 1, 8), Pace::Rate(20), 1)
            .start(&server.endpoint());
        self.case.age(server, rounds, self.scale)?;
        let usage = server.usage()?.since(&usage);
        let other = other.take_report();
        Ok([
            disk_bytes(&server.data_dir().join("member/snap/db")) as f64 / MIB,
            usage.device_written_bytes / MIB,
            usage.anonymous_bytes / MIB,
            Client::connect(server)?.status()?.db_size as f64 / MIB,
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
        let begun = Instant::now();
        let reads = volume.counts()?.reads;
        let ready = self.server.start_again()?;
        self.case.list(self.server, self.scale)?;
        Ok([
            ready.as_secs_f64(),
            begun.elapsed().as_secs_f64(),
            (volume.counts()?.reads - reads) as f64,
        ])
    }
}

impl Figures {
    fn add_to(&self, results: &mut Results, case: &str, server: &str) {
        let all = |figure: usize| self.phases.iter().map(move |phase| phase[figure]);
        let [file, _, memory, reported, _] = self.phases[self.phases.len() - 1];
        let figures = [
            (
                "File after a third of the rounds MiB",
                self.phases[self.phases.len() / 3 - 1][0],
            ),
            ("File at the end MiB", file),
            ("Reported size MiB", reported),
            ("Written to the device MiB", all(1).sum()),
            ("Anonymous memory MiB", memory),
            (
                "Another client's longest put ms",
                all(4).fold(0.0, f64::max),
            ),
        ];
        results.add("Endurance", case, server, &figures);
        results.add(
            "Reboot",
            case,
            server,
            &Vec::from_iter(OF_REBOOT.into_iter().zip(self.reboot)),
        );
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
