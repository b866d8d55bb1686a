//! Rules between flags. The first broken rule is the error. Source: etcd v3.7.1 server/embed/config.go `Validate`.

use quorate_log::{Level, Record};

use crate::error::Error;
use crate::feature_gates::Gate;
use crate::flag_set::FlagSet;
use crate::go_values::GoDuration;
use crate::old_flags::has_only_v2_discovery;
use crate::tls_options;
use crate::url::{self, Url};

/// Largest election timeout in milliseconds.
const ELECTION_MS_MAX: u64 = 50_000;

/// Error for listeners for clients without advertised URLs.
pub(crate) const UNSET_ADVERTISE_CLIENT_URLS: &str =
    "--advertise-client-urls is required when --listen-client-urls is set explicitly";

/// Checks the flags and the rules between them, and adds warnings to `notices`. `from_file` is true if they come from a
/// configuration file.
///
/// # Errors
///
/// Returns an error for the first broken rule, in etcd's words.
pub(crate) fn check(
    flags: &FlagSet,
    from_file: bool,
    notices: &mut Vec<Record>,
) -> Result<(), Error> {
    check_urls(flags)?;
    check_bootstrap(flags)?;
    check_times(flags)?;
    // As in etcd, only the command line must give advertised URLs with its listeners. A file keeps their default.
    if !from_file
        && flags.is_given("listen-client-urls")
        && !flags.is_given("advertise-client-urls")
        // etcd 3.5 does not require them with v2 discovery, where the process may become a proxy.
        && !has_only_v2_discovery(flags)
    {
        return invalid(UNSET_ADVERTISE_CLIENT_URLS);
    }
    match flags.text("auto-compaction-mode") {
        "periodic" | "revision" => {}
        other => return invalid(format!("unknown auto-compaction-mode {other:?}")),
    }
    let rate = flags.int("distributed-tracing-sampling-rate");
    if flags.bool("enable-distributed-tracing") && !(0..=1_000_000).contains(&rate) {
        let wanted = if rate < 0 {
            "positive"
        } else {
            "less than 1000000"
        };
        return invalid(format!(
            "distributed tracing configurition is not valid: (tracing sampling rate must be {wanted})"
        ));
    }
    if flags.int("max-learners") < 0 {
        return invalid("--max-learners must not be negative");
    }
    check_gates(flags, notices)?;
    let period = flags.nanos("compact-hash-check-time");
    if period <= 0 {
        let period = GoDuration::from_nanos(period);
        return invalid(format!(
            "--compact-hash-check-time must be >0 (set to {period})"
        ));
    }
    if flags.urls("listen-client-http-urls").is_empty() {
        notices.push(Record::new(
            Level::Warn,
            "Running http and grpc server on single port. This is not recommended for production.",
        ));
    }
    if flags.is_default("name") {
        notices.push(
            Record::new(
                Level::Warn,
                "it isn't recommended to use default name, please set a value for --name. Note that etcd might run \
                 into issue when multiple members have the same default name",
            )
            .text("name", flags.text("name")),
        );
    }
    tls_options::versions(flags).map(drop)
}

fn invalid(message: impl Into<String>) -> Result<(), Error> {
    Err(Error::Invalid(message.into()))
}

/// Checks that listen URLs have an IP address or `localhost`, and that advertised URLs have a host. Unix sockets pass.
fn check_urls(flags: &FlagSet) -> Result<(), Error> {
    for name in [
        "listen-peer-urls",
        "listen-client-urls",
        "listen-client-http-urls",
        "listen-metrics-urls",
    ] {
        for url in flags.urls(name) {
            url.check_bindable().map_err(Error::Invalid)?;
        }
    }
    let check_advertised = |name, form| {
        let urls: &[Url] = flags.urls(name);
        urls.iter()
            .try_for_each(Url::check_advertisable)
            .map_err(|error| {
                Error::Invalid(format!(
                    "--{name} {:?} must be {form} ({error})",
                    url::join(urls)
                ))
            })
    };
    check_advertised("initial-advertise-peer-urls", "\"host:port\"")?;
    check_advertised(
        "advertise-client-urls",
        "in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\"",
    )
}

/// Checks `initial-cluster-state`, and that at most one way to find the cluster is set, with all its flags.
fn check_bootstrap(flags: &FlagSet) -> Result<(), Error> {
    let state = flags.text("initial-cluster-state");
    if !matches!(state, "new" | "existing") {
        return invalid(format!("unexpected clusterState {state:?}"));
    }
    let endpoints = flags.list("discovery-endpoints");
    let ways = [
        !flags.text("initial-cluster").is_empty(),
        !flags.text("discovery-srv").is_empty(),
        !endpoints.is_empty(),
    ];
    if ways.into_iter().filter(|&way| way).count() > 1 {
        return invalid(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\"",
        );
    }
    if flags.text("discovery-token").is_empty() != endpoints.is_empty() {
        return invalid("both --discovery-token and --discovery-endpoints must be set");
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        return invalid("--discovery-endpoints must not contain empty endpoints");
    }
    Ok(())
}

/// Checks that the heartbeat interval is above 0, and the election timeout between five heartbeats and
/// `ELECTION_MS_MAX`.
fn check_times(flags: &FlagSet) -> Result<(), Error> {
    let heartbeat = flags.uint("heartbeat-interval");
    let election = flags.uint("election-timeout");
    if heartbeat == 0 {
        return invalid(format!(
            "--heartbeat-interval must be >0 (set to {heartbeat}ms)"
        ));
    }
    if election == 0 {
        return invalid(format!(
            "--election-timeout must be >0 (set to {election}ms)"
        ));
    }
    if heartbeat.saturating_mul(5) > election {
        return invalid(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
        ));
    }
    if election > ELECTION_MS_MAX {
        return invalid(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than {ELECTION_MS_MAX}ms"
        ));
    }
    Ok(())
}

/// Rejects `LeaseCheckpointPersist` without `LeaseCheckpoint`, and adds a warning to `notices` for the reverse.
fn check_gates(flags: &FlagSet, notices: &mut Vec<Record>) -> Result<(), Error> {
    let gates = flags.gates();
    if gates.is_enabled(Gate::LeaseCheckpoint) && !gates.is_enabled(Gate::LeaseCheckpointPersist) {
        notices.push(Record::new(
            Level::Warn,
            "Detected that checkpointing is enabled without persistence. Consider enabling feature gate \
             LeaseCheckpointPersist",
        ));
    }
    gates.check().map_err(Error::Invalid)
}
