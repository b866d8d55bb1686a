//! Builds the programs with profile-guided optimization: a server that counts its branches runs the benchmarks first.
use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::Outcome;
use crate::processor::Processor;
use crate::workspace::{cargo, run_command, target_dir};

/// Leaves out profiles of values, which only an orderly exit would write.
const NO_VALUES: &str = "-Cllvm-args=-disable-vp";
/// Benchmarks that need no etcd, with arguments that keep them short.
const TRAINING: [(&str, &str); 3] = [
    ("kubernetes", "--only small --seconds 30 --rounds 1"),
    (
        "kubernetes",
        "--only large --seconds 20 --scale 0.01 --rate 4 --rounds 1",
    ),
    ("scale", "--scale 0.01"),
];

/// Builds into `target/pgo`. The argument is `llvm-profdata` of the LLVM that `rustc -vV` names.
pub(crate) fn run(args: &[String]) -> Outcome {
    let [profdata] = args else {
        return Err("usage: pgo PATH/llvm-profdata".into());
    };
    run_command(Command::new(profdata).args(["merge", "--version"]))?;
    let [host, _] = Processor::both()?;
    let target = target_dir()?.join("pgo");
    let counts = target.join("counts");
    let merged = target.join("merged.profdata");
    let programs = target.join(host.target()).join("lto");
    // With relocated counters, the file of counts is current even if the server is killed.
    let counting = [
        "-Cprofile-generate",
        "-Cllvm-args=-runtime-counter-relocation",
    ];
    build(host, &target, &counting, &["--bin=quorate"])?;
    if counts.exists() {
        fs::remove_dir_all(&counts)?;
    }
    for (benchmark, args) in TRAINING {
        let mut command = cargo();
        command.env("LLVM_PROFILE_FILE", counts.join("%p%c.profraw"));
        command.args([
            "run",
            "--release",
            "--package=quorate-benches",
            "--",
            benchmark,
            "--server",
            "quorate",
            "--quorate",
        ]);
        run_command(command.arg(programs.join("quorate")).args(args.split(' ')))?;
    }
    run_command(Command::new(profdata).args([
        OsStr::new("merge"),
        "-o".as_ref(),
        merged.as_ref(),
        counts.as_ref(),
    ]))?;
    build(
        host,
        &target,
        &[&format!("-Cprofile-use={}", merged.display())],
        &[],
    )?;
    println!("next: cargo xtask dist --binaries {}", programs.display());
    Ok(())
}

fn build(host: Processor, target: &Path, flags: &[&str], args: &[&str]) -> Outcome {
    let mut command = host.build(&[flags, &[NO_VALUES]].concat());
    run_command(command.arg("--target-dir").arg(target).args(args))
}
