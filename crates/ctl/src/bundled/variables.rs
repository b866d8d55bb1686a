//! The variables of Bitnami's image, and the settings of the server that they mean.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_client::{Security, Settings};

use crate::failure::{Failure, Outcome};

const DATA_DIR: &str = "/bitnami/etcd/data";
const CONFIG_FILES: [&str; 2] = [
    "/opt/bitnami/etcd/conf/etcd.yaml",
    "/opt/bitnami/etcd/conf/etcd.conf.yml",
];
pub(super) const PASSWORD: &str = "ETCD_ROOT_PASSWORD";
pub(super) const STATE: &str = "ETCD_INITIAL_CLUSTER_STATE";
const ALLOW_OPEN: &str = "ALLOW_NONE_AUTHENTICATION";

const DEFAULTS: [(&str, &str); 5] = [
    ("ETCD_DATA_DIR", DATA_DIR),
    ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"),
    ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2379"),
    ("ETCD_REJOIN", "true"),
    ("ETCD_FOLLOW_INITIAL_CLUSTER", "true"),
];

/// Variables that only the image reads, without their prefix `ETCD_`.
const OF_IMAGE: &str = "CLUSTER_DOMAIN DISASTER_RECOVERY INIT_SNAPSHOT_FILENAME INIT_SNAPSHOTS_DIR ON_K8S SNAPSHOT_HISTORY_LIMIT \
    SNAPSHOTS_DIR START_FROM_SNAPSHOT";
/// Variables of the server whose value can also be in a file, which the variable with the suffix `_FILE` names.
const OF_SERVER: &str = "ADVERTISE_CLIENT_URLS AUTO_TLS CERT_FILE CLIENT_CERT_AUTH INITIAL_ADVERTISE_PEER_URLS INITIAL_CLUSTER \
    INITIAL_CLUSTER_STATE INITIAL_CLUSTER_TOKEN KEY_FILE LISTEN_CLIENT_URLS LISTEN_PEER_URLS LOG_LEVEL NAME PEER_AUTO_TLS \
    ROOT_PASSWORD TRUSTED_CA_FILE";

