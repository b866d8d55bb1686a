//! Describes the two servers and the machine.
use std::fs;
use std::process::Command;

use quorate_benches::{Outcome, Settings};

/// Returns one sentence.
pub(super) fn describe(settings: &Settings) -> Outcome<String> {
    let version = |at: usize| output(Command::new(settings.servers[at].1.path()).arg("--version"));
    let quorate = version(0)?;
    let etcd = version(1)?;
    let quorate = word_after(&quorate, "(quorate")?;
    let etcd = word_after(&etcd, "etcd Version:")?;
    let processors = fs::read_to_string("/proc/cpuinfo")?;
    let memory = fs::read_to_string("/proc/meminfo")?;
    let model = processors
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, model)| model);
    let kind = match processors.contains(" hypervisor") {
        true => "virtual machine",
        false => "machine",
    };
    let cores = std::thread::available_parallelism()?;
    let gib = word_after(&memory, "MemTotal:")?.parse::<f64>()? / 1_048_576.0;
    let mut findmnt = Command::new("findmnt");
    let file_system = output(
        findmnt
            .args(["-no", "FSTYPE", "-T"])
            .arg(settings.data_parent()),
    )?;
    Ok(format!(
        "The figures compare Quorate {quorate} with etcd {etcd}, on a {kind} with {cores} cores ({model}),\n\
         {gib:.0} GiB of memory and {}.\n",
        file_system.trim()
    ))
}

fn output(command: &mut Command) -> Outcome<String> {
    let output = command
        .output()
        .map_err(|error| format!("{command:?}: {error}"))?;
    Ok(String::from_utf8(output.stdout)?)
}

fn word_after<'a>(text: &'a str, label: &str) -> Outcome<&'a str> {
    let word = text
        .split_once(label)
        .and_then(|(_, rest)| rest.split_whitespace().next());
    Ok(word.ok_or_else(|| format!("{text:?} lacks {label:?}"))?)
}
