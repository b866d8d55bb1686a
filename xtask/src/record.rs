//! Runs a check, and records its result for the page of evidence.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use crate::Outcome;
use crate::evidence::{KINDS, records_of_tree};
use crate::workspace::root;

/// Extent of a check, by its output.
#[derive(Default)]
struct Count {
    /// Tests of Rust and of Go that passed.
    tests: u64,
    last_line: String,
}

impl Count {
    fn add(&mut self, line: &str) {
        if let Some(rest) = line.strip_prefix("test result: ok. ") {
            self.tests += rest
                .split(' ')
                .next()
                .and_then(|count| count.parse().ok())
                .unwrap_or(0);
        } else if line.trim_start().starts_with("--- PASS: ") {
            self.tests += 1;
        }
        if !line.trim().is_empty() {
            line.trim().clone_into(&mut self.last_line);
        }
    }

    fn text(self) -> String {
        match self.tests {
            0 => self.last_line,
            tests => format!("{tests} tests"),
        }
    }
}

/// Runs the command after the kind. A failure is recorded too.
pub(crate) fn run(args: &[String]) -> Outcome {
    let kinds = KINDS.map(|(kind, _)| kind);
    let (kind, program, rest) = match args {
        [kind, program, rest @ ..] if kinds.contains(&kind.as_str()) => (kind, program, rest),
        _ => return Err(format!("usage: record {} COMMAND..", kinds.join("|")).into()),
    };
    let records = records_of_tree().ok_or("commit all changes first")?;
    let mut command = Command::new(program);
    let mut child = command
        .current_dir(root())
        .args(rest)
        .stdout(Stdio::piped())
        .spawn()?;
    let mut count = Count::default();
    for line in BufReader::new(child.stdout.take().ok_or("no output")?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        println!("{line}");
        count.add(&line);
    }
    let status = child.wait()?;
    if records_of_tree().as_ref() != Some(&records) {
        return Err("the sources have changed meanwhile; nothing is recorded".into());
    }
    let record = serde_json::json!({
        "kind": kind,
        "command": args[1..].join(" "),
        "passed": status.success(),
        "count": count.text(),
    });
    let mut file = File::options().create(true).append(true).open(records.1)?;
    file.write_all(format!("{record}\n").as_bytes())?;
    status
        .success()
        .then_some(())
        .ok_or_else(|| format!("{program} ended with {status}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_is_the_sum_of_passed_tests_or_else_the_last_line() {
        let count = |output: &str| {
            let mut count = Count::default();
            output.lines().for_each(|line| count.add(line));
            count.text()
        };
        assert_eq!(
            count("seed 1\n300 seeds, 0 failed\n\n"),
            "300 seeds, 0 failed"
        );
        let tests = "test result: ok. 5 passed; 0 failed\n    --- PASS: TestA (1s)\ntest result: ok. 2 passed;\nend";
        assert_eq!(count(tests), "8 tests");
    }
}
