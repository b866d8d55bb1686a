//! Results of mutants, stored in a file so that a run can continue where another one stopped.

use std::collections::BTreeMap;
use std::collections::hash_map::DefaultHasher;
use std::fmt::{self, Write as _};
use std::fs;
use std::hash::Hasher as _;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Result for one mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The simulator found it after this many seeds, by this check.
    Found(u64, String),
    /// The simulator did not find it within this many seeds.
    Missed(u64),
    /// The simulator itself failed.
    Broken(String),
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Found(seeds, check) => write!(f, "{seeds:>6} seeds  {check}"),
            Verdict::Missed(seeds) => write!(f, "{seeds:>6} seeds  NOT FOUND"),
            Verdict::Broken(why) => write!(f, "{:>6}        BROKEN  {why}", ""),
        }
    }
}

impl Verdict {
    /// Parses the output of [`fmt::Display`]. Returns `None` for [`Verdict::Broken`], which is not stored.
    fn parse(text: &str) -> Option<Self> {
        let (seeds, what) = text.trim_start().split_once(" seeds  ")?;
        let seeds = seeds.parse().ok()?;
        Some(match what {
            "NOT FOUND" => Verdict::Missed(seeds),
            check => Verdict::Found(seeds, check.to_owned()),
        })
    }
}

/// Results of one build, by mutant.
pub(super) struct Results {
    path: PathBuf,
    build: u64,
    verdicts: Mutex<BTreeMap<String, Verdict>>,
}

impl Results {
    /// Reads the results for this build. Ignores the results of other builds, and all results if `forget` is true.
    ///
    /// # Errors
    /// Returns an error if the simulator cannot be read.
    pub(super) fn open(path: &Path, simulator: &Path, forget: bool) -> io::Result<Self> {
        let mut hasher = DefaultHasher::new();
        hasher.write(&fs::read(simulator)?);
        let build = hasher.finish();
        let text = fs::read_to_string(path).unwrap_or_default();
        let mut lines = text.lines();
        let is_same = lines.next() == Some(&header(build)) && !forget;
        let known = lines.filter(|_| is_same).filter_map(|line| {
            let (name, verdict) = line.split_once(' ')?;
            Some((name.to_owned(), Verdict::parse(verdict)?))
        });
        Ok(Self {
            path: path.to_owned(),
            build,
            verdicts: Mutex::new(known.collect()),
        })
    }

    /// Returns the result for a mutant.
    pub(super) fn get(&self, name: &str) -> Option<Verdict> {
        self.verdicts().get(name).cloned()
    }

    /// Stores the result for a mutant.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub(super) fn save(&self, name: &str, verdict: &Verdict) -> io::Result<()> {
        let mut all = self.verdicts();
        all.insert(name.to_owned(), verdict.clone());
        let mut text = header(self.build);
        for (name, verdict) in all.iter() {
            // Writing to a string never fails.
            let _ = write!(text, "\n{name} {verdict}");
        }
        fs::write(&self.path, text)
    }

    fn verdicts(&self) -> MutexGuard<'_, BTreeMap<String, Verdict>> {
        let verdicts = self.verdicts.lock();
        verdicts.unwrap_or_else(PoisonError::into_inner)
    }
}

fn header(build: u64) -> String {
    format!("build {build:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_continues_with_results_of_same_build() {
        let folder = std::env::temp_dir().join(format!("quorate-results-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let path = folder.join("results.txt");
        let simulator = folder.join("simulator");
        fs::write(&simulator, "one build").unwrap();
        let found = Verdict::Found(17, "durability".to_owned());
        let results = Results::open(&path, &simulator, false).unwrap();
        results.save("a", &found).unwrap();
        results.save("b", &Verdict::Missed(500)).unwrap();
        let broken = Verdict::Broken("no such file".to_owned());
        results.save("c", &broken).unwrap();
        let again = Results::open(&path, &simulator, false).unwrap();
        assert_eq!(again.get("a"), Some(found));
        assert_eq!(again.get("b"), Some(Verdict::Missed(500)));
        assert_eq!(again.get("c"), None);
        let forgotten = Results::open(&path, &simulator, true).unwrap();
        assert_eq!(forgotten.get("a"), None);
        fs::write(&simulator, "another build").unwrap();
        let other = Results::open(&path, &simulator, false).unwrap();
        assert_eq!(other.get("a"), None);
        fs::remove_dir_all(&folder).unwrap();
    }
}
