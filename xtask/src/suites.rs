//! etcd's own test suites, with Quorate as their server.

use std::os::unix::fs::symlink;
use std::path::{self, Path};
use std::process::Command;
use std::{env, fs};

use crate::workspace::{output_of, target_dir};
use crate::{Outcome, build_server};

/// Each suite, and the pattern of its tests.
const SUITES: [(&str, &str); 3] = [
    ("e2e", "^Test"),
    ("common", "^Test"),
    ("robustness", "^TestRobustness"),
];
const EXPECTED: &str = include_str!("suite_failures.txt");
/// Time limit of a test with all its cases.
const TIMEOUT: &str = "-test.timeout=30m";
const USAGE: &str = "usage: suites DIR [--quorate PATH] [e2e|common|robustness]..";

/// Runs the suites whose compiled tests are in a directory, and fails if their failures differ from the expected ones.
pub(crate) fn run(args: &[String]) -> Outcome {
    let (dir, server, names) = match args {
        [dir, flag, server, names @ ..] if flag == "--quorate" => (dir, Some(server), names),
        [dir, names @ ..] => (dir, None, names),
        [] => return Err(USAGE.into()),
    };
    if !names
        .iter()
        .all(|name| SUITES.iter().any(|(known, _)| known == name))
    {
        return Err(USAGE.into());
    }
    let server = match server {
        Some(path) => path::absolute(path)?,
        None => {
            build_server("release")?;
            target_dir()?.join("release/quorate")
        }
    };
    let dir = path::absolute(dir)?;
    let mut surprises = Vec::new();
    for (suite, pattern) in SUITES {
        if names.is_empty() || names.iter().any(|name| name == suite) {
            let out = target_dir()?.join("suites").join(suite);
            link_programs(&dir, &server, &out)?;
            run_suite(
                &dir.join(format!("tests/{suite}/{suite}.test")),
                pattern,
                &out,
                &mut surprises,
            )?;
        }
    }
    match surprises.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "the logs of these results are in {}:\n{}",
            target_dir()?.join("suites").display(),
            surprises.join("\n")
        )
        .into()),
    }
}

/// Makes `out` a directory with the server as `etcd`, and with the tools of both.
fn link_programs(dir: &Path, server: &Path, out: &Path) -> Outcome {
    if out.exists() {
        fs::remove_dir_all(out)?;
    }
    fs::create_dir_all(out)?;
    for (program, name) in [
        (server.to_owned(), "etcd"),
        (server.with_file_name("quoratectl"), "quoratectl"),
        (dir.join("etcdctl"), "etcdctl"),
        (dir.join("etcdutl"), "etcdutl"),
    ] {
        if !program.is_file() {
            return Err(format!("{} is not a file", program.display()).into());
        }
        symlink(program, out.join(name))?;
    }
    Ok(())
}

/// Runs each test in a process of its own, so that a panic ends only that one.
fn run_suite(program: &Path, pattern: &str, out: &Path, surprises: &mut Vec<String>) -> Outcome {
    let path = format!("{}:{}", out.display(), env::var("PATH")?);
    let command = || {
        let mut command = Command::new(program);
        command
            .current_dir(program.with_file_name(""))
            .env("PATH", &path)
            .env("RESULTS_DIR", out)
            .arg("-bin-dir")
            .arg(out);
        command
    };
    let list = output_of(command().args(["-test.list", pattern]))
        .map_err(|error| format!("{}: {error}", program.display()))?;
    let mut passed = 0;
    for test in list
        .lines()
        .filter(|test| test.starts_with("Test") && !listed("skip").contains(test))
    {
        let output = command()
            .args(["-test.v", TIMEOUT, "-test.run", &format!("^{test}$")])
            .output()?;
        let log = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        fs::write(out.join(format!("{test}.log")), &log)?;
        // The exit status does not count, because some tests end before their processes, and then fail a check for leaks.
        let ends_with = |word| log.contains(&format!("--- {word}: {test} "));
        let (result, failed) = match (ends_with("PASS"), ends_with("SKIP")) {
            (true, _) => ("passes", Vec::new()),
            (_, true) => ("skips itself", Vec::new()),
            _ => ("fails", failed_cases(test, &log)),
        };
        println!("{test} {result}");
        passed += usize::from(ends_with("PASS"));
        surprises.extend(differences(test, &failed, &listed("fails")));
    }
    surprises.extend((passed == 0).then(|| format!("no test of {} passes", program.display())));
    Ok(())
}

/// Returns the tests and cases that the list has with a result.
fn listed(result: &str) -> Vec<&'static str> {
    EXPECTED
        .lines()
        .filter_map(|line| line.strip_prefix(result))
        .map(str::trim)
        .collect()
}

/// Returns the innermost failed cases in the output of a failed test, or else the test.
fn failed_cases<'a>(test: &'a str, log: &'a str) -> Vec<&'a str> {
    let named = log.lines().filter_map(|line| {
        line.trim_start()
            .strip_prefix("--- FAIL: ")?
            .split(' ')
            .next()
    });
    let all = Vec::from_iter(named.filter(|case| *case != test).chain([test]));
    let is_innermost = |case: &&str| {
        !all.iter()
            .any(|other| other != case && is_within(other, case))
    };
    all.iter().copied().filter(is_innermost).collect()
}

fn differences(test: &str, failed: &[&str], expected: &[&str]) -> Vec<String> {
    let new = failed
        .iter()
        .filter(|case| !expected.iter().any(|known| is_within(case, known)));
    let gone = expected.iter().filter(|known| {
        is_within(known, test) && !failed.iter().any(|case| is_within(case, known))
    });
    new.map(|case| format!("{case} fails"))
        .chain(gone.map(|case| format!("{case} no longer fails")))
        .collect()
}

/// Returns true if a case is `outer`, or a part of it.
fn is_within(case: &str, outer: &str) -> bool {
    Path::new(case).starts_with(outer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expected_failure_of_a_case_hides_no_other() {
        let log = "--- FAIL: TestA (1s)\n    --- FAIL: TestA/one (1s)\n    --- FAIL: TestA/one_more (1s)\n";
        let found =
            |log, expected: &[&str]| differences("TestA", &failed_cases("TestA", log), expected);
        assert!(found(log, &["TestA", "TestAB"]).is_empty());
        assert_eq!(found(log, &["TestA/one"]), ["TestA/one_more fails"]);
        assert_eq!(
            found("panic", &["TestA/one"]),
            ["TestA fails", "TestA/one no longer fails"]
        );
    }
}
