//! Flags and values that etcd 3.4 to 3.6 accept and etcd 3.7 does not. Each causes one warning, and is translated to
//! its successor if it has one.
//!
//! Source: etcd v3.4.45 etcdmain/config.go, v3.5.37 server/etcdmain/config.go, v3.6.18 server/embed/config.go `AddFlags`.

use quorate_log::{Level, Record};

use crate::error::Error;
use crate::flag::{Flag, FlagSupport, Kind, Value, flag};
use crate::flag_set::{FlagSet, variable_name};
use crate::flag_table;

/// A flag that etcd 3.7 no longer has.
pub(crate) struct OldFlag {
    pub(crate) flag: Flag,
    pub(crate) successor: Successor,
}

/// The setting that has replaced an old flag.
#[derive(Clone, Copy)]
pub(crate) enum Successor {
    /// The flag with this name, which has the same type.
    Flag(&'static str),
    /// The feature gate with this name.
    Gate(&'static str),
    /// The log level `debug`.
    DebugLevel,
    /// There is none, for this reason.
    None(&'static str),
}

/// Returns an old flag whose default is the zero value of its type.
const fn old(name: &'static str, kind: Kind, successor: Successor) -> OldFlag {
    let default = match kind {
        Kind::Bool => "false",
        Kind::Int | Kind::Uint | Kind::Duration => "0",
        _ => "",
    };
    let flag = flag(name, kind, default, FlagSupport::Supported, "");
    OldFlag { flag, successor }
}

const fn renamed(name: &'static str, kind: Kind, new: &'static str) -> OldFlag {
    old(name, kind, Successor::Flag(new))
}

const fn gate(name: &'static str, gate: &'static str) -> OldFlag {
    old(name, Kind::Bool, Successor::Gate(gate))
}

const fn removed(name: &'static str, kind: Kind, reason: &'static str) -> OldFlag {
    old(name, kind, Successor::None(reason))
}

const NO_V2_PROXY: &str = "the v2 proxy is not supported";

/// All old flags. The key of each in the configuration file is its name.
#[rustfmt::skip]
pub(crate) const FLAGS: &[OldFlag] = &[
    renamed("experimental-bootstrap-defrag-threshold-megabytes", Kind::Uint, "bootstrap-defrag-threshold-megabytes"),
    renamed("experimental-compact-hash-check-time", Kind::Duration, "compact-hash-check-time"),
    renamed("experimental-compaction-batch-limit", Kind::Int, "compaction-batch-limit"),
    renamed("experimental-compaction-sleep-interval", Kind::Duration, "compaction-sleep-interval"),
    renamed("experimental-corrupt-check-time", Kind::Duration, "corrupt-check-time"),
    renamed("experimental-distributed-tracing-address", Kind::Text, "distributed-tracing-address"),
    renamed("experimental-distributed-tracing-instance-id", Kind::Text, "distributed-tracing-instance-id"),
    renamed("experimental-distributed-tracing-sampling-rate", Kind::Int, "distributed-tracing-sampling-rate"),
    renamed("experimental-distributed-tracing-service-name", Kind::Text, "distributed-tracing-service-name"),
    renamed("experimental-downgrade-check-time", Kind::Duration, "downgrade-check-time"),
    renamed("experimental-enable-distributed-tracing", Kind::Bool, "enable-distributed-tracing"),
    renamed("experimental-enable-v2v3", Kind::Text, "v2-prefix"),
    renamed("experimental-memory-mlock", Kind::Bool, "memory-mlock"),
    renamed("experimental-peer-skip-client-san-verification", Kind::Bool, "peer-skip-client-san-verification"),
    renamed("experimental-snapshot-catchup-entries", Kind::Uint, "snapshot-catchup-entries"),
    // etcd has this spelling in its configuration file, and in the help text of some releases.
    renamed("experimental-snapshot-catch-up-entries", Kind::Uint, "snapshot-catchup-entries"),
    renamed("experimental-warning-apply-duration", Kind::Duration, "warning-apply-duration"),
    renamed("experimental-warning-unary-request-duration", Kind::Duration, "warning-unary-request-duration"),
    renamed("experimental-watch-progress-notify-interval", Kind::Duration, "watch-progress-notify-interval"),
    renamed("log-output", Kind::Set, "log-outputs"),
    old("debug", Kind::Bool, Successor::DebugLevel),
    gate("experimental-compact-hash-check-enabled", "CompactHashCheck"),
    gate("experimental-enable-lease-checkpoint", "LeaseCheckpoint"),
    gate("experimental-enable-lease-checkpoint-persist", "LeaseCheckpointPersist"),
    gate("experimental-initial-corrupt-check", "InitialCorruptCheck"),
    gate("experimental-stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
    gate("experimental-txn-mode-write-with-shared-buffer", "TxnModeWriteWithSharedBuffer"),
    removed("discovery", Kind::Text, "v2 discovery is not supported; bootstrap with --discovery-endpoints, --discovery-srv or --initial-cluster"),
    removed("discovery-proxy", Kind::Text, "v2 discovery is not supported"),
    removed("experimental-backend-bbolt-freelist-type", Kind::Text, "the database does not use a bbolt freelist, so --backend-bbolt-freelist-type is also ignored"),
    removed("log-package-levels", Kind::Text, "--log-level applies to all packages"),
    removed("next-cluster-version-compatible", Kind::Bool, "cluster versions newer than 3.4 are always accepted"),
    removed("proxy", Kind::Text, NO_V2_PROXY),
    removed("proxy-dial-timeout", Kind::Uint, NO_V2_PROXY),
    removed("proxy-failure-wait", Kind::Uint, NO_V2_PROXY),
    removed("proxy-read-timeout", Kind::Uint, NO_V2_PROXY),
    removed("proxy-refresh-interval", Kind::Uint, NO_V2_PROXY),
    removed("proxy-write-timeout", Kind::Uint, NO_V2_PROXY),
];

/// Sets the successors of the old flags that are set, replaces old values, and adds a warning about each to `notices`.
/// A successor that is set itself keeps its value.
///
/// # Errors
///
/// Returns an error if the flags ask for a v2 proxy.
pub(crate) fn translate(flags: &mut FlagSet, notices: &mut Vec<Record>) -> Result<(), Error> {
    check_proxy(flags.text("proxy"))?;
    for old in FLAGS {
        if flags.is_given(old.flag.name) {
            notices.push(old.translate(flags));
        }
    }
    for flag in flag_table::LEGACY {
        if flags.is_given(flag.name) {
            notices.push(no_effect(flag.name, "etcd ignores it too"));
        }
    }
    let warnings = translate_values(flags).into_iter();
    notices.extend(warnings.map(|message| Record::new(Level::Warn, message)));
    Ok(())
}

/// Returns true if the member is to find its cluster by the discovery protocol of the v2 API, and in no other way.
pub(crate) fn has_only_v2_discovery(flags: &FlagSet) -> bool {
    !flags.text("discovery").is_empty()
        && flags.text("initial-cluster").is_empty()
        && flags.text("discovery-srv").is_empty()
        && flags.list("discovery-endpoints").is_empty()
}

/// Rejects the modes of the v2 proxy. If a member started instead, it would serve an empty store to the proxy's
/// clients.
fn check_proxy(mode: &str) -> Result<(), Error> {
    match mode {
        "on" | "readonly" => Err(Error::Invalid(format!(
            "--proxy={mode} enables the v2 proxy, which etcd removed in 3.6; run `quorate gateway start` or `quorate grpc-proxy start` instead, or remove the setting to run a member"
        ))),
        _ => Ok(()),
    }
}

/// The current setting into which an old flag is translated.
struct Replacement {
    /// Name of the current flag.
    flag: &'static str,
    /// The setting as the warning recommends it.
    usage: String,
    /// True if the user has made this setting too, so that the old flag is ignored.
    is_already_set: bool,
    /// `None` if the current flag keeps its value.
    value: Option<Value>,
}

impl OldFlag {
    /// Copies the value of this flag to its successor, unless that is set too. Returns the warning to log, which names
    /// the successor, or says why the flag has no effect.
    fn translate(&self, flags: &mut FlagSet) -> Record {
        let name = self.flag.name;
        let value = flags.value(name).clone();
        let replacement = match self.successor {
            Successor::None(reason) => return no_effect(name, reason),
            Successor::Flag(new) => Replacement {
                flag: new,
                usage: format!("--{new}"),
                is_already_set: flags.is_given(new),
                // Sample files have keys with empty values, which mean the default.
                value: Some(value).filter(|value| !value.to_string().is_empty()),
            },
            Successor::DebugLevel => Replacement {
                flag: "log-level",
                usage: "--log-level=debug".to_owned(),
                // Only a level other than the default counts: etcd 3.4 obeys `debug` even with the level `info`, which
                // its sample file sets.
                is_already_set: !flags.is_default("log-level"),
                value: flags.bool(name).then(|| Value::Text("debug".to_owned())),
            },
            Successor::Gate(gate) => {
                let mut gates = flags.gates().clone();
                let pair = format!("{gate}={value}");
                let is_already_set = gates.is_set_by_name(gate);
                gates.apply(&pair).expect("a test sets every old flag");
                Replacement {
                    flag: "feature-gates",
                    usage: format!("--feature-gates={pair}"),
                    is_already_set,
                    value: Some(Value::Gates(gates)),
                }
            }
        };
        let new = replacement.flag;
        if replacement.is_already_set {
            return no_effect(name, &format!("its replacement --{new} is also set"));
        }
        if let Some(value) = replacement.value {
            flags.put(new, value);
        }
        let key = flag_table::find(new).and_then(|flag| flag.yaml_key.path(new));
        Record::new(
            Level::Warn,
            format!("--{name} is deprecated; use {} instead", replacement.usage),
        )
        .text("new-variable", variable_name(new))
        .text("new-key", key.unwrap_or(new))
    }

    /// Returns the sentence for the help text.
    pub(crate) fn help(&self) -> String {
        match self.successor {
            Successor::Flag(new) => format!("Same as --{new}."),
            Successor::Gate(gate) => format!("Same as the feature gate {gate}."),
            Successor::DebugLevel => "Same as --log-level=debug.".to_owned(),
            Successor::None(reason) => format!("No effect in Quorate: {reason}."),
        }
    }
}

/// Returns the warning about an old key or variable with an invalid value. etcd 3.7 starts with it.
pub(crate) fn unreadable(error: &str) -> Record {
    Record::new(
        Level::Warn,
        "ignored an invalid setting from an older etcd version",
    )
    .text("error", error)
}

fn no_effect(name: &str, reason: &str) -> Record {
    Record::new(Level::Warn, format!("--{name} has no effect")).text("reason", reason)
}

/// Replaces the values of today's flags that only older versions accept, and returns a warning for each.
fn translate_values(flags: &mut FlagSet) -> Vec<String> {
    let mut warnings = Vec::new();
    if flags.text("logger") == "capnslog" {
        flags.put("logger", Value::Text("zap".to_owned()));
        warnings.push("--logger=capnslog is deprecated; using --logger=zap instead".to_owned());
    }
    if flags.text("discovery-fallback") == "proxy" {
        warnings.push(format!(
            "--discovery-fallback=proxy has no effect: {NO_V2_PROXY}"
        ));
    }
    if flags.text("auto-compaction-mode").is_empty() {
        flags.put("auto-compaction-mode", Value::Text("periodic".to_owned()));
        // With an empty mode, etcd 3.5 does not compact if the retention is a plain number, and clients may rely on
        // that history. Source: etcd v3.5.37 server/embed/etcd.go `parseCompactionRetention`.
        let retention = flags.text("auto-compaction-retention");
        let meaning = if retention.parse::<u64>().is_ok() {
            flags.put("auto-compaction-retention", Value::Text("0".to_owned()));
            "as in etcd 3.5, there is no automatic compaction"
        } else {
            "using periodic"
        };
        warnings.push(format!(
            "--auto-compaction-mode is empty, and should be periodic or revision; {meaning}"
        ));
    }
    warnings
}

/// Clears the lists of allowed names that are set to an empty text on the command line. Up to etcd 3.5.14 these flags
/// have one name, and an empty one allows all. Later versions reject every certificate that has a name.
pub(crate) fn clear_empty_allowed_names(flags: &mut FlagSet, notices: &mut Vec<Record>) {
    for name in [
        "client-cert-allowed-hostname",
        "peer-cert-allowed-cn",
        "peer-cert-allowed-hostname",
    ] {
        if flags.list(name) == [""] {
            flags.put(name, Value::List(Vec::new()));
            notices.push(no_effect(name, "it is empty"));
        }
    }
}

#[cfg(test)]
mod tests;
