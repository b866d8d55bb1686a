//! Makes the files of a release: tar archive, Debian package, OCI image, bill of materials and checksums.
//!
//! The same programs and the same `SOURCE_DATE_EPOCH` give the same bytes. Nothing is downloaded.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool for the terminal"
)]

mod archive;
mod components;
mod debian;
mod image;
mod layout;
mod manual;
mod programs;
mod release;
mod tools;
#[path = "../../workspace.rs"]
mod workspace;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use release::Release;
use workspace::{cargo, root, run_command};

/// Result with an error that is a text for the terminal.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Outcome = Result<()>;

const USAGE: &str = "usage: cargo xtask dist [--binaries DIR] [--out DIR]
       cargo xtask dist check --base DIR [--etcd-deb FILE] [--out DIR]";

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
    let [binaries, out] = parse_options(args, ["--binaries", "--out"])?;
    let metadata = components::metadata()?;
    let binaries = match binaries {
        Some(folder) => folder,
        None => {
            run_command(cargo().args(["build", "--profile=lto", "--locked", "--offline"]))?;
            let target = metadata["target_directory"].as_str();
            Path::new(target.ok_or("cargo metadata has no target directory")?).join("lto")
        }
    };
    let release = Release::read(&binaries, &metadata)?;
    let out = out.unwrap_or_else(default_out);
    write_results(&out, &results(&release)?)
}

/// Returns the names and contents of all results.
fn results(release: &Release) -> Result<Vec<(String, Vec<u8>)>> {
    let name = release.name();
    let debian_name = debian::file_name(release);
    let mut results = vec![
        (format!("{name}.tar.gz"), layout::tar_archive(release)?),
        (debian_name, debian::package(release)?),
        (format!("{name}.oci.tar"), image::archive(release)?),
        (format!("{name}.cdx.json"), release.bill.clone().into()),
    ];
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
    let [base, etcd_deb, out] = parse_options(args, ["--base", "--etcd-deb", "--out"])?;
    let base = base.filter(|base| base.join("usr/bin/systemd-analyze").exists());
    let base = base.ok_or(
        "--base must be the root of a minimal Debian with systemd. Make one with:\n  \
         debootstrap --variant=minbase --include=systemd bookworm DIR",
    )?;
    let mut script = Command::new("bash");
    script.arg(root().join("packaging/check.sh"));
    script.args([out.unwrap_or_else(default_out), base]);
    match script.args(etcd_deb).status()? {
        status if status.success() => Ok(()),
        status => Err(format!("the check ended with {status}").into()),
    }
}

fn default_out() -> PathBuf {
    root().join("target/dist")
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
