//! Feature gates: named switches for features of etcd that are not on for everyone yet, or no longer.

use std::collections::BTreeMap;
use std::fmt;

use crate::go_values;

/// A feature gate of etcd 3.7.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gate {
    /// Compares hashes at compaction between members.
    CompactHashCheck,
    /// Renews a lease without waiting for the applied index.
    FastLeaseKeepAlive,
    /// Compares hashes with other members before serving.
    InitialCorruptCheck,
    /// Replicates the remaining TTLs of leases.
    LeaseCheckpoint,
    /// Stores replicated remaining TTLs on disk.
    LeaseCheckpointPersist,
    /// Accepts revocations of leases under overload.
    PriorityRequest,
    /// Dials other members from the advertised address.
    SetMemberLocalAddr,
    /// Reports during a defragmentation that the server does not serve, although it does.
    StopGRPCServiceOnDefrag,
    /// Chooses an internal read buffer.
    TxnModeWriteWithSharedBuffer,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Alpha,
    Beta,
}

impl Stage {
    fn name(self) -> &'static str {
        match self {
            Self::Alpha => "ALPHA",
            Self::Beta => "BETA",
        }
    }
}

struct GateRow {
    #[cfg_attr(
        not(test),
        expect(
            dead_code,
            reason = "a test checks that rows stand in the order of gates"
        )
    )]
    gate: Gate,
    name: &'static str,
    stage: Stage,
    default: bool,
}

const fn row(gate: Gate, name: &'static str, stage: Stage, default: bool) -> GateRow {
    GateRow {
        gate,
        name,
        stage,
        default,
    }
}

/// Table of all gates, in the order of [`Gate`]. A test checks this order. Source: etcd v3.7.1
/// server/features/etcd_features.go.
///
/// Some gates have no effect here: renewals never wait, remaining TTLs are stored whenever they are replicated, and
/// there is only one read buffer.
#[rustfmt::skip]
const ROWS: [GateRow; 9] = [
    row(Gate::CompactHashCheck, "CompactHashCheck", Stage::Alpha, false),
    row(Gate::FastLeaseKeepAlive, "FastLeaseKeepAlive", Stage::Beta, true),
    row(Gate::InitialCorruptCheck, "InitialCorruptCheck", Stage::Alpha, false),
    row(Gate::LeaseCheckpoint, "LeaseCheckpoint", Stage::Alpha, false),
    row(Gate::LeaseCheckpointPersist, "LeaseCheckpointPersist", Stage::Alpha, false),
    row(Gate::PriorityRequest, "PriorityRequest", Stage::Alpha, false),
    row(Gate::SetMemberLocalAddr, "SetMemberLocalAddr", Stage::Alpha, false),
    row(Gate::StopGRPCServiceOnDefrag, "StopGRPCServiceOnDefrag", Stage::Alpha, false),
    row(Gate::TxnModeWriteWithSharedBuffer, "TxnModeWriteWithSharedBuffer", Stage::Beta, true),
];

/// Gate of etcd 3.8. It has no effect, since a defragmentation never blocks here. As in etcd 3.7, the metrics lack it.
pub(crate) const NON_BLOCKING_DEFRAG: &str = "NonBlockingDefrag";
const ALL_ALPHA: &str = "AllAlpha";
const ALL_BETA: &str = "AllBeta";

/// States of all gates, and a record of the gates that were set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureGates {
    /// Gates that were set by name or through `AllAlpha` and `AllBeta`. These two are included.
    set: BTreeMap<&'static str, bool>,
}

impl FeatureGates {
    /// Sets the gates in a list such as `A=true,B=false`, and keeps the others. `AllAlpha` and `AllBeta` set all gates
    /// of their stage that are not set yet.
    ///
    /// # Errors
    ///
    /// Returns etcd's message. Nothing is changed in that case.
    pub fn apply(&mut self, text: &str) -> Result<(), String> {
        let mut wanted = BTreeMap::new();
        for pair in text.split(',').filter(|pair| !pair.is_empty()) {
            let (name, value) = match pair.split_once('=') {
                Some((name, value)) => (name.trim(), value.trim()),
                None => return Err(format!("missing bool value for {}", pair.trim())),
            };
            let state = go_values::parse_bool(value).map_err(|_| {
                format!(
                    "invalid value of {name}={value}, err: strconv.ParseBool: parsing {value:?}: invalid syntax"
                )
            })?;
            wanted.insert(
                known_name(name).ok_or_else(|| format!("unrecognized feature gate: {name}"))?,
                state,
            );
        }
        // A gate that the list names wins over `AllAlpha` and `AllBeta` of the same list and of earlier ones.
        self.set.extend(&wanted);
        for (all, stage) in [(ALL_ALPHA, Stage::Alpha), (ALL_BETA, Stage::Beta)] {
            if let Some(&state) = wanted.get(all) {
                for row in ROWS.iter().filter(|row| row.stage == stage) {
                    self.set.entry(row.name).or_insert(state);
                }
            }
        }
        Ok(())
    }

    /// Returns true if a gate is on.
    pub fn is_enabled(&self, gate: Gate) -> bool {
        self.state(&ROWS[gate as usize])
    }

