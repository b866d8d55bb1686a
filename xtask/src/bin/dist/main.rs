//! Makes the files of a release: tar archives, Debian packages, OCI images, chart, bills of materials, evidence and checksums.
//!
//! The same programs and the same `SOURCE_DATE_EPOCH` give the same bytes. Nothing is downloaded.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool for the terminal"
)]

mod archive;
mod chart;
mod components;
mod debian;
#[path = "../../evidence.rs"]
mod evidence;
mod evidence_page;
mod image;
mod layout;
mod manual;
mod oci;
#[path = "../../processor.rs"]
mod processor;
mod programs;
mod release;
mod tools;
#[path = "../../workspace.rs"]
mod workspace;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use processor::Processor;
use release::{Release, VERSION};
use workspace::{root, run_command, target_dir};

/// Result with an error that is a text for the terminal.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Outcome = Result<()>;

const USAGE: &str =
    "usage: cargo xtask dist [--host-only] [--binaries DIR] [--cross-binaries DIR] [--registry NAME] [--out DIR]
       cargo xtask dist check --base DIR [--etcd-deb FILE] [--tools DIR] [--out DIR]
       cargo xtask dist check --tools DIR --only NAME,.. [--out DIR | --binaries DIR]";

const MOZILLA_AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";

/// Name of the file with the checksums of all other results.
const CHECKSUMS: &str = "SHA256SUMS";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match args.split_first() {
        Some((first, rest)) if first == "check" => check(rest),
        _ => make(&args),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("dist: {error}");
            ExitCode::FAILURE
        }
    }
}

fn make(args: &[String]) -> Outcome {
    let (host_only, args): (Vec<_>, Vec<_>) =
        args.iter().cloned().partition(|arg| arg == "--host-only");
    let [binaries, cross, out, registry] = parse_options(
        &args,
        ["--binaries", "--cross-binaries", "--out", "--registry"],
    )?;
    let registry = registry
        .as_deref()
        .and_then(Path::to_str)
        .unwrap_or(chart::DEFAULT_REGISTRY);
    let metadata = components::metadata()?;
    let [host, other] = Processor::both()?;
    let build = |processor: Processor| -> Result<PathBuf> {
        run_command(&mut processor.build(&[]))?;
        Ok(target_dir()?.join(processor.target()).join("lto"))
    };
    // With only `--binaries`, nothing is built.
    let cross = match (cross, &binaries) {
        (Some(_), _) if !host_only.is_empty() => {
            return Err("--host-only and --cross-binaries exclude each other".into());
        }
        (None, None) if host_only.is_empty() => Some(build(other).map_err(|error| {
            format!(
                "{error}\nthis needs {} and `rustup target add {}`; --host-only leaves that processor out",
                other.tool("gcc"),
                other.target()
            )
        })?),
        (cross, _) => cross,
    };
    let binaries = binaries.map_or_else(|| build(host), Ok)?;
    let mut releases = vec![Release::read(host, &binaries, &binaries, &metadata)?];
    if let Some(cross) = cross {
        releases.push(Release::read(other, &cross, &binaries, &metadata)?);
    }
    let results = results(
        &releases,
        &public_authorities()?,
        evidence_page::of_tree(),
        registry,
    )?;
    write_results(&out.map_or_else(default_out, Ok)?, &results)
}

/// Returns Mozilla's authorities. The bundle of this machine may have private ones too.
fn public_authorities() -> Result<Vec<u8>> {
    let entries = fs::read_dir(MOZILLA_AUTHORITIES).map_err(|error| {
        format!("{MOZILLA_AUTHORITIES} of the package ca-certificates: {error}")
    })?;
    let mut paths = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;
    paths.sort();
    let files: Result<Vec<_>> = paths.iter().map(|path| tools::read(path)).collect();
    Ok(files?.join(&b'\n'))
}

