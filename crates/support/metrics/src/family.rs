//! One metric: its name, type, labels and help text.
use crate::MetricKind;

/// Row in the table of metrics. Scrapes and the reference page use this table.
#[derive(Debug)]
pub(crate) struct Family {
    pub(crate) name: &'static str,
    pub(crate) kind: MetricKind,
    /// Names of the labels, in the order in which a sample gives their values.
    pub(crate) labels: &'static [&'static str],
    pub(crate) help: &'static str,
    pub(crate) origin: Origin,
    /// Addition to the help text on the reference page, such as a meaning that differs from etcd's.
    pub(crate) note: Option<&'static str>,
}

/// Relation of a metric to those of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// etcd has it, with the same type, labels and help text.
    Etcd,
    /// etcd has it, and a member has nothing to count, for this reason.
    Placeholder(&'static str),
    /// Only Quorate has it.
    Own,
}

/// Returns a metric that etcd has too.
pub(crate) const fn etcd(
    name: &'static str,
    kind: MetricKind,
    labels: &'static [&'static str],
    help: &'static str,
) -> Family {
    Family {
        name,
        kind,
        labels,
        help,
        origin: Origin::Etcd,
        note: None,
    }
}

/// Returns a metric that only Quorate has.
pub(crate) const fn own(
    name: &'static str,
    kind: MetricKind,
    labels: &'static [&'static str],
    help: &'static str,
) -> Family {
    Family {
        origin: Origin::Own,
        ..etcd(name, kind, labels, help)
    }
}

impl Family {
    /// Marks the metric as a placeholder.
    pub(crate) const fn placeholder(mut self, reason: &'static str) -> Self {
        self.origin = Origin::Placeholder(reason);
        self
    }

    /// Sets the note for the reference page.
    pub(crate) const fn note(mut self, note: &'static str) -> Self {
        self.note = Some(note);
        self
    }
}