/// Variables that are not empty, with the contents of their files.
#[derive(Debug)]
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Reads the environment of this process. Fails if an `ETCD_` variable is not UTF-8.
    pub(super) fn of_process() -> Outcome<Self> {
        let mut all = Vec::new();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            match value.into_string() {
                Ok(value) => all.push((name, value)),
                // It may be the password, so it is neither skipped nor printed.
                Err(_) if name.starts_with("ETCD_") => {
                    return Err(Failure::error(format!("{name} is not valid UTF-8")));
                }
                Err(_) => {}
            }
        }
        Self::new(all.into_iter())
    }

    /// Drops the empty variables, and replaces each supported `NAME_FILE` by `NAME` with the contents of that file.
    fn new(all: impl Iterator<Item = (String, String)>) -> Outcome<Self> {
        let mut all = BTreeMap::from_iter(all.filter(|(_, value)| !value.is_empty()));
        for name in names(OF_IMAGE)
            .chain(names(OF_SERVER))
            .chain([ALLOW_OPEN.to_owned()])
        {
            if let Some(path) = all.remove(&format!("{name}_FILE")) {
                let text = fs::read_to_string(&path)
                    .map_err(|error| Failure::error(format!("{name}_FILE {path}: {error}")))?;
                // Only line feeds are trimmed, as in a shell. A carriage return is part of the cluster's existing password.
                all.insert(name, text.trim_end_matches('\n').to_owned());
            }
        }
        all.retain(|_, value| !value.is_empty());
        Ok(Self(all))
    }

    /// Returns the value of a variable, or else its default.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let default = DEFAULTS.iter().find(|(variable, _)| *variable == name);
        self.0
            .get(name)
            .map(String::as_str)
            .or(default.map(|(_, value)| *value))
    }

    pub(super) fn is_yes(&self, name: &str) -> bool {
        let value = self.get(name).unwrap_or_default().to_lowercase();
        matches!(&value[..], "1" | "yes" | "true")
    }

    /// Returns the name and the URL of each initial member. An entry that is only a host gets this member's scheme and port.
    pub(super) fn initial_cluster(&self) -> Vec<(&str, String)> {
        let own_peer_urls = self
            .get("ETCD_INITIAL_ADVERTISE_PEER_URLS")
            .unwrap_or("http://:2380");
        let list = self.get("ETCD_INITIAL_CLUSTER").unwrap_or_default();
        let entries = list
            .split([',', ';', ' '])
            .filter(|entry| !entry.is_empty());
        Vec::from_iter(entries.map(|entry| match entry.split_once('=') {
            Some((name, url)) => (name, url.to_owned()),
            None => (entry, with_host(own_peer_urls, entry)),
        }))
    }

    /// Returns client settings with the member's certificate. Servers are verified only if `verifies` and a CA file is set.
    pub(super) fn client(&self, verifies: bool) -> Outcome<Settings> {
        let mut settings = Settings::default();
        let mut security = Security::default();
        let path = |name| self.get(name).map(PathBuf::from);
        security.cert = path("ETCD_CERT_FILE");
        security.key = path("ETCD_KEY_FILE");
        security.cacert = path("ETCD_TRUSTED_CA_FILE").filter(|_| verifies);
        security.insecure_skip_tls_verify = security.cacert.is_none();
        settings.tls = security
            .load()
            .map_err(|error| Failure::error(error.to_string()))?;
        Ok(settings)
    }

    /// Returns the environment for a server that is started with `args`, or the reason why it must not start.
    ///
    /// It is this environment without the variables that only the image reads, and with defaults for the settings that
    /// neither a variable nor a flag gives.
    pub(super) fn for_server(&self, args: &[Vec<u8>]) -> Result<BTreeMap<String, String>, String> {
        self.check(has_flag(args, "ETCD_CONFIG_FILE"))?;
        let mut environment = self.0.clone();
        for name in names(OF_IMAGE) {
            environment.remove(&name);
        }
        let mut set_default = |name: &str, value: &str| {
            if !has_flag(args, name) {
                environment
                    .entry(name.to_owned())
                    .or_insert_with(|| value.to_owned());
            }
        };
        for (name, value) in DEFAULTS {
            set_default(name, value);
        }
        if !self.is_yes(ALLOW_OPEN) {
            set_default("ETCD_REQUIRE_AUTH", "true");
        }
        // The guard keeps empty members from bootstrapping a new cluster while the archive has data. It requires
        // `--rejoin`.
        if self.get("ETCD_BACKUP_URL").is_some() && self.is_yes("ETCD_REJOIN") {
            set_default("ETCD_BACKUP_GUARD", "true");
        }
        // The image also accepts bare hosts and other separators, but the server needs `NAME=URL,...`.
        if let Some(list) = environment.get_mut("ETCD_INITIAL_CLUSTER") {
            let members = self.initial_cluster().into_iter();
            *list = Vec::from_iter(members.map(|(name, url)| format!("{name}={url}"))).join(",");
        }
        // A restore bootstraps a new cluster, but the charts set the state to `existing` in every upgrade. Removing the
        // state is safe, because members with `--rejoin` bootstrap a cluster only if all of them are empty.
        if self.get("ETCD_INITIAL_SNAPSHOT").is_some() || self.is_yes("ETCD_BACKUP_RESTORE") {
            environment.remove(STATE);
        }
        // Some releases of Bitnami's image ignore this variable, so the data may be in the default directory.
        let has_data = |dir: &str| Path::new(dir).join("member").exists();
        if let Some(dir) = environment.get_mut("ETCD_DATA_DIR")
            && !has_data(dir)
            && has_data(DATA_DIR)
        {
            DATA_DIR.clone_into(dir);
        }
        Ok(environment)
    }

    /// Fails if the server would run without a root password by accident, or if an unsupported feature is configured.
    /// `has_config_flag` is true if the server's arguments include `--config-file`.
    fn check(&self, has_config_flag: bool) -> Result<(), String> {
        if self.get(PASSWORD).is_none() && !self.is_yes(ALLOW_OPEN) {
            return Err(format!(
                "set {PASSWORD}, or {ALLOW_OPEN}=yes to give every client full access"
            ));
        }
        for (name, remedy) in [
            (
                "ETCD_DISASTER_RECOVERY",
                "set ETCD_BACKUP_URL for the continuous backup",
            ),
            (
                "ETCD_START_FROM_SNAPSHOT",
                "set ETCD_INITIAL_SNAPSHOT to the file, or ETCD_BACKUP_RESTORE for the continuous backup",
            ),
        ] {
            if self.is_yes(name) {
                return Err(format!(
                    "{name} is not supported, and no file was changed; disable it and {remedy}"
                ));
            }
        }
        let is_config = |name: &String| name.starts_with("ETCD_CFG_") || name == "ETCD_CONFIG_FILE";
        let has_file = CONFIG_FILES.iter().any(|path| Path::new(path).exists());
        if has_config_flag || has_file || self.0.keys().any(is_config) {
            let text = "a configuration file and ETCD_CFG_* are not supported, because the member would ignore the root password. No file was changed; pass each setting as an ETCD_* variable";
            return Err(text.to_owned());
        }
        Ok(())
    }
}

/// Returns true if `args` contain the server flag that corresponds to an `ETCD_` variable.
fn has_flag(args: &[Vec<u8>], variable: &str) -> bool {
    let flag = variable["ETCD_".len()..].to_lowercase().replace('_', "-");
    args.iter().any(|arg| {
        let arg = String::from_utf8_lossy(arg);
        let name = arg.trim_start_matches('-').split('=').next();
        arg.starts_with('-') && name == Some(&flag)
    })
}

