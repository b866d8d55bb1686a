//! Compares Quorate with etcd under etcd's own `benchmark` tool: the same cases on fresh directories, in turn.
//!
//! ```text
//! compare member --quorate PATH --etcd PATH --tool PATH [--rounds 3] [--only NAME] [--scale 1.0] [--tls DIR]
//!         [--pin CPU,CPU] [--data DIR]
//! compare member --quorate PATH --etcd PATH --pictures DIR [--only puts|ranges] [--pin CPU,CPU] [--data DIR]
//! ```
//!
//! With `--tls`, server and clients identify themselves with certificates that are created in that directory. With
//! `--pin`, the load generator runs on the first of the two processors, and the server on the second. `--data` is the directory
//! for the servers' data; on tmpfs the disk adds no noise. With `--pictures`, it draws rate and latency against the number of
//! clients into that directory, and does not run the cases.
//!
//! Server CPU is the user and system time of the server's process during a case, divided by the number of operations.
//! Rates and latencies are the tool's. Compare figures only within one run, because the speed of machines changes.
mod cases;
mod own_loads;
mod pictures;
mod stalled;

use std::path::Path;

use quorate_benches::machine::{self, Pinned};
use quorate_benches::{GENERATOR_CPU, Outcome, Results, Server, ServerOptions, Settings};
use quorate_integration_tests::{Authority, TlsFiles};

use self::cases::{CASES, Case, Load};
use crate::tool::{Speed, Tool};

pub(crate) const TABLE: &str = "One member";
const BUSIEST_THREAD: &str = "Busiest thread µs/op";

/// Names and values of the figures of one round or period.
type Figures = Vec<(&'static str, f64)>;

/// Creates the certificates of a comparison with TLS.
fn create_certificates(dir: &Path) -> Outcome<TlsFiles> {
    Ok(Authority::create(dir)?.issue("member")?)
}

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--tls", "--pin", "--data", "--pictures"])?;
    let certificates = settings.given("--tls").map(create_certificates);
    let certificates = certificates.transpose()?;
    let processors = settings.text("--pin").map(parse_processors).transpose()?;
    let _pinned = processors.map(|(own, _)| Pinned::to(own)).transpose()?;
    machine::raise_open_file_limit()?;
    let mut servers = Vec::new();
    for (name, binary) in &settings.servers {
        let options = ServerOptions {
            tls: certificates.clone(),
            processor: processors.map(|(_, server)| server),
            ..ServerOptions::new(binary.path(), &settings.data_parent())?
        };
        servers.push((*name, options));
    }
    if let Some(dir) = settings.given("--pictures") {
        return pictures::draw(&settings, &servers, dir);
    }

    let cases = || CASES.iter().filter(|case| settings.wants(case.name));
    if cases().any(|case| matches!(case.load, Load::Tool(_))) {
        settings.tool()?;
    }
    let mut results = Results::default();
    for case in cases() {
        for round in 0..settings.rounds {
            for (server, options) in &servers {
                settings.settle();
                for (ending, mut figures) in measure(&settings, case, options.clone())? {
                    let name = format!("{}{ending}", case.name);
                    figures.retain(|(figure, _)| case.shows(figure));
                    figures.retain(|(figure, _)| *figure != BUSIEST_THREAD || *server == "quorate");
                    eprintln!("{name}, round {round}, {server}: {figures:.2?}");
                    results.add(TABLE, &name, server, &figures);
                }
            }
        }
    }
    settings.publish(&results)
}

/// Parses the processors of the load generator and of the server.
fn parse_processors(text: &str) -> Outcome<(usize, usize)> {
    let pair = text.split_once(',');
    let pair = pair.and_then(|(own, server)| Some((own.parse().ok()?, server.parse().ok()?)));
    Ok(pair.ok_or("--pin needs two numbers of processors, such as 0,1")?)
}

/// Runs a case on a new server, and returns its figures with the endings of the names of their rows.
fn measure(
    settings: &Settings,
    case: &Case,
    options: ServerOptions,
) -> Outcome<Vec<(&'static str, Figures)>> {
    let server = Server::start(options)?;
    let tool = Tool {
        settings,
        endpoints: &server.endpoint(),
        tls: server.tls(),
    };
    if !case.before.is_empty() {
        tool.run(case.before, 0)?;
    }
    let operations = settings.scaled(case.operations);
    let mut figures = match case.load {
        Load::Tool(args) => with_costs(&server, operations * case.per, || {
            tool.run(args, operations)
        })?,
        Load::Own(load) => with_costs(&server, operations, || load(&server, operations))?,
        Load::WithAndWithoutStalled(load) => {
            return stalled::alternate(settings, &server, load, operations);
        }
    };
    if case.operations >= 1_000_000 {
        server.kill();
        figures.push(("Restart s", server.start_again()?.as_secs_f64()));
    }
    Ok(vec![("", figures)])
}

/// Runs a load, and adds the CPU time, the memory and the disk space to its figures.
fn with_costs(
    server: &Server,
    operations: u64,
    load: impl FnOnce() -> Outcome<Speed>,
) -> Outcome<Figures> {
    let before = server.usage()?;
    let own_us = machine::own_cpu_us()?;
    let speed = load()?;
    let usage = server.usage()?.since(&before);
    let files = server.files()?;
    let costs = [
        ("CPU µs/op", usage.cpu_us / operations as f64),
        (
            BUSIEST_THREAD,
            usage.busiest_thread_us() / operations as f64,
        ),
        (
            GENERATOR_CPU,
            (machine::own_cpu_us()? - own_us) / operations as f64,
        ),
        (
            "Peak resident memory MB",
            server.peak_resident_bytes()? as f64 / 1e6,
        ),
        (
            "Disk MB",
            files.iter().map(|(_, file)| file.len() as f64 / 1e6).sum(),
        ),
    ];
    Ok([&speed.figures()[..], &costs].concat())
}
