//! The command `member prune`. The chart runs it before each upgrade and rollback, so it must not need a cluster that is down.

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{Settings, http_get_response};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{member_list, peer_urls, remove_id};
use crate::cli::block_on;
use crate::cli::command::Command;
use crate::cli::flags::Flag;
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::metrics::{Metrics, is_absent};
use crate::terminal::print_error;

const MAX_VOTERS: Flag<i64> = Flag::new(
    "max-voters",
    "fail without removing any member if more than this many voters would remain",
);
const METRICS_URLS: Flag<String> = Flag::new(
    "metrics-urls",
    "metrics URLs, starting with the members to keep; do nothing if they report at most --max-voters members or the cluster is down",
);
const PEER_URLS: Flag<String> = Flag::new("peer-urls", "comma-separated peer URLs of the members");

pub(crate) const COMMAND: Command = Command::new(
    "prune [options]",
    "Removes any members with the given peer URLs; safe to retry",
    |call| block_on(prune(call)),
)
.flags(&[&MAX_VOTERS, &METRICS_URLS, &PEER_URLS])
.unabbreviated();

const METRICS_TIMEOUT: Duration = Duration::from_secs(3);
const METRICS_BYTES_MAX: u64 = 16 << 20;

/// State of a member, as its metrics URL shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It has a leader, and lists this many members.
    Led(usize),
    /// It is a voter without a leader, and lists this many members.
    Leaderless(usize),
    /// It does not vote: it does not run, has not started yet, or is a learner without a leader.
    Absent,
    /// DNS does not have its name, so it has no pod.
    Gone,
    Unknown,
}

/// Runs `member prune`: removes each member that has one of the given peer URLs. Fails without a removal if more than
/// `--max-voters` voters would remain, unless that is 0. Makes no gRPC call if `--metrics-urls` show that it can be
/// skipped.
async fn prune(invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args("too many arguments, use --peer-urls"));
    }
    let urls = peer_urls(&invocation)?;
    let voters_max = invocation.flags.get(&MAX_VOTERS).unsigned_abs();
    let staying_count = usize::try_from(voters_max).unwrap_or(usize::MAX);
    // `--metrics-urls` lists the staying members first, and then the leaving ones in the order of `--peer-urls`.
    let metrics_urls = invocation.flags.get(&METRICS_URLS);
    let metrics_urls = metrics_urls.split(',').filter(|url| !url.is_empty());
    let probes = metrics_urls.enumerate().map(|(position, metrics_url)| {
        let leaving_position = position.checked_sub(staying_count);
        state_at(metrics_url, leaving_position.and_then(|at| urls.get(at)))
    });
    if may_skip(&join_all(probes).await, staying_count) {
        print_error(
            "No member was removed: according to --metrics-urls, there are no extra members or the cluster is down.",
        );
        return Ok(());
    }
    let ctx = invocation.connect().await?;
    let members = member_list(&ctx, true).await?.members.into_iter();
    let (leaving, staying): (Vec<_>, Vec<_>) =
        members.partition(|member| member.peer_ur_ls.iter().any(|url| urls.contains(url)));
    let voters = staying.iter().filter(|member| !member.is_learner).count() as u64;
    // A `--max-voters` of 0 means no limit.
    if voters_max > 0 && voters > voters_max {
        return Err(Failure::error(format!(
            "{voters} voters would remain, more than {voters_max}; compare the URLs with `member list`"
        )));
    }
    for member in leaving {
        remove_id(&ctx, member.id).await?;
    }
    Ok(())
}

/// Returns true if no member has to be removed, or if the cluster is down and the upgrade cannot make that worse.
///
/// `states` has the `staying` members first, and then those whose pods the upgrade deletes.
fn may_skip(states: &[State], staying: usize) -> bool {
    // A member with a leader knows the cluster's size, which shows whether there are extra members.
    let sizes_with_leader = states.iter().filter_map(|state| match state {
        State::Led(size) => Some(*size),
        _ => None,
    });
    if let Some(size) = sizes_with_leader.max() {
        return size <= staying;
    }
    // No leader was found. Skipping is then safe only if the state of every leaving member is known, and either their
    // pods are gone already or the staying members are a quorum.
    let leaving = states.get(staying..).unwrap_or_default();
    if leaving.is_empty() || leaving.contains(&State::Unknown) {
        return false;
    }
    if leaving.iter().all(|state| *state == State::Gone) {
        return true;
    }
    let keeps_quorum = |state: &State| match state {
        State::Leaderless(size) => staying > size / 2,
        _ => true,
    };
    states.iter().all(keeps_quorum)
}

/// Returns the state of the member at a metrics URL. If nothing listens there but `peer_url` accepts a connection, the
/// member runs without this metrics URL, and its state is unknown.
async fn state_at(metrics_url: &str, peer_url: Option<&String>) -> State {
    let settings = Settings::default();
    let request = http_get_response(&settings, metrics_url, "/metrics", None, METRICS_BYTES_MAX);
    match timeout(METRICS_TIMEOUT, request).await {
        Ok(Ok(response)) => state_of(&Metrics::parse(&String::from_utf8_lossy(&response.body))),
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => State::Gone,
        Ok(Err(error)) if is_absent(&error) => {
            let address = peer_url
                .and_then(|url| url.split_once("://"))
                .map_or("", |(_, address)| address);
            match timeout(METRICS_TIMEOUT, TcpStream::connect(address)).await {
                Ok(Ok(_)) => State::Unknown,
                _ => State::Absent,
            }
        }
        _ => State::Unknown,
    }
}

/// Returns the state of a member that has responded with these metrics.
fn state_of(metrics: &Metrics) -> State {
    let is_set = |name| metrics.value(name) > Some(0.0);
    // This metric has one series for each member of the cluster.
    match metrics.series("etcd_network_known_peers").count() {
        0 => State::Absent,
        size if is_set("etcd_server_has_leader") => State::Led(size),
        _ if is_set("etcd_server_is_learner") => State::Absent,
        size => State::Leaderless(size),
    }
}

#[cfg(test)]
mod tests {
    use super::State::{Absent, Gone, Leaderless, Led, Unknown};
    use super::*;

    #[test]
    fn removal_is_skipped_only_if_no_quorum_depends_on_it() {
        for (states, staying, expected) in [
            (&[Led(1), Unknown][..], 1, true),
            (&[Unknown, Absent], 1, true),
            (&[Leaderless(2), Absent, Absent], 2, true),
            (&[Absent, Absent, Leaderless(3)], 2, true),
            (&[Absent, Leaderless(3)], 1, false),
            (&[Leaderless(2), Absent], 1, false),
            (&[Leaderless(3), Gone, Gone], 1, true),
            (&[Led(3), Gone, Gone], 1, false),
            (&[Led(1), Led(3)], 1, false),
            (&[Absent, Unknown], 1, false),
            (&[Absent], 1, false),
            (&[], 0, false),
        ] {
            assert_eq!(may_skip(states, staying), expected, "{states:?}");
        }
    }
}
