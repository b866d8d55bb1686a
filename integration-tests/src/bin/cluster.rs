//! Runs a cluster of three members on this machine until it is stopped. The usage is below.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use quorate_integration_tests::program::{exit_code, parse_binaries, print_line};
use quorate_integration_tests::{
    Authority, Binary, CertificateFiles, Failure, Launch, Outcome, Server, TlsFiles, runtime,
};
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

const USAGE: &str = "usage: cluster [--dir DIR] [--binaries PATH,PATH,..] [--tls] [--fresh]

  --dir       where data and logs lie, target/cluster unless said; a cluster that is there goes on
  --binaries  programs of the members, in turn: Quorate's unless said
  --tls       secures all connections with certificates that are created in the directory; clients need one too
  --fresh     removes what is there first";

/// Name, client port and peer port of each member, as in etcd's Procfile.
const MEMBERS: [(&str, u16, u16); 3] = [
    ("infra1", 2379, 12380),
    ("infra2", 22379, 22380),
    ("infra3", 32379, 32380),
];

/// Time limit for the stop of members, before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Command line of this program.
struct Options {
    dir: PathBuf,
    binaries: Vec<Binary>,
    has_tls: bool,
}

/// Certificates of a cluster with TLS.
struct Certificates {
    server: TlsFiles,
    client: CertificateFiles,
}

struct MemberProcess {
    name: &'static str,
    log: PathBuf,
    /// Command line that started the member.
    command: String,
    server: Server,
    is_reported_ready: bool,
    has_ended: bool,
}

fn main() -> ExitCode {
    exit_code(arguments().and_then(|options| run(&options)))
}

fn arguments() -> Outcome<Options> {
    let mut dir = PathBuf::from("target/cluster");
    let mut binaries = Vec::new();
    let mut has_tls = false;
    let mut is_fresh = false;
    let mut args = std::env::args().skip(1).peekable();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--tls" => has_tls = switch(&mut args),
            "--fresh" => is_fresh = switch(&mut args),
            "--dir" => dir = PathBuf::from(args.next().ok_or_else(|| Failure::new(USAGE))?),
            "--binaries" => {
                let value = args.next().ok_or_else(|| Failure::new(USAGE))?;
                binaries = parse_binaries(&value)?;
            }
            _ => return Err(Failure::new(USAGE)),
        }
    }
    if binaries.is_empty() {
        binaries.push(Binary::quorate()?);
    }
    if is_fresh && dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir_all(&dir)?;
    Ok(Options {
        dir: dir.canonicalize()?,
        binaries,
        has_tls,
    })
}

/// Returns the value of a switch: true, unless `false` follows it.
fn switch(args: &mut std::iter::Peekable<impl Iterator<Item = String>>) -> bool {
    let value = args.next_if(|next| next == "true" || next == "false");
    value.as_deref() != Some("false")
}

/// Creates certificates for all members and a client.
fn create_certificates(dir: &Path) -> Outcome<Certificates> {
    let authority = Authority::create(&dir.join("certificates"))?;
    Ok(Certificates {
        server: authority.issue("server")?,
        client: authority.issue("client")?.own,
    })
}

fn run(options: &Options) -> Outcome {
    let certificates = match options.has_tls {
        true => Some(create_certificates(&options.dir)?),
        false => None,
    };
    let certificates = certificates.as_ref();
    let runtime = runtime()?;
    runtime.block_on(async {
        // The signal handlers come first, so that no member outlives this process.
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut members = Vec::new();
        for (place, _) in MEMBERS.iter().enumerate() {
            match start(options, place, certificates) {
                Ok(member) => members.push(member),
                Err(failure) => {
                    stop(&mut members).await;
                    return Err(failure);
                }
            }
        }
        let outcome = tokio::select! {
            _ = interrupt.recv() => Ok(()),
            _ = terminate.recv() => Ok(()),
            failure = report_until_ended(&mut members, certificates) => Err(failure),
        };
        stop(&mut members).await;
        outcome
    })
}