/// Returns the names and contents of all results.
fn results(
    releases: &[Release],
    authorities: &[u8],
    evidence: String,
    registry: &str,
) -> Result<Vec<(String, Vec<u8>)>> {
    let mut results = Vec::new();
    for release in releases {
        let name = release.name();
        results.extend([
            (format!("{name}.tar.gz"), layout::tar_archive(release)?),
            (debian::file_name(release), debian::package(release)?),
            (format!("{name}.oci.tar"), image::archive(release)?),
            (format!("{name}.cdx.json"), release.bill.clone().into()),
        ]);
    }
    results.extend([
        (
            format!("quorate-etcd-{VERSION}.oci.tar"),
            image::etcd_archive(releases, authorities)?,
        ),
        (
            format!("quorate-bundled-{VERSION}.oci.tar"),
            image::bundled_archive(releases, authorities)?,
        ),
        (
            format!("quorate-{VERSION}.tgz"),
            chart::archive(releases[0].seconds, registry)?,
        ),
        (format!("quorate-{VERSION}-evidence.md"), evidence.into()),
    ]);
    let mut sums = String::new();
    for (name, bytes) in &results {
        sums += &format!("{}  {name}\n", tools::checksum("sha256sum", bytes)?);
    }
    results.push((CHECKSUMS.to_owned(), sums.into()));
    Ok(results)
}

/// Writes the results, and removes those of the previous run, which may have had another version.
fn write_results(out: &Path, results: &[(String, Vec<u8>)]) -> Outcome {
    fs::create_dir_all(out).map_err(|error| format!("{}: {error}", out.display()))?;
    let previous = fs::read_to_string(out.join(CHECKSUMS)).unwrap_or_default();
    for (_, name) in previous.lines().filter_map(|line| line.split_once("  ")) {
        if name.starts_with("quorate") && !name.contains('/') && out.join(name).is_file() {
            fs::remove_file(out.join(name))?;
        }
    }
    for (name, bytes) in results {
        let path = out.join(name);
        fs::write(&path, bytes).map_err(|error| format!("{}: {error}", path.display()))?;
        println!("{:>10}  {}", bytes.len(), path.display());
    }
    Ok(())
}

fn check(args: &[String]) -> Outcome {
    let options = [
        "--base",
        "--etcd-deb",
        "--tools",
        "--only",
        "--out",
        "--binaries",
    ];
    let [base, etcd_deb, tools, only, out, binaries] = parse_options(args, options)?;
    if binaries.is_some() && (only.is_none() || out.is_some()) {
        return Err("--binaries takes the place of --out, for --only chart".into());
    }
    let out = binaries.or(out).map_or_else(default_out, Ok)?;
    if only.is_none() {
        let base = base.filter(|base| base.join("usr/bin/systemd-analyze").exists());
        let base = base.ok_or(
            "--base must be the root of a minimal Debian with systemd. Make one with:\n  \
             debootstrap --variant=minbase --include=systemd bookworm DIR",
        )?;
        let mut script = Command::new("bash");
        script.arg(root().join("packaging/check.sh"));
        run_command(script.args([&out, &base]).args(etcd_deb))?;
    }
    match tools {
        Some(tools) => {
            let mut script = Command::new("python3");
            script
                .arg("-B")
                .arg(root().join("packaging/platforms/check.py"));
            run_command(script.args([out, tools]).args(only))
        }
        None if only.is_some() => Err("--only needs --tools".into()),
        None => {
            println!("check: SKIPPED the platforms and the chart: --tools is not given");
            Ok(())
        }
    }
}

fn default_out() -> Result<PathBuf> {
    Ok(target_dir()?.join("dist"))
}

/// Returns the path after each of the given options.
fn parse_options<const N: usize>(
    args: &[String],
    names: [&str; N],
) -> Result<[Option<PathBuf>; N]> {
    let mut paths = [const { None }; N];
    for pair in args.chunks(2) {
        match (names.iter().position(|name| *name == pair[0]), pair.get(1)) {
            (Some(at), Some(path)) => paths[at] = Some(path.into()),
            (Some(_), None) => return Err(format!("{} needs a path\n{USAGE}", pair[0]).into()),
            (None, _) => return Err(format!("unknown option {}\n{USAGE}", pair[0]).into()),
        }
    }
    Ok(paths)
}

#[cfg(test)]
mod tests;
