//! The settings of a run.

use std::path::Path;
use std::{env, fmt};

use crate::binary::Binary;
use crate::cluster::{DiskKind, Place};
use crate::failure::Outcome;
use crate::random::Random;
use crate::reverse_proxy::{ReverseProxy, ReverseProxyKind};

/// Place of the member that may run another program.
pub(super) const FOREIGN: Place = 2;
/// Names of the archive and of its key file, in the directory of a run.
pub(super) const ARCHIVE: &str = "archive";
pub(super) const KEY_FILE: &str = "backup.keys";
/// Name of the file with the limits, in the same directory.
pub(super) const LIMITS_FILE: &str = "limits.yaml";

/// Variables that name the servers of etcd and of the last release.
const OTHERS: [&str; 2] = ["QUORATE_REFERENCE_ETCD", "QUORATE_RELEASED_BIN"];

/// Programs that runs may use.
#[derive(Debug, Clone)]
pub struct Programs {
    /// Server under test.
    pub tested: Binary,
    /// Servers of etcd and of the last release, as far as they are there.
    pub others: [Option<Binary>; 2],
    /// True if HAProxy and nginx are there.
    pub has_proxies: bool,
}

impl Programs {
    /// Returns the programs that the variables name.
    ///
    /// # Errors
    /// The server under test is not built, or a variable names no file.
    pub fn of_environment() -> Outcome<Programs> {
        let [etcd, released] =
            OTHERS.map(|name| env::var_os(name).map(|path| Binary::at(Path::new(&path))));
        Ok(Programs {
            tested: Binary::quorate()?,
            others: [etcd.transpose()?, released.transpose()?],
            has_proxies: ReverseProxy::is_available(),
        })
    }

    /// Returns what the settings that cannot be drawn here would need.
    #[must_use]
    pub fn missing(&self) -> Vec<&'static str> {
        let others = OTHERS.into_iter().zip(&self.others);
        let mut missing = Vec::from_iter(
            others
                .filter(|(_, program)| program.is_none())
                .map(|(name, _)| name),
        );
        missing.extend((!self.has_proxies).then_some("QUORATE_REVERSE_PROXIES"));
        missing.extend(
            [DiskKind::Small, DiskKind::Slow]
                .into_iter()
                .filter_map(DiskKind::missing_requirement),
        );
        missing
    }
}

/// Settings of a cluster and its clients.
#[derive(Debug, Clone)]
pub struct Settings {
    pub(super) tested: Binary,
    /// Program of the member at [`FOREIGN`], if it is another one.
    pub(super) other: Option<Binary>,
    pub(super) disk: DiskKind,
    pub(super) proxy: Option<ReverseProxyKind>,
    pub(super) memory_limit_mib: Option<u64>,
    pub(super) has_tls: bool,
    pub(super) has_auth: bool,
    pub(super) has_backup: bool,
    pub(super) is_encrypted: bool,
    pub(super) rejoins: bool,
    pub(super) has_replica: bool,
    pub(super) has_shadow: bool,
    pub(super) has_limits: bool,
    follows_initial_cluster: bool,
    scrubs: bool,
    has_priorities: bool,
    audits: bool,
    has_short_log: bool,
}

impl Settings {
    /// Returns settings with each feature on, for a cluster of the server under test.
    #[must_use]
    pub fn everything(programs: &Programs) -> Settings {
        Settings {
            tested: programs.tested.clone(),
            other: None,
            disk: DiskKind::Plain,
            proxy: programs.has_proxies.then_some(ReverseProxyKind::Haproxy),
            memory_limit_mib: Some(128),
            has_tls: true,
            has_auth: true,
            has_backup: true,
            is_encrypted: true,
            rejoins: true,
            has_replica: true,
            has_shadow: true,
            has_limits: true,
            follows_initial_cluster: true,
            scrubs: true,
            has_priorities: true,
            audits: true,
            has_short_log: true,
        }
    }

