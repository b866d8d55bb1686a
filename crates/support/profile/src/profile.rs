//! A profile: values by stack.
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use jiff::Timestamp;

use crate::symbols::Symbols;
use crate::{heap, pprof};

/// CPU time of a thread between its samples, in nanoseconds. Source: Go 1.26 runtime/pprof/pprof.go `StartCPUProfile`.
pub(crate) const PERIOD_NS: i32 = 10_000_000;

/// Values that were measured, summed by stack. The names of the functions are read when it is encoded, from the
/// program's file.
#[derive(Clone, Debug)]
pub struct Profile {
    pub(crate) kind: Kind,
    /// Values in the order of [`Kind::value_types`].
    pub(crate) samples: BTreeMap<Stack, Vec<i64>>,
    pub(crate) started_unix_ns: i64,
    pub(crate) duration: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stack {
    pub(crate) thread: Option<String>,
    /// Addresses of instructions, innermost first.
    pub(crate) addresses: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Cpu,
    Heap,
    /// The values of `Heap`, of which tools show the allocated bytes first.
    Allocations,
    Threads,
}

/// Name and unit of a value.
pub(crate) type ValueType = (&'static str, &'static str);

impl Kind {
    /// Returns the types of a sample's values, with Go's names.
    pub(crate) fn value_types(self) -> &'static [ValueType] {
        match self {
            Self::Cpu => &[("samples", "count"), ("cpu", "nanoseconds")],
            Self::Heap | Self::Allocations => &[
                ("alloc_objects", "count"),
                ("alloc_space", "bytes"),
                ("inuse_objects", "count"),
                ("inuse_space", "bytes"),
            ],
            Self::Threads => &[("threads", "count")],
        }
    }

    /// Returns the position of the value that tools show first.
    pub(crate) fn main_value(self) -> usize {
        match self {
            Self::Threads => 0,
            Self::Cpu | Self::Allocations => 1,
            Self::Heap => 3,
        }
    }

    /// Returns the distance between samples, and its type.
    pub(crate) fn period(self) -> (i64, ValueType) {
        match self {
            Self::Cpu => (PERIOD_NS.into(), ("cpu", "nanoseconds")),
            Self::Heap | Self::Allocations => (heap::SAMPLE_BYTES.into(), ("space", "bytes")),
            Self::Threads => (1, ("threads", "count")),
        }
    }
}

impl Profile {
    /// Returns the profile as pprof's Protobuf message, compressed with gzip.
    pub fn to_pprof(&self) -> Vec<u8> {
        pprof::encode(self, &Symbols::resolve(self))
    }

    /// Returns the profile as text for people.
    ///
    /// **Shape**: a line with the names of the values, then a paragraph for each stack, the largest first. It has a line
    /// with the values and the thread, and an indented line for each function, innermost first.
    pub fn to_text(&self) -> String {
        let symbols = Symbols::resolve(self);
        let names: Vec<&str> = self
            .kind
            .value_types()
            .iter()
            .map(|(name, _)| *name)
            .collect();
        let mut text = format!("# {}\n", names.join(" "));
        let mut samples: Vec<_> = self.samples.iter().collect();
        samples.sort_by_key(|(_, values)| Reverse(values[self.kind.main_value()]));
        for (stack, values) in samples {
            let words = values
                .iter()
                .map(i64::to_string)
                .chain(stack.thread.clone());
            // Writing to a string does not fail.
            let _ = writeln!(text, "\n{}", words.collect::<Vec<_>>().join(" "));
            for frame in symbols.locations(stack).flat_map(|(_, frames)| frames) {
                let _ = match frame.file.as_str() {
                    "" => writeln!(text, "\t{}", frame.name),
                    file => writeln!(text, "\t{}\t{file}:{}", frame.name, frame.line),
                };
            }
        }
        text
    }

    /// Makes tools show the allocated bytes of a heap profile first, and not the bytes in use.
    #[must_use]
    pub fn with_allocations_first(mut self) -> Self {
        if self.kind == Kind::Heap {
            self.kind = Kind::Allocations;
        }
        self
    }

    /// Returns the change since an earlier profile of the same kind.
    #[must_use]
    pub fn since(mut self, earlier: Self) -> Self {
        for (stack, values) in earlier.samples {
            let negated: Vec<i64> = values.iter().map(|value| value.saturating_neg()).collect();
            self.add(stack, &negated);
        }
        self.samples
            .retain(|_, values| values.iter().any(|value| *value != 0));
        let elapsed_ns = self.started_unix_ns.saturating_sub(earlier.started_unix_ns);
        self.duration = Duration::from_nanos(u64::try_from(elapsed_ns).unwrap_or(0));
        self.started_unix_ns = earlier.started_unix_ns;
        self
    }

    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            kind,
            samples: BTreeMap::new(),
            started_unix_ns: Timestamp::now().as_nanosecond().try_into().unwrap_or(0),
            duration: Duration::ZERO,
        }
    }

    /// Adds `values` to the sums of a stack.
    pub(crate) fn add(&mut self, stack: Stack, values: &[i64]) {
        let zeros = || vec![0; self.kind.value_types().len()];
        let sums = self.samples.entry(stack).or_insert_with(zeros);
        for (sum, value) in sums.iter_mut().zip(values) {
            *sum = sum.saturating_add(*value);
        }
    }
}