fn start(
    options: &Options,
    place: usize,
    certificates: Option<&Certificates>,
) -> Outcome<MemberProcess> {
    let (name, client, peer) = MEMBERS[place];
    let dir = &options.dir;
    let binary = &options.binaries[place % options.binaries.len()];
    let scheme = certificates.map_or("http", |_| "https");
    let log = dir.join(format!("{name}.log"));
    let url = |port: u16| format!("{scheme}://127.0.0.1:{port}");
    let initial = MEMBERS.map(|(name, _, peer)| format!("{name}={}", url(peer)));
    let launch = Launch {
        dir,
        name,
        data_dir: &dir.join(format!("{name}.etcd")),
        client_url: &url(client),
        listen_peer_url: &url(peer),
        peer_url: &url(peer),
        initial_cluster: &initial.join(","),
    };
    let mut command = Command::new(binary.path());
    command
        .args(launch.args())
        .arg("--initial-cluster-token=etcd-cluster-1")
        .arg("--initial-cluster-state=new");
    if let Some(certificates) = certificates {
        command.args(certificates.server.args(""));
        command.args(certificates.server.args("peer-"));
    }
    // The log begins anew with each run.
    File::create(&log)?;
    // Ctrl-C must reach only this process, which then stops the members.
    let server = Server::spawn(command.process_group(0), log.clone())?;
    print_line(&format!(
        "{name}: clients at {}, log in {}",
        url(client),
        log.display()
    ));
    Ok(MemberProcess {
        name,
        log,
        command: command_line(&command),
        server,
        is_reported_ready: false,
        has_ended: false,
    })
}

/// Returns a command as a user would type it.
fn command_line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    words.join(" ")
}

/// Reports when members serve. If one stops, it prints the command that starts it again. Returns when a member does not start or
/// when all have stopped.
async fn report_until_ended(
    members: &mut [MemberProcess],
    certificates: Option<&Certificates>,
) -> Failure {
    let endpoints = MEMBERS
        .map(|(_, client, _)| format!("127.0.0.1:{client}"))
        .join(",");
    let mut is_whole = false;
    loop {
        for member in members.iter_mut() {
            if member.has_ended {
                continue;
            }
            match member.server.poll() {
                Ok(None) => {}
                Ok(Some(status)) if member.is_reported_ready => {
                    member.has_ended = true;
                    let name = member.name;
                    let command = &member.command;
                    print_line(&format!(
                        "{name} ended, {status}; the others go on. To start it again:\n  {command}"
                    ));
                }
                ended => {
                    member.has_ended = true;
                    let name = member.name;
                    let log = member.log.display();
                    return Failure::new(format!("{name} ended, {ended:?}; its log is {log}"));
                }
            }

            if !member.is_reported_ready && member.server.is_ready() {
                member.is_reported_ready = true;
                print_line(&format!("{} serves", member.name));
            }
        }
        if members.iter().all(|member| member.has_ended) {
            return Failure::new("all members have ended");
        }
        if !is_whole && members.iter().all(|member| member.is_reported_ready) {
            is_whole = true;
            print_line(&format!(
                "the cluster serves at {endpoints}; Ctrl-C ends it"
            ));
            if let Some(certificates) = certificates {
                print_line(&format!(
                    "flags for etcdctl and quoratectl: --cacert={} --cert={} --key={}",
                    certificates.server.authority.display(),
                    certificates.client.cert.display(),
                    certificates.client.key.display()
                ));
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Stops all members and waits for their end.
async fn stop(members: &mut [MemberProcess]) {
    for member in members.iter().filter(|member| !member.has_ended) {
        // A member that has stopped in the meantime needs no signal.
        let _ = member.server.signal(Signal::TERM);
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    for member in members.iter_mut().filter(|member| !member.has_ended) {
        while matches!(member.server.poll(), Ok(None)) {
            if Instant::now() > deadline {
                print_line(&format!("{} does not end and is killed", member.name));
                let _ = member.server.kill();
            }
            sleep(POLL_INTERVAL / 10).await;
        }
        print_line(&format!("{} ended", member.name));
    }
}