    /// Draws the settings. A missing program or right turns its setting off. That changes no other setting, but the procedures.
    pub(super) fn draw(programs: &Programs, random: &mut Random) -> Settings {
        use ReverseProxyKind::{Haproxy, Nginx};
        let other = random.pick(&[0, 1, 2, 2, 2, 2, 2, 2]);
        let disk = random.pick(&[
            DiskKind::Plain,
            DiskKind::Plain,
            DiskKind::Small,
            DiskKind::Slow,
        ]);
        let proxy = random.pick(&[None, None, Some(Haproxy), Some(Haproxy), Some(Nginx)]);
        let has_backup = !random.one_in(4);
        let rejoins = !random.one_in(3);
        Settings {
            tested: programs.tested.clone(),
            other: programs.others.get(other).cloned().flatten(),
            disk: disk.missing_requirement().map_or(disk, |_| DiskKind::Plain),
            proxy: proxy.filter(|_| programs.has_proxies),
            memory_limit_mib: random.pick(&[None, Some(128), Some(256)]),
            has_tls: random.one_in(2),
            has_auth: random.one_in(2),
            has_backup,
            is_encrypted: random.one_in(2) && has_backup,
            rejoins,
            has_replica: random.one_in(3),
            follows_initial_cluster: random.one_in(2) && rejoins,
            scrubs: random.one_in(2),
            has_priorities: random.one_in(2),
            audits: random.one_in(2),
            has_short_log: random.one_in(2),
            has_shadow: random.one_in(2),
            // Beside a member that enforces none, `doctor` is never content.
            has_limits: random.one_in(2) && other >= OTHERS.len(),
        }
    }

    /// Returns true if the member at a place always runs the server under test.
    pub(super) fn is_tested(&self, place: Place) -> bool {
        place != FOREIGN || self.other.is_none()
    }

    /// Returns the variables that name the archive in `dir` and its keys.
    pub(super) fn archive_variables(&self, dir: &Path) -> Vec<(&'static str, String)> {
        let url = (
            "ETCD_BACKUP_URL",
            format!("file://{}", dir.join(ARCHIVE).display()),
        );
        let keys = (
            "ETCD_BACKUP_KEY_FILE",
            dir.join(KEY_FILE).display().to_string(),
        );
        let variables = [
            self.has_backup.then_some(url),
            self.is_encrypted.then_some(keys),
        ];
        variables.into_iter().flatten().collect()
    }

    /// Returns the arguments of a member. `dir` is the directory of the run.
    pub(super) fn args(&self, place: Place, is_replica: bool, dir: &Path) -> Vec<String> {
        let priority = format!("ETCD_LEADER_PRIORITY={place}");
        let limit = format!(
            "ETCD_MEMORY_LIMIT={}MiB",
            self.memory_limit_mib.unwrap_or(0)
        );
        let rules = format!("ETCD_LIMITS_FILE={}", dir.join(LIMITS_FILE).display());
        let follows = self.follows_initial_cluster && !is_replica;
        let chosen = [
            (true, "--heartbeat-interval=60 --election-timeout=600"),
            (true, "--bcrypt-cost=4 --max-learners=3"),
            (
                self.has_short_log,
                "--snapshot-count=300 --snapshot-catchup-entries=200",
            ),
            (self.rejoins, "ETCD_REJOIN=true ETCD_REJOIN_INTERVAL=none"),
            (follows, "ETCD_FOLLOW_INITIAL_CLUSTER=true"),
            (is_replica, "ETCD_READ_REPLICA=true"),
            (self.scrubs, "ETCD_SCRUB_INTERVAL=4s"),
            (self.audits, "ETCD_AUDIT_LOG=audit.log"),
            (self.has_priorities, &priority),
            (self.has_limits, &rules),
            (self.has_limits, "ETCD_QUOTA_GUARD=enforce"),
            (self.memory_limit_mib.is_some(), &limit),
            (self.has_backup, "ETCD_BACKUP_INTERVAL=500ms"),
        ];
        let chosen = chosen.into_iter().filter(|(is_on, _)| *is_on);
        let mut args =
            Vec::from_iter(chosen.flat_map(|(_, args)| args.split(' ').map(str::to_owned)));
        // The checks of the archive demand more than the last release has promised.
        if self.is_tested(place) {
            let variables = self.archive_variables(dir).into_iter();
            args.extend(variables.map(|(name, value)| format!("{name}={value}")));
        }
        args
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let switches = [
            (self.has_tls, "TLS"),
            (self.has_auth, "authentication"),
            (self.has_backup, "backup"),
            (self.is_encrypted, "encryption"),
            (self.rejoins, "rejoin"),
            (self.follows_initial_cluster, "follow"),
            (self.has_replica, "replica"),
            (self.has_shadow, "shadow"),
            (self.has_limits, "limits"),
            (self.scrubs, "scrub"),
            (self.has_priorities, "priorities"),
            (self.audits, "audit"),
            (self.has_short_log, "short log"),
        ];
        let switches = switches.into_iter().filter(|(is_on, _)| *is_on);
        let mut words = Vec::from_iter(switches.map(|(_, name)| name.to_owned()));
        words.push(format!("{:?} disks", self.disk));
        words.extend(self.memory_limit_mib.map(|mib| format!("{mib} MiB")));
        words.extend(self.proxy.map(|kind| format!("{kind:?}")));
        words.extend(
            self.other
                .iter()
                .map(|other| other.path().display().to_string()),
        );
        f.write_str(&words.join(", "))
    }
}
