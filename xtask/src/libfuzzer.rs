//! Runs the targets of the package in `fuzz` under libFuzzer, and keeps their corpus.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Outcome;
use crate::workspace::{cargo, root, run_command, target_dir};

const USAGE: &str = "usage: cargo xtask fuzz bytes [--minutes N] [--keep] [TARGET..]";

/// Flags with which the stable compiler counts edges and reports comparisons.
const INSTRUMENTATION: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

/// Limits of each run: inputs that can hold the largest frame of HTTP/2, and the time after which an input counts as endless.
const LIMITS: [&str; 2] = ["-max_len=20000", "-timeout=300"];

/// Runs the named targets, or all, one after the other. With `--keep`, their corpus then gets the new inputs.
pub(crate) fn run(args: &[String]) -> Outcome {
    let mut seconds = 600;
    let mut keeps = false;
    let mut names = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--minutes" => {
                seconds = 60
                    * args
                        .next()
                        .and_then(|n| n.parse::<u32>().ok())
                        .ok_or(USAGE)?
            }
            "--keep" => keeps = true,
            name if corpus(name).is_file() => names.push(name.to_owned()),
            _ => return Err(format!("{USAGE}\nThe targets: {}", targets()?.join(", ")).into()),
        }
    }
    let program = build()?;
    for name in if names.is_empty() { targets()? } else { names } {
        let dir = target_dir()?.join("libfuzzer").join(&name);
        unpack(&corpus(&name), &dir.join("inputs"))?;
        let fuzzer = || {
            let mut command = Command::new(&program);
            command.current_dir(&dir).env("QUORATE_FUZZ_TARGET", &name);
            command.args(LIMITS);
            command
        };
        // For libFuzzer, no time means no limit.
        let time = format!("-max_total_time={}", seconds.max(1));
        let place = format!("{name} fails; its input is in {}", dir.display());
        run_command(fuzzer().args([&time, "inputs"])).map_err(|_| place)?;
        if keeps {
            let kept = dir.join("kept");
            fs::create_dir_all(&kept)?;
            run_command(fuzzer().args([
                "-set_cover_merge=1",
                "-use_counters=0",
                "kept",
                "inputs",
            ]))?;
            pack(&kept, &corpus(&name))?;
            fs::remove_dir_all(kept)?;
        }
    }
    Ok(())
}

/// Returns the compressed file with the inputs of a target, one in hexadecimal on each line.
fn corpus(name: &str) -> PathBuf {
    root().join(format!("fuzz/corpus/{name}.gz"))
}

fn targets() -> io::Result<Vec<String>> {
    let files = fs::read_dir(root().join("fuzz/corpus"))?.flatten();
    let stems = files.filter_map(|file| Some(file.path().file_stem()?.to_str()?.to_owned()));
    let mut names = Vec::from_iter(stems);
    names.sort();
    Ok(names)
}

/// Builds the program, and returns its path. A named platform keeps the instrumentation out of build scripts and macros.
fn build() -> Result<PathBuf, Box<dyn std::error::Error>> {
    let host = Command::new("rustc")
        .args(["--print", "host-tuple"])
        .output()?;
    let host = String::from_utf8(host.stdout)?.trim().to_owned();
    let mut command = cargo();
    command.env("RUSTFLAGS", INSTRUMENTATION);
    command.args(["build", "--package=quorate-fuzz", "--features=libfuzzer"]);
    run_command(command.args(["--profile=fuzz", "--target", &host]))?;
    Ok(target_dir()?.join(host).join("fuzz/libfuzzer"))
}

fn unpack(corpus: &Path, dir: &Path) -> Outcome {
    fs::create_dir_all(dir)?;
    let text = Command::new("gzip").arg("-dc").arg(corpus).output()?.stdout;
    for (at, line) in String::from_utf8(text)?.lines().enumerate() {
        let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let input: Option<Vec<u8>> = line.as_bytes().chunks(2).map(byte).collect();
        fs::write(
            dir.join(format!("line-{}", at + 1)),
            input.ok_or("a line is not hexadecimal")?,
        )?;
    }
    Ok(())
}

fn pack(dir: &Path, corpus: &Path) -> Outcome {
    let mut lines = Vec::new();
    for file in fs::read_dir(dir)? {
        let bytes = fs::read(file?.path())?.into_iter();
        lines.push(String::from_iter(bytes.map(|byte| format!("{byte:02x}"))) + "\n");
    }
    // Similar inputs then follow each other, and compress well.
    lines.sort();
    let text = corpus.with_extension("");
    fs::write(&text, lines.concat())?;
    run_command(
        Command::new("gzip")
            .args(["--force", "--no-name", "--best"])
            .arg(text),
    )
}
