//! Registry of the fuzz targets: functions of a seed that panic if they find a bug.
//!
//! This is a separate program, so that the other checks do not build the fuzzed crates. `cargo xtask fuzz` runs it.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool for the terminal"
)]

mod jwt;
mod proto;
mod stored;

use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::process::ExitCode;
use std::time::Instant;

/// A fuzz target.
struct Target {
    name: &'static str,
    run: fn(u64),
    /// Seeds in a short run. They take about a second in a debug build.
    smoke_seeds: u64,
}

const fn target(name: &'static str, run: fn(u64), smoke_seeds: u64) -> Target {
    Target {
        name,
        run,
        smoke_seeds,
    }
}

/// Seeds of each API server target in a short run.
const RPC_SMOKE_SEEDS: u64 = 50_000;

/// Seeds of each transport target in a short run.
const TRANSPORT_SMOKE_SEEDS: u64 = 10_000;

/// Returns all targets.
fn targets() -> Vec<Target> {
    let mut targets = vec![
        target("wal_open", quorate_wal::fuzz::fuzz_open, 10_000),
        target("wal_flip", quorate_wal::fuzz::fuzz_flip, 2_000),
        // 524,288 seeds flip every bit of a log once. Any part of them is spread evenly over the log.
        target("wal_flip_every", quorate_wal::fuzz::fuzz_flip_every, 10_000),
        target("core_entry", quorate_core::fuzz::fuzz_entry, 50_000),
        target("core_state", quorate_core::fuzz::fuzz_state, 300),
        target("snap_decode", quorate_snap::fuzz::fuzz_decode, 100_000),
        target("snap_image", quorate_snap::fuzz::fuzz_image, 1_000),
        target("etcd_log", quorate_etcd_data::fuzz::fuzz_log, 5_000),
        target(
            "etcd_snapshot_file",
            quorate_etcd_data::fuzz::fuzz_snapshot_file,
            20_000,
        ),
        target(
            "etcd_take_over",
            quorate_etcd_data::fuzz::fuzz_take_over,
            300,
        ),
        target("archive_read", quorate_archive::fuzz::fuzz_archive, 500),
        target("backend_open", quorate_backend::fuzz::damaged_file, 300),
        target("backend_splice", quorate_backend::fuzz::spliced_file, 50),
        target("mvcc_restore", stored::mvcc, 2_000),
        target("lease_restore", stored::lease, 2_000),
        target("auth_restore", stored::auth, 2_000),
        target("auth_jwt_tokens", jwt::tokens, 5_000),
        target("auth_jwt_keys", jwt::keys, 1_000),
        target("rpc_websocket", quorate_frontend::fuzz::websocket, 5_000),
        target("tls_files", quorate_tls::fuzz::files, 2_000),
        target("proto_decode", proto::decode, 100_000),
    ];
    targets.extend(
        quorate_frontend::fuzz::TARGETS
            .iter()
            .map(|(name, run)| target(name, *run, RPC_SMOKE_SEEDS)),
    );
    targets.extend(
        quorate_transport::fuzz::TARGETS
            .iter()
            .map(|(name, run)| target(name, *run, TRANSPORT_SMOKE_SEEDS)),
    );
    targets
}

/// Target that fails for one seed of a hundred. If a run does not report it, the runs notice no failures.
const CANARY: Target = target("canary", canary, 1_000);

fn canary(seed: u64) {
    assert!(seed % 100 != 77, "the canary sings at seed {seed}");
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match run(&args.iter().map(String::as_str).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("fuzz: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[&str]) -> Result<(), String> {
    match args {
        ["smoke"] => targets().iter().try_for_each(smoke),
        ["canary"] => run_canary(),
        ["list"] => {
            targets()
                .iter()
                .for_each(|target| println!("{}", target.name));
            Ok(())
        }
        [name] => run_until_failure(&find(name)?),
        [name, seed] => {
            let target = find(name)?;
            let seed = seed
                .parse()
                .map_err(|error| format!("seed {seed:?}: {error}"))?;
            // This does not catch panics, so that a debugger or a backtrace shows their place.
            (target.run)(seed);
            println!("fuzz: {name} passed seed {seed}");
            Ok(())
        }
        _ => Err("usage: cargo xtask fuzz TARGET [SEED] | smoke | canary | list".to_owned()),
    }
}

/// Runs the canary and hides the message of its panic.
fn run_canary() -> Result<(), String> {
    let hook = take_hook();
    set_hook(Box::new(|_| {}));
    let result = smoke(&CANARY);
    set_hook(hook);
    match result {
        Err(found) => {
            println!("fuzz: as it must, {found}");
            Ok(())
        }
        Ok(()) => Err("the canary did not fail: faults are not noticed".to_owned()),
    }
}

fn find(name: &str) -> Result<Target, String> {
    let mut targets = targets();
    match targets.iter().position(|target| target.name == name) {
        Some(at) => Ok(targets.swap_remove(at)),
        None => {
            let known: Vec<&str> = targets.iter().map(|target| target.name).collect();
            Err(format!(
                "no target {name:?}; there are {}",
                known.join(", ")
            ))
        }
    }
}

fn smoke(target: &Target) -> Result<(), String> {
    let begun = Instant::now();
    (0..target.smoke_seeds).try_for_each(|seed| run_seed(target, seed))?;
    println!(
        "fuzz: {} passed {} seeds in {:.1} s",
        target.name,
        target.smoke_seeds,
        begun.elapsed().as_secs_f64()
    );
    Ok(())
}

/// Runs seeds until one fails.
fn run_until_failure(target: &Target) -> Result<(), String> {
    const REPORT_SEEDS: u64 = 10_000;
    for seed in 0.. {
        run_seed(target, seed)?;
        if seed > 0 && seed % REPORT_SEEDS == 0 {
            println!("fuzz: {} passed {seed} seeds", target.name);
        }
    }
    Ok(())
}

fn run_seed(target: &Target, seed: u64) -> Result<(), String> {
    let result = catch_unwind(AssertUnwindSafe(|| (target.run)(seed)));
    result.map_err(|_| {
        format!(
            "{} fails; again with: cargo xtask fuzz {} {seed}",
            target.name, target.name
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_seed_is_reported_with_command_to_repeat_it() {
        let error = smoke(&CANARY).unwrap_err();
        assert_eq!(
            error,
            "canary fails; again with: cargo xtask fuzz canary 77"
        );
        assert!(run(&["canary"]).is_ok());
        assert!(run(&["nothing"]).unwrap_err().contains("wal_open"));
    }

    #[test]
    fn every_target_has_unique_name_and_passes_first_seeds() {
        let targets = targets();
        for (i, target) in targets.iter().enumerate() {
            assert!(
                targets[..i].iter().all(|other| other.name != target.name),
                "{}",
                target.name
            );
            (0..20).try_for_each(|seed| run_seed(target, seed)).unwrap();
        }
    }

    #[test]
    #[ignore = "a step of its own of cargo xtask ci, which runs it from the build of the tests"]
    fn short_run_of_all_targets() {
        run(&["smoke"]).unwrap();
        run(&["canary"]).unwrap();
    }
}
