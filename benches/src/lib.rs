//! Benchmarks, and the code that the comparisons with etcd share.
mod command;
mod connection;
mod load;
pub mod machine;
mod report;
pub mod requests;
mod results;
mod server;
mod transport;
mod usage;

use std::collections::BTreeMap;
use std::env;
use std::error::Error;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_integration_tests::Binary;

pub use command::{Figures, measure};
pub use connection::call_once;
pub use load::{Load, Pace, RunningLoad};
pub use quorate_integration_tests::runtime;
pub use report::{Report, median};
pub use results::{GENERATOR_CPU, RATE, Results, Series};
pub use server::{Server, ServerOptions};
pub use transport::{Connector, Transport};
pub use usage::Usage;

/// Result of a step of a comparison.
pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// Arguments of a comparison: `--quorate PATH --etcd PATH [--tool PATH] [--rounds 3] [--only NAME] [--scale 1.0]
/// [--pause SECONDS] [--record FILE]`, and flags that only this comparison has.
#[derive(Debug)]
pub struct Settings {
    /// The servers, by name: Quorate and etcd, or the one that `--server` names.
    pub servers: Vec<(&'static str, Binary)>,
    /// etcd's `benchmark`, if it was given.
    pub tool: Option<PathBuf>,
    /// Number of rounds, in each of which everything is measured once.
    pub rounds: usize,
    /// Text that the name of a case must contain for the case to be measured.
    only: Option<String>,
    /// Factor for the numbers of operations.
    pub scale: f64,
    /// Time without load before each measurement.
    pause: Option<Duration>,
    /// File to which the figures of each round are appended.
    record: Option<PathBuf>,
    /// Values of the comparison's own flags.
    own: BTreeMap<&'static str, String>,
}

impl Settings {
    /// Reads the arguments after the benchmark's name. `flags` are the flags that only this comparison has. If `--server` is among
    /// them, it selects one server, and the path of the other is not needed.
    ///
    /// # Errors
    /// Returns an error if a flag is missing or unknown, or if a value is invalid.
    pub fn parse(flags: &[&'static str]) -> Outcome<Self> {
        let mut args = env::args().skip(2);
        let mut given = BTreeMap::new();
        while let Some(flag) = args.next() {
            let value = args.next().ok_or_else(|| format!("{flag} needs a value"))?;
            given.insert(flag, value);
        }
        let own: BTreeMap<_, _> = flags
            .iter()
            .filter_map(|flag| Some((*flag, given.remove(*flag)?)))
            .collect();
        let mut servers = Vec::new();
        for name in ["quorate", "etcd"] {
            let path = given.remove(&format!("--{name}"));
            if own.get("--server").is_none_or(|only| only == name) {
                let path = path.ok_or_else(|| format!("missing --{name} PATH"))?;
                servers.push((name, Binary::at(&std::path::absolute(path)?)?));
            }
        }
        if servers.is_empty() {
            return Err("--server is quorate or etcd".into());
        }
        let pause_s = given.remove("--pause").map(|v| v.parse()).transpose()?;
        let settings = Self {
            servers,
            pause: pause_s.map(Duration::from_secs),
            tool: given.remove("--tool").map(PathBuf::from),
            rounds: given.remove("--rounds").map_or(Ok(3), |v| v.parse())?,
            only: given.remove("--only"),
            scale: given.remove("--scale").map_or(Ok(1.0), |v| v.parse())?,
            record: given.remove("--record").map(PathBuf::from),
            own,
        };
        if !(settings.scale.is_finite() && settings.scale > 0.0) {
            return Err("--scale is a number above 0".into());
        }
        match given.keys().next() {
            Some(unknown) => Err(format!("unknown flag {unknown}").into()),
            None => Ok(settings),
        }
    }

    /// Returns the path of one of the comparison's own flags, if it was given.
    #[must_use]
    pub fn given(&self, flag: &str) -> Option<&Path> {
        self.text(flag).map(Path::new)
    }

    /// Returns the value of one of the comparison's own flags, if it was given.
    #[must_use]
    pub fn text(&self, flag: &str) -> Option<&str> {
        self.own.get(flag).map(String::as_str)
    }

    /// Returns the directory in which the servers get their data directories: `--data`, or the one for temporary files.
    #[must_use]
    pub fn data_parent(&self) -> PathBuf {
        self.given("--data")
            .map_or_else(env::temp_dir, Path::to_owned)
    }

    /// Returns the length of a period of measurement. Scales below 0.1 are trial runs, and shorten it to a tenth at most.
    #[must_use]
    pub fn period(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds * (self.scale * 10.0).clamp(0.1, 1.0))
    }

    /// Returns the path of one of the comparison's own flags.
    ///
    /// # Errors
    /// Returns an error if the flag was not given.
    pub fn path(&self, flag: &str) -> Outcome<&Path> {
        let path = self.given(flag);
        Ok(path.ok_or_else(|| format!("missing {flag} PATH"))?)
    }

    /// Returns the path of etcd's `benchmark`.
    ///
    /// # Errors
    /// Returns an error if the path was not given.
    pub fn tool(&self) -> Outcome<&Path> {
        Ok(self.tool.as_deref().ok_or("missing --tool PATH")?)
    }

    /// Returns true if a case is to be measured.
    #[must_use]
    pub fn wants(&self, name: &str) -> bool {
        let only = self.only.as_ref();
        only.is_none_or(|only| name.contains(only.as_str()))
    }

    /// With `--pause`, writes all dirty pages to disk and then waits, so that earlier work does not disturb the next measurement.
    pub fn settle(&self) {
        if let Some(pause) = self.pause {
            rustix::fs::sync();
            std::thread::sleep(pause);
        }
    }

    /// Measures a case in each round on each server in turn, unless `--only` selects neither the case nor its table.
    ///
    /// # Errors
    /// Returns the first error of `measure`.
    pub fn measure_rounds(
        &self,
        results: &mut Results,
        table: &str,
        case: &str,
        measure: impl Fn(&Binary) -> Outcome<Vec<(&'static str, f64)>>,
    ) -> Outcome<()> {
        for round in (0..self.rounds).filter(|_| self.wants(case) || self.wants(table)) {
            for (server, binary) in &self.servers {
                self.settle();
                let figures =
                    measure(binary).map_err(|error| format!("{case}, {server}: {error}"))?;
                writeln!(
                    io::stderr(),
                    "{case}, round {round}, {server}: {figures:.2?}"
                )?;
                results.add(table, case, server, &figures);
            }
        }
        Ok(())
    }

    /// Prints the tables, and appends the figures to the file of `--record`.
    ///
    /// # Errors
    /// Returns an error if nothing was measured, or if the file cannot be written.
    pub fn publish(&self, results: &Results) -> Outcome<()> {
        if results.series.is_empty() {
            return Err("no case was measured".into());
        }
        writeln!(io::stdout(), "{results}")?;
        if let Some(path) = &self.record {
            let mut file = File::options().create(true).append(true).open(path)?;
            file.write_all(results.lines().as_bytes())?;
        }
        Ok(())
    }

    /// Returns true if `--only` was not given.
    #[must_use]
    pub fn wants_all(&self) -> bool {
        self.only.is_none()
    }

    /// Returns a number of operations multiplied by the scale, at least 1.
    #[must_use]
    pub fn scaled(&self, operations: u64) -> u64 {
        scaled(operations, self.scale)
    }
}

/// Returns a number multiplied by a scale, at least 1.
#[must_use]
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "small counts"
)]
pub fn scaled(count: u64, scale: f64) -> u64 {
    ((count as f64 * scale) as u64).max(1)
}
