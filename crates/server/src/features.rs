//! Refuses the flags of the parts that a build has left out.
use crate::config::{Config, Discovery};

/// Returns the error for a flag or a command whose feature is off.
pub(crate) fn refusal(what: &str, feature: &str) -> String {
    format!("{what} needs the feature `{feature}` of quorate-server; use a build that includes it")
}

/// Fails if a setting needs a feature that is off.
pub(crate) fn check(config: &Config) -> Result<(), String> {
    for (flag, is_set, (feature, is_built)) in needs(config) {
        if is_set && !is_built {
            return Err(refusal(flag, feature));
        }
    }
    Ok(())
}

/// A flag, whether it is set, and its feature with whether that is on.
type Need = (&'static str, bool, (&'static str, bool));

/// Lists the flags that need an optional feature.
#[rustfmt::skip]
fn needs(config: &Config) -> [Need; 8] {
    let backup = ("backup", cfg!(feature = "backup"));
    let console = ("console", cfg!(feature = "console"));
    let discovery = ("discovery", cfg!(feature = "discovery"));
    let profiler = ("profiler", cfg!(feature = "profiler"));
    let traces = ("traces", cfg!(feature = "traces"));
    let insight = &config.insight;
    let observability = &config.observability;
    [
        ("--backup-url", config.backup.is_some(), backup),
        ("--console", insight.has_console == Some(true), console),
        ("--console-edits", insight.allows_edits, console),
        ("--console-cert-auth", insight.has_cert_auth, console),
        ("--discovery-endpoints", matches!(config.discovery, Some(Discovery::Service(_))), discovery),
        ("--discovery-srv", matches!(config.discovery, Some(Discovery::Srv { .. })), discovery),
        ("--enable-pprof", observability.asks_for_profiles, profiler),
        ("--enable-distributed-tracing", observability.tracing.is_some(), traces),
    ]
}
