//! The commands `test` and `stress`, which build and run some tests of one package.

use std::error::Error;
use std::thread;

use crate::reference::Reference;
use crate::test_programs::{self, Test};
use crate::test_runner::{Runner, processors};
use crate::{Outcome, build_server, ci};

/// Package of the process tests.
const PROCESS_TESTS: &str = "quorate-integration-tests";
/// Packages whose tests start the programs `quorate` and `quoratectl`.
const NEED_PROGRAMS: [&str; 2] = [PROCESS_TESTS, "quorate-benches"];

/// Number of times that `stress` runs each test.
const STRESS_TIMES: usize = 20;

/// Runs tests once, with the unoptimized build.
pub(crate) fn test(args: &[String]) -> Outcome {
    let options = Options::parse(args, "dev", 1)?;
    options.run(&options.build()?)
}

/// Runs tests repeatedly with the build of continuous integration, while a busy loop competes for each processor.
pub(crate) fn stress(args: &[String]) -> Outcome {
    let options = Options::parse(args, ci::PROFILE, STRESS_TIMES)?;
    let tests = options.build()?;
    for _ in 0..processors() {
        // The thread ends with the process.
        thread::spawn(|| {
            loop {
                std::hint::black_box(());
            }
        });
    }
    options.run(&tests)
}

struct Options<'a> {
    package: &'a str,
    profile: &'a str,
    times: usize,
    /// Cargo's flags that select test programs.
    targets: Vec<&'a str>,
    filters: Vec<&'a str>,
    is_ignored: bool,
    reference: Option<Reference>,
}

impl<'a> Options<'a> {
    fn parse(args: &'a [String], profile: &'a str, times: usize) -> Result<Self, Box<dyn Error>> {
        let mut options = Self {
            package: PROCESS_TESTS,
            profile,
            times,
            targets: Vec::new(),
            filters: Vec::new(),
            is_ignored: false,
            reference: None,
        };
        let mut args = args.iter().map(String::as_str);
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
            match arg {
                "-p" | "--package" => options.package = value()?,
                "--profile" => options.profile = value()?,
                "--times" => match value()?.parse() {
                    Ok(times @ 1..) => options.times = times,
                    _ => return Err("--times needs a number above 0".into()),
                },
                "--reference" => options.reference = Some(Reference::in_dir(value()?.as_ref())?),
                "--ignored" => options.is_ignored = true,
                "--lib" => options.targets.push(arg),
                "--test" => options.targets.extend([arg, value()?]),
                _ if arg.starts_with('-') => {
                    return Err(format!("unknown flag {arg}; `cargo xtask` lists the flags").into());
                }
                _ => options.filters.push(arg),
            }
        }
        Ok(options)
    }

    fn build(&self) -> Result<Vec<Test>, Box<dyn Error>> {
        let mut args = vec![
            "test",
            "--no-run",
            "--profile",
            self.profile,
            "--package",
            self.package,
        ];
        args.extend(&self.targets);
        if NEED_PROGRAMS.contains(&self.package) {
            build_server(self.profile)?;
            args.extend((self.profile == ci::PROFILE).then_some("--features=optimized"));
        }
        let mut tests = test_programs::build(&args)?;
        tests.retain(|test| self.filters.is_empty() || test.matches(&self.filters));
        let matching = tests.len();
        tests.retain(|test| test.is_ignored == self.is_ignored);
        if !self.is_ignored && tests.len() < matching {
            println!(
                "LEFT OUT {} ignored tests: --ignored runs them",
                matching - tests.len()
            );
        }
        for filter in &self.filters {
            if !tests.iter().any(|test| test.matches(&[filter])) {
                return Err(format!("no test matches {filter}").into());
            }
        }
        Ok(tests)
    }

    fn run(&self, tests: &[Test]) -> Outcome {
        let runner = Runner::new(self.reference.clone(), self.profile == ci::PROFILE);
        let outcome = runner.run(&Vec::from_iter(tests).repeat(self.times));
        outcome.and(runner.report())
    }
}
