//! Timeouts and local address of the connections between members.

use std::net::IpAddr;
use std::time::Duration;

use quorate_log::{Level, Record};

use crate::feature_gates::Gate;
use crate::flag::Value;
use crate::flag_set::FlagSet;
use crate::go_values::GoDuration;
use crate::url::Url;

/// Shortest value of both timeouts, in nanoseconds. Without a configuration file, shorter ones are raised to it.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/peer.go `DefaultConnReadTimeout`, `DefaultConnWriteTimeout`.
const TIMEOUT_NS_MIN: i64 = 5_000_000_000;
/// Timeout in nanoseconds that is never reached.
const NEVER_NS: i64 = i64::MAX;
/// Flags of both timeouts.
const READ_TIMEOUT_FLAG: &str = "raft-read-timeout";
const WRITE_TIMEOUT_FLAG: &str = "raft-write-timeout";

/// Options of the connections to other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerConnectionOptions {
    /// Longest time without received data. **Invariant:** above 0, and at least 5 s unless there is a configuration
    /// file.
    pub read_timeout: Duration,
    /// Longest time in which nothing can be written. **Invariant:** above 0, and at least 5 s unless there is a
    /// configuration file.
    pub write_timeout: Duration,
    /// Local address of outgoing connections; the system chooses it if `None`.
    pub local_address: Option<IpAddr>,
}

impl PeerConnectionOptions {
    /// Reads the flags. A value that is not above 0 means no timeout.
    ///
    /// Differs from etcd, which cannot start in a cluster with a configuration file and a read timeout that is not
    /// above 0.
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        let timeout = |name| {
            let nanos = Some(flags.nanos(name)).filter(|nanos| *nanos > 0);
            Duration::from_nanos(nanos.unwrap_or(NEVER_NS).unsigned_abs())
        };
        Self {
            read_timeout: timeout(READ_TIMEOUT_FLAG),
            write_timeout: timeout(WRITE_TIMEOUT_FLAG),
            local_address: local_address(flags),
        }
    }
}

/// Returns the first IP address in the advertised peer URLs that is neither loopback nor unspecified; `None` if there
/// is none, or if the feature gate `SetMemberLocalAddr` is off.
///
/// Source: etcd v3.7.1 server/embed/config.go `InferLocalAddr`.
/// Differs from etcd, which cannot start with an IPv6 address here.
fn local_address(flags: &FlagSet) -> Option<IpAddr> {
    let urls = flags.urls("initial-advertise-peer-urls");
    let addresses = urls.iter().filter_map(|url| url.host().parse().ok());
    let mut suitable = addresses.filter(|ip: &IpAddr| !ip.is_loopback() && !ip.is_unspecified());
    let is_on = flags.gates().is_enabled(Gate::SetMemberLocalAddr);
    suitable.next().filter(|_| is_on)
}

/// Copies the raft read and write timeouts from the command line `args` to `flags`, although a configuration file
/// replaces all other flags. The file has no keys for them.
///
/// Source: etcd v3.7.1 server/embed/config.go `AddFlags`: both are variables of the process, which no file resets.
pub(crate) fn copy_from_args(args: &FlagSet, flags: &mut FlagSet) {
    for name in [READ_TIMEOUT_FLAG, WRITE_TIMEOUT_FLAG] {
        if args.is_given(name) {
            flags.put(name, args.value(name).clone());
        }
    }
}

/// Raises the Raft read and write timeouts to their minimum, unless the flags are `from_file`, a configuration file.
/// Adds log lines about that to `notices`, and about the local address that the feature gate `SetMemberLocalAddr`
/// selects.
///
/// Source: etcd v3.7.1 server/etcdmain/config.go `configFromCmdLine`.
pub(crate) fn raise_timeouts_and_log(
    flags: &mut FlagSet,
    from_file: bool,
    notices: &mut Vec<Record>,
) {
    for name in [READ_TIMEOUT_FLAG, WRITE_TIMEOUT_FLAG] {
        if !from_file && flags.nanos(name) < TIMEOUT_NS_MIN {
            flags.put(name, Value::Duration(TIMEOUT_NS_MIN));
            let least = GoDuration::from_nanos(TIMEOUT_NS_MIN);
            let text = format!("{name} increased to minimum value: {least}");
            notices.push(Record::new(Level::Info, text));
        }
    }
    if !flags.gates().is_enabled(Gate::SetMemberLocalAddr) {
        return;
    }
    let urls: Vec<String> = flags
        .urls("initial-advertise-peer-urls")
        .iter()
        .map(Url::to_string)
        .collect();
    notices.push(
        Record::new(
            Level::Info,
            "searching for a suitable member local address in AdvertisePeerURLs",
        )
        .list("advertise-peer-urls", urls.clone()),
    );
    notices.push(match local_address(flags) {
        Some(ip) => Record::new(Level::Info, "setting member local address")
            .text("LocalAddr", ip.to_string()),
        None => Record::new(
            Level::Warn,
            "unable to set a member local address due to lack of suitable local addresses",
        )
        .list("advertise-peer-urls", urls),
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(args: &[&str]) -> (PeerConnectionOptions, Vec<String>) {
        let mut flags = FlagSet::new();
        let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
        flags.parse_args(&args).unwrap();
        let mut notices = Vec::new();
        raise_timeouts_and_log(&mut flags, false, &mut notices);
        let said = notices.iter().map(|n| n.message().to_owned()).collect();
        (PeerConnectionOptions::from_flags(&flags), said)
    }

    #[test]
    fn timeouts_below_minimum_of_etcd_are_raised_and_logged() {
        let (options, said) = options(&["--raft-read-timeout=1s", "--raft-write-timeout=7s"]);
        assert_eq!(options.read_timeout, Duration::from_secs(5));
        assert_eq!(options.write_timeout, Duration::from_secs(7));
        assert_eq!(said, ["raft-read-timeout increased to minimum value: 5s"]);
    }

    #[test]
    fn timeouts_are_not_raised_when_config_file_is_used() {
        let mut args = FlagSet::new();
        let given = ["--raft-read-timeout=1s", "--raft-write-timeout=-1s"];
        args.parse_args(&given.map(str::to_owned)).unwrap();
        let mut flags = FlagSet::new();
        let mut notices = Vec::new();
        copy_from_args(&args, &mut flags);
        raise_timeouts_and_log(&mut flags, true, &mut notices);
        let options = PeerConnectionOptions::from_flags(&flags);
        assert_eq!(options.read_timeout, Duration::from_secs(1));
        // This timeout is practically infinite.
        assert!(options.write_timeout > Duration::from_hours(24 * 365 * 100));
        assert!(notices.is_empty());
    }

    #[test]
    fn local_address_is_first_advertised_ip_that_peers_can_reach() {
        let urls = |urls: &str| format!("--initial-advertise-peer-urls={urls}");
        let gate = "--feature-gates=SetMemberLocalAddr=true";
        let found = |list: &str, gates: &[&str]| {
            let urls = urls(list);
            let args = [&[&urls[..]], gates].concat();
            let (options, said) = options(&args);
            (options.local_address.map(|ip| ip.to_string()), said.len())
        };
        let several = "http://127.0.0.1:1,http://[::]:1,http://a:1,http://[fd00::7]:1";
        assert_eq!(found(several, &[gate]), (Some("fd00::7".to_owned()), 2));
        assert_eq!(found(several, &[]), (None, 0));
        assert_eq!(found("http://localhost:1", &[gate]), (None, 2));
    }
}