fn names(list: &str) -> impl Iterator<Item = String> {
    list.split_whitespace().map(|name| format!("ETCD_{name}"))
}

pub(super) struct UrlParts<'a> {
    pub(super) scheme: &'a str,
    pub(super) host: &'a str,
    port: &'a str,
}

/// Splits the first of some comma-separated URLs into its parts.
pub(super) fn url_parts(urls: &str) -> UrlParts<'_> {
    let url = urls.split(',').next().unwrap_or(urls).trim_end_matches('/');
    let (scheme, address) = url.split_once("://").unwrap_or(("http", url));
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    UrlParts { scheme, host, port }
}

/// Returns the first of some URLs with another host.
pub(super) fn with_host(urls: &str, host: &str) -> String {
    let UrlParts { scheme, port, .. } = url_parts(urls);
    format!("{scheme}://{host}:{port}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(variables: &str, args: &[&str]) -> Result<BTreeMap<String, String>, String> {
        let pairs = variables
            .split_whitespace()
            .filter_map(|pair| pair.split_once('='));
        let variables = Variables::new(pairs.map(|(name, value)| (name.into(), value.into())));
        let args = Vec::from_iter(args.iter().map(|arg| arg.as_bytes().to_vec()));
        variables
            .map_err(|failure| failure.message.unwrap())?
            .for_server(&args)
    }

    #[test]
    fn server_starts_open_only_if_it_is_told_to() {
        for variables in [
            "",
            "ETCD_ROOT_PASSWORD=",
            "ALLOW_NONE_AUTHENTICATION=no",
            "ETCD_ROOT_PASSWORD_FILE=/dev/null",
        ] {
            assert!(
                server(variables, &[]).unwrap_err().contains(ALLOW_OPEN),
                "{variables}"
            );
        }
        let unreadable = server(
            "ALLOW_NONE_AUTHENTICATION=yes ETCD_ROOT_PASSWORD_FILE=/missing",
            &[],
        );
        assert!(unreadable.unwrap_err().contains("/missing"));
        assert_eq!(
            server("ETCD_ROOT_PASSWORD=p", &[]).unwrap()["ETCD_REQUIRE_AUTH"],
            "true"
        );
        assert!(
            !server("ALLOW_NONE_AUTHENTICATION=YES", &[])
                .unwrap()
                .contains_key("ETCD_REQUIRE_AUTH")
        );
    }

    #[test]
    fn settings_that_would_be_ignored_are_refused() {
        for (variable, arg) in [
            ("ETCD_DISASTER_RECOVERY=yes", "--name=a"),
            ("ETCD_START_FROM_SNAPSHOT=true", "--name=a"),
            ("ETCD_CFG_NAME=a", "--name=a"),
            ("ETCD_CONFIG_FILE=a", "--name=a"),
            ("", "-config-file=a"),
        ] {
            let refused = server(&format!("ETCD_ROOT_PASSWORD=p {variable}"), &[arg]);
            assert!(
                refused.unwrap_err().contains("not supported"),
                "{variable} {arg}"
            );
        }
    }

    #[test]
    fn restore_founds_a_cluster_also_after_an_upgrade() {
        let upgraded = format!("ETCD_ROOT_PASSWORD=p {STATE}=existing");
        assert_eq!(server(&upgraded, &[]).unwrap()[STATE], "existing");
        for restore in ["ETCD_INITIAL_SNAPSHOT=f", "ETCD_BACKUP_RESTORE=true"] {
            let all = server(&format!("{upgraded} {restore}"), &[]).unwrap();
            assert!(!all.contains_key(STATE));
        }
    }

    #[test]
    fn empty_members_wait_near_their_archive() {
        let all = server("ETCD_ROOT_PASSWORD=p ETCD_BACKUP_URL=s3://a/b", &[]).unwrap();
        assert_eq!(all["ETCD_BACKUP_GUARD"], "true");
    }

    #[test]
    fn defaults_give_way_to_variables_files_and_flags() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "secret\n").unwrap();
        let variables = format!(
            "ETCD_ROOT_PASSWORD_FILE={} ETCD_REJOIN=false ETCD_ON_K8S=yes ETCD_INITIAL_CLUSTER=a;b \
             ETCD_INITIAL_ADVERTISE_PEER_URLS=https://a:7001",
            file.path().display()
        );
        let all = server(&variables, &["--listen-client-urls", "http://a:1"]).unwrap();
        assert_eq!(
            [&all[PASSWORD], &all["ETCD_REJOIN"], &all["ETCD_DATA_DIR"]],
            ["secret", "false", DATA_DIR]
        );
        assert_eq!(
            all["ETCD_INITIAL_CLUSTER"],
            "a=https://a:7001,b=https://b:7001"
        );
        for name in [
            "ETCD_ROOT_PASSWORD_FILE",
            "ETCD_ON_K8S",
            "ETCD_LISTEN_CLIENT_URLS",
        ] {
            assert!(!all.contains_key(name), "{name}");
        }
    }
}
