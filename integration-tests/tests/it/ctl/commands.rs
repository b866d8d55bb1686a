//! Checks that no command and no flag of etcdctl and etcdutl is missing.
//!
//! `commands.txt` lists those in the help of the real programs. `QUORATE_REWRITE` with `QUORATE_REFERENCE_ETCD` writes it again.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use quorate_integration_tests::Binary;

use super::program::link;

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/ctl/commands.txt");
const PROGRAMS: [&str; 2] = ["etcdctl", "etcdutl"];

/// Adds a line for a command, for each of its flags, and the same for its subcommands. The first word is the program.
fn list(dir: &Path, words: &[&str], lines: &mut BTreeSet<String>) {
    let mut command = Command::new(dir.join(words[0]));
    command.env_clear().args(&words[1..]);
    // `options` prints the global flags, which the help leaves out.
    command.args((words.last() != Some(&"options")).then_some("--help"));
    let output = command.output().unwrap();
    let help = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let name = words.join(" ");
    let mut heading = String::new();
    for line in help.lines() {
        let mut parts = line.split_whitespace();
        if !line.starts_with("  ") {
            heading = line.trim_end_matches(':').to_lowercase();
        } else if heading.ends_with("commands") {
            list(dir, &[words, &[parts.next().unwrap()]].concat(), lines);
        } else {
            let flags = parts.take_while(|part| part.starts_with('-'));
            let flags = flags.collect::<Vec<_>>().join(" ");
            if !flags.is_empty() && !flags.ends_with("--help") {
                lines.insert(format!("{name} {flags}"));
            }
        }
    }
    lines.insert(name);
}

fn list_programs(dir: &Path) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for program in PROGRAMS {
        list(dir, &[program], &mut lines);
    }
    lines
}

#[test]
fn every_command_and_flag_of_etcdctl_and_etcdutl_exists() {
    if let Some(etcd) = Binary::reference().unwrap() {
        let real = list_programs(etcd.path().parent().unwrap());
        let text: String = real.iter().map(|line| format!("{line}\n")).collect();
        if env::var_os("QUORATE_REWRITE").is_some() {
            fs::write(RECORDED, text).unwrap();
            return;
        }
        assert_eq!(text, fs::read_to_string(RECORDED).unwrap());
    }
    let dir = tempfile::tempdir().unwrap();
    for program in PROGRAMS {
        link(dir.path(), program);
    }
    let own = list_programs(dir.path());
    let recorded = fs::read_to_string(RECORDED).unwrap();
    assert!(recorded.contains("etcdutl defrag --data-dir\n"));
    let missing = Vec::from_iter(recorded.lines().filter(|line| !own.contains(*line)));
    assert!(missing.is_empty(), "{missing:#?}");
}
