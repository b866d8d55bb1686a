//! Limits on the memory and the processors of the process. etcd has no such flags.

use std::num::NonZeroUsize;
use std::{env, thread};

use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::member_config::Config;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("memory-limit", Kind::Bytes, "0", FlagSupport::Supported,
        "Memory limit for the process, in bytes or with a unit, such as 512MiB or 1.5GB (0: detect from GOMEMLIMIT and the cgroup)."),
    flag("max-procs", Kind::Uint32, "0", FlagSupport::Supported,
        "Number of CPUs to use (0: detect from GOMAXPROCS and the cgroup)."),
];

impl Config {
    /// Returns the number of processors to use: those of `max-procs`, or else of `GOMAXPROCS`, or else of the system.
    pub fn processors(&self) -> usize {
        self.max_procs
            .or_else(|| env::var("GOMAXPROCS").ok()?.parse().ok())
            .or_else(|| thread::available_parallelism().ok())
            .map_or(1, NonZeroUsize::get)
    }
}

/// Parses a number of bytes in the grammar of `GOMEMLIMIT`: digits, optionally followed by `B`, `KiB`, `MiB`, `GiB` or
/// `TiB`. As in Kubernetes, the units may also be `Ki`, `Mi`, `Gi` and `Ti`. Returns `None` for any other text, and for
/// more than `i64::MAX` bytes.
///
/// Source: Go runtime/string.go `parseByteCount`.
pub fn parse_byte_count(text: &str) -> Option<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let shift = match unit {
        "" | "B" => 0,
        "KiB" | "Ki" => 10,
        "MiB" | "Mi" => 20,
        "GiB" | "Gi" => 30,
        "TiB" | "Ti" => 40,
        _ => return None,
    };
    let bytes = number.parse::<i64>().ok()?.checked_mul(1 << shift)?;
    Some(bytes.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;
    use crate::tests::{config, exit, load_with, output_text, with_file};

    fn limits(config: &Config) -> (Option<u64>, Option<usize>) {
        let memory = config.memory_limit.map(NonZeroU64::get);
        (memory, config.max_procs.map(NonZeroUsize::get))
    }

    #[test]
    fn limits_are_set_by_flag_variable_or_file() {
        let expected = (Some(256 << 20), Some(3));
        assert_eq!(limits(&config(&[]).0), (None, None));
        let (by_flags, _) = config(&["--memory-limit=256MiB", "--max-procs=3"]);
        assert_eq!(limits(&by_flags), expected);
        let variables = [("ETCD_MEMORY_LIMIT", "268435456"), ("ETCD_MAX_PROCS", "3")];
        let crate::Loaded::Start { config: set, .. } = load_with(&[], &variables) else {
            panic!("the variables are valid");
        };
        assert_eq!(limits(&set), expected);
        for memory in ["256MiB", "256Mi", "268435456"] {
            let text = format!("memory-limit: {memory}\nmax-procs: 3");
            let (by_file, _) = with_file(&text, |flag| config(&[flag]));
            assert_eq!(limits(&by_file), expected);
        }
    }

    #[test]
    fn byte_counts_have_grammar_of_go() {
        assert_eq!(parse_byte_count("7B"), Some(7));
        assert_eq!(parse_byte_count("2TiB"), Some(2 << 40));
        for text in ["", "MiB", "1MB", "1.5GiB", "-1", "1 GiB", "8388608TiB"] {
            assert_eq!(parse_byte_count(text), None, "{text}");
        }
    }

    #[test]
    fn memory_limit_is_written_as_in_the_limits_file() {
        for (text, bytes) in [
            ("1.5GiB", Some(3 << 29)),
            ("2GB", Some(2_000_000_000)),
            ("512 MiB", Some(512 << 20)),
            ("0", None),
        ] {
            let (config, _) = config(&["--memory-limit", text]);
            assert_eq!(limits(&config).0, bytes, "{text}");
        }
        assert!(output_text(&exit(&["--memory-limit=1,5GB"], &[])).contains("ambiguous"));
    }
}