    /// Returns the name and the state of each gate, ordered by name.
    pub fn states(&self) -> impl Iterator<Item = (&'static str, bool)> + '_ {
        ROWS.iter().map(|row| (row.name, self.state(row)))
    }

    /// Returns the name, the stage as etcd prints it, and the state of each gate, including `AllAlpha` and `AllBeta`.
    pub fn stages(&self) -> impl Iterator<Item = (&'static str, &'static str, bool)> + '_ {
        let groups = [(ALL_ALPHA, Stage::Alpha), (ALL_BETA, Stage::Beta)].map(|(name, stage)| {
            let is_on = self.set.get(name).copied().unwrap_or(false);
            (name, stage.name(), is_on)
        });
        let gates = ROWS
            .iter()
            .map(|row| (row.name, row.stage.name(), self.state(row)));
        groups.into_iter().chain(gates)
    }

    /// Checks that no gate is on without the gates that it requires.
    ///
    /// # Errors
    ///
    /// Returns etcd's message.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.is_enabled(Gate::LeaseCheckpointPersist) && !self.is_enabled(Gate::LeaseCheckpoint)
        {
            return Err(
                "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Returns true if a gate was set by its own name. A gate that has the same value as the `AllAlpha` or `AllBeta` of
    /// its stage may have been set through that, and so does not count.
    pub(crate) fn is_set_by_name(&self, name: &str) -> bool {
        let Some(state) = self.set.get(name) else {
            return false;
        };
        let is_beta = ROWS
            .iter()
            .any(|row| row.name == name && row.stage == Stage::Beta);
        let group = if is_beta { ALL_BETA } else { ALL_ALPHA };
        self.set.get(group) != Some(state)
    }

    /// Returns true if the gate is on: its set value, or else its default.
    fn state(&self, row: &GateRow) -> bool {
        self.set.get(row.name).copied().unwrap_or(row.default)
    }

    /// Returns one line per gate for the help text.
    pub(crate) fn help_lines() -> Vec<String> {
        let mut lines: Vec<String> = ROWS
            .iter()
            .map(|row| (row.name, row.stage, row.default))
            .chain([
                (ALL_ALPHA, Stage::Alpha, false),
                (ALL_BETA, Stage::Beta, false),
            ])
            .map(|(name, stage, default)| {
                let stage = stage.name();
                format!("{name}=true|false ({stage} - default={default})")
            })
            .collect();
        lines.push(format!(
            "{NON_BLOCKING_DEFRAG}=true|false (from etcd 3.8 - has no effect)"
        ));
        lines.sort();
        lines
    }
}

impl fmt::Display for FeatureGates {
    /// Prints the gates that were set, as `A=true,B=false` and ordered by name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (name, state)) in self.set.iter().enumerate() {
            write!(f, "{}{name}={state}", if i > 0 { "," } else { "" })?;
        }
        Ok(())
    }
}

/// Returns the static spelling of a gate's name, also for `AllAlpha` and `AllBeta`; `None` for an unknown name.
fn known_name(name: &str) -> Option<&'static str> {
    ROWS.iter()
        .map(|row| row.name)
        .chain([ALL_ALPHA, ALL_BETA, NON_BLOCKING_DEFRAG])
        .find(|known| *known == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gates(text: &str) -> Result<FeatureGates, String> {
        let mut gates = FeatureGates::default();
        gates.apply(text).map(|()| gates)
    }

    #[test]
    fn named_gate_overrides_all_alpha_and_all_beta() {
        let gates = gates("AllAlpha=true,LeaseCheckpoint=F, AllBeta = 0").unwrap();
        assert!(gates.is_enabled(Gate::CompactHashCheck));
        assert!(!gates.is_enabled(Gate::LeaseCheckpoint));
        assert!(!gates.is_enabled(Gate::FastLeaseKeepAlive));
        assert!(FeatureGates::default().is_enabled(Gate::FastLeaseKeepAlive));
    }

    #[test]
    fn help_lists_the_gate_of_the_next_version() {
        assert!(gates("NonBlockingDefrag=true").is_ok());
        let help = FeatureGates::help_lines().concat();
        assert!(help.contains("NonBlockingDefrag=true|false"), "{help}");
    }

    #[test]
    fn table_rows_are_in_order_of_gate_enum() {
        assert!(
            ROWS.iter()
                .enumerate()
                .all(|(i, row)| row.gate as usize == i)
        );
    }

    #[test]
    fn invalid_feature_gates_get_errors_of_etcd() {
        for (text, error) in [
            ("a", "missing bool value for a"),
            ("X=true", "unrecognized feature gate: X"),
            (
                "LeaseCheckpoint=maybe",
                "invalid value of LeaseCheckpoint=maybe, err: strconv.ParseBool: parsing \"maybe\": invalid syntax",
            ),
        ] {
            assert_eq!(gates(text).unwrap_err(), error);
        }
        assert_eq!(gates(",,"), Ok(FeatureGates::default()));
    }

    #[test]
    fn printed_feature_gates_parse_to_same_gates() {
        let first = gates("AllAlpha=true,LeaseCheckpoint=false,FastLeaseKeepAlive=false").unwrap();
        assert_eq!(gates(&first.to_string()), Ok(first));
    }

    #[test]
    fn lease_checkpoint_persist_requires_lease_checkpoint() {
        assert!(
            gates("LeaseCheckpointPersist=true")
                .unwrap()
                .check()
                .is_err()
        );
        assert!(
            gates("LeaseCheckpointPersist=true,LeaseCheckpoint=true")
                .unwrap()
                .check()
                .is_ok()
        );
    }
}
