//! Compares Quorate with etcd under etcd's own `benchmark` tool: the same cases on fresh directories, in turn.
//!
//! ```text
//! compare member --quorate target/lto/quorate --etcd PATH --tool PATH [--rounds 3] [--only NAME] [--scale 1.0] [--tls DIR]
//!         [--pin CPU,CPU] [--data DIR]
//! compare member --quorate target/lto/quorate --etcd PATH --pictures DIR [--only puts|ranges] [--pin CPU,CPU] [--data DIR]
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

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_benches::machine::{self, Pinned};
use quorate_benches::{Outcome, Server, ServerOptions, Settings};
use quorate_integration_tests::{Authority, TlsFiles};

use self::cases::{CASES, Case, Load};

/// Position of a case in [`CASES`], and the ending of the name of one of its rows.
type Row = (usize, &'static str);
/// Figures of all rounds and periods, by row and server.
type Table = BTreeMap<(Row, &'static str), Vec<Figures>>;

/// Figures of one case on one server in one round or period. A figure is NaN if the tool did not print it.
#[derive(Clone, Debug, Default)]
struct Figures {
    rate: f64,
    p50_ms: f64,
    p99_ms: f64,
    cpu_us: f64,
    /// The part of `cpu_us` on the thread of the raft loop, which only Quorate has.
    raft_loop_us: f64,
    generator_cpu_us: f64,
    rss_mb: f64,
    disk_mb: f64,
    /// Seconds from a restart on the same directory until the server is healthy. Only the last case measures this.
    restart_s: f64,
}

/// Creates the certificates of a comparison with TLS.
fn create_certificates(dir: &Path) -> Outcome<TlsFiles> {
    Ok(Authority::create(dir)?.issue_with("member", "member", |_| {})?)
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

    let cases = || {
        CASES
            .iter()
            .enumerate()
            .filter(|(_, case)| settings.wants(case.name))
    };
    if cases().any(|(_, case)| matches!(case.load, Load::Tool(_))) {
        settings.tool()?;
    }
    let mut table = Table::new();
    for (number, case) in cases() {
        for round in 0..settings.rounds {
            for (server, options) in &servers {
                for (ending, figures) in measure(&settings, case, options.clone())? {
                    eprintln!(
                        "{}{ending} round {round} {server}: {figures:.2?}",
                        case.name
                    );
                    table
                        .entry(((number, ending), server))
                        .or_default()
                        .push(figures);
                }
            }
        }
    }
    print_table(&table);
    Ok(())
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
    if !case.before.is_empty() {
        run_tool(settings, &server, case.before, 0)?;
    }
    let operations = settings.scaled(case.operations);
    let mut figures = match case.load {
        Load::Tool(load) => with_costs(&server, operations * case.per, || {
            let output = run_tool(settings, &server, load, operations)?;
            Ok(read_output(&output, case.last_summary))
        })?,
        Load::Own(load) => with_costs(&server, operations, || load(&server, operations))?,
        Load::WithAndWithoutStalled(load) => {
            return stalled::alternate(settings, &server, load, operations);
        }
    };
    if case.operations >= 1_000_000 {
        server.kill();
        figures.restart_s = server.start_again()?.as_secs_f64();
    }
    Ok(vec![("", figures)])
}

/// Runs a load, and adds the CPU time, the memory and the disk space to its figures.
fn with_costs(
    server: &Server,
    operations: u64,
    load: impl FnOnce() -> Outcome<Figures>,
) -> Outcome<Figures> {
    let (before, own_us) = (server.usage()?, machine::own_cpu_us()?);
    let figures = load()?;
    let (usage, files) = (server.usage()?.since(before), server.files()?);
    Ok(Figures {
        cpu_us: usage.cpu_us / operations as f64,
        raft_loop_us: usage.engine_us / operations as f64,
        generator_cpu_us: (machine::own_cpu_us()? - own_us) / operations as f64,
        rss_mb: server.peak_resident_bytes()? as f64 / 1024.0 / 1024.0,
        disk_mb: files.iter().map(|(_, file)| file.len() as f64 / 1e6).sum(),
        ..figures
    })
}

fn run_tool(settings: &Settings, server: &Server, load: &str, operations: u64) -> Outcome<String> {
    let mut command = Command::new(settings.tool()?);
    if let Some(certificates) = server.tls() {
        command.arg("--cacert").arg(&certificates.authority);
        command.arg("--cert").arg(&certificates.own.cert);
        command.arg("--key").arg(&certificates.own.key);
    }
    command
        .arg("--endpoints")
        .arg(server.endpoint())
        .arg("--precise");
    for word in load.split(' ') {
        command.arg(match word {
            "{n}" => operations.to_string(),
            // This is the tool's second sequential key of one byte.
            "{key}" => "\u{2}".to_owned(),
            "{empty}" => String::new(),
            other => other.to_owned(),
        });
    }
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let mut output = String::new();
    for line in BufReader::new(child.stdout.take().ok_or("no output")?).lines() {
        output.push_str(&line?);
        output.push('\n');
    }
    let status = child.wait()?;
    if status.success() {
        Ok(output)
    } else {
        Err(format!("the tool ended with {status}: {output}").into())
    }
}

fn read_output(output: &str, last: bool) -> Figures {
    let number = |line: &str, after: &str| -> Option<f64> {
        line.split_once(after)?
            .1
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    let pick = |after: &str| {
        let mut found = output.lines().filter_map(|l| number(l, after));
        if last {
            found.next_back()
        } else {
            found.next()
        }
        .unwrap_or(f64::NAN)
    };
    Figures {
        rate: pick("Requests/sec:"),
        p50_ms: pick("50% in") * 1e3,
        p99_ms: pick("99% in") * 1e3,
        ..Figures::default()
    }
}

fn median(figures: &[Figures], of: impl Fn(&Figures) -> f64) -> f64 {
    quorate_benches::median(figures.iter().map(of))
}

fn print_table(table: &Table) {
    println!(
        "| case | server | rate /s | p50 ms | p99 ms | server CPU µs/op | raft loop µs/op | generator CPU µs/op | peak RSS MB | disk MB | restart s |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|---|");
    for (((number, ending), server), figures) in table {
        let of = |pick: fn(&Figures) -> f64| median(figures, pick);
        let (name, restart) = (CASES[*number].name, of(|f| f.restart_s));
        let restart = if restart > 0.0 {
            format!("{restart:.2}")
        } else {
            "–".to_owned()
        };
        println!(
            "| {name}{ending} | {server} | {:.0} | {:.2} | {:.2} | {:.2} | {:.2} | {:.2} | {:.0} | {:.0} | {restart} |",
            of(|f| f.rate),
            of(|f| f.p50_ms),
            of(|f| f.p99_ms),
            of(|f| f.cpu_us),
            of(|f| f.raft_loop_us),
            of(|f| f.generator_cpu_us),
            of(|f| f.rss_mb),
            of(|f| f.disk_mb),
        );
    }
    println!("\n| case | rate | p50 | p99 | CPU per operation | RSS |");
    println!("|---|---|---|---|---|---|");
    for ((row, server), quorate) in table {
        let ("quorate", Some(etcd)) = (*server, table.get(&(*row, "etcd"))) else {
            continue;
        };
        let ratio = |pick: fn(&Figures) -> f64| median(quorate, pick) / median(etcd, pick);
        println!(
            "| {}{} | {:.2}x | {:.2}x | {:.2}x | {:.2}x | {:.2}x |",
            CASES[row.0].name,
            row.1,
            ratio(|f| f.rate),
            ratio(|f| f.p50_ms),
            ratio(|f| f.p99_ms),
            ratio(|f| f.cpu_us),
            ratio(|f| f.rss_mb),
        );
    }
}
