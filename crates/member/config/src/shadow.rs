//! Options of a shadow. etcd has no such flags.

use std::path::PathBuf;
use std::time::Duration;

use crate::error::Error;
use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;
use crate::member_config::duration;
use crate::platform::Password;
use crate::tls_options::path;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("shadow-of", Kind::Text, "", FlagSupport::Supported,
        "Comma-separated client URLs of a source cluster. Runs this member as a shadow: a read-only copy that follows the source."),
    flag("shadow-cacert", Kind::Text, "", FlagSupport::Supported,
        "Path to the CA bundle for verifying the source cluster (default: the system CAs)."),
    flag("shadow-cert", Kind::Text, "", FlagSupport::Supported,
        "Path to the client certificate for the source cluster."),
    flag("shadow-key", Kind::Text, "", FlagSupport::Supported,
        "Path to the private key for --shadow-cert."),
    flag("shadow-user", Kind::Text, "", FlagSupport::Supported,
        "User with the root role on the source cluster, as NAME or NAME:PASSWORD."),
    flag("shadow-password-file", Kind::Text, "", FlagSupport::Supported,
        "Path to a file containing the password for --shadow-user."),
    flag("shadow-compare-interval", Kind::Period, "24h", FlagSupport::Supported,
        "Interval between hash comparisons with the source cluster ('none': disabled). Each comparison blocks writes on one source member while it reads all data. If the only source endpoint is the leader and has more than 32 MiB in use, it is hashed only for a promotion or if you set this flag explicitly."),
];

/// Flags that would give a shadow other data, members or users than those of its source.
const EXCLUDED: [&str; 12] = [
    "backup-guard",
    "backup-restore",
    "discovery-endpoints",
    "discovery-srv",
    "force-new-cluster",
    "initial-snapshot",
    "join",
    "rejoin",
    "root-password",
    "root-password-file",
    "set-aside",
    "survivor",
];
const SCHEMES: [&str; 5] = ["", "http", "https", "unix", "unixs"];

/// Options of a shadow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShadowOptions {
    /// **Invariant:** not empty, and all have the same scheme.
    pub endpoints: Vec<String>,
    /// Value of `--shadow-cacert`.
    pub cacert: Option<PathBuf>,
    /// Value of `--shadow-cert`.
    pub cert: Option<PathBuf>,
    /// Value of `--shadow-key`.
    pub key: Option<PathBuf>,
    /// Name and password for the source.
    pub user: Option<(String, Password)>,
    /// Time between two comparisons with the source, if there are any.
    pub compare_interval: Option<Duration>,
    /// False if that time is the default.
    pub is_compare_interval_given: bool,
}

impl ShadowOptions {
    /// Reads and checks the flags of a shadow. Returns `None` without `shadow-of`.
    pub(crate) fn from_flags(flags: &FlagSet) -> Result<Option<Self>, Error> {
        if flags.text("shadow-of").is_empty() {
            return Ok(None);
        }
        if let Some(name) = EXCLUDED.into_iter().find(|name| !flags.is_default(name)) {
            return Err(Error::Invalid(format!(
                "--{name} cannot be used with --shadow-of; after a promotion, remove --shadow-of"
            )));
        }
        let user = user(flags)?;
        Ok(Some(Self {
            endpoints: endpoints(flags.text("shadow-of"))
                .map_err(|why| Error::Invalid(format!("--shadow-of {why}")))?,
            cacert: path(flags, "shadow-cacert"),
            cert: path(flags, "shadow-cert"),
            key: path(flags, "shadow-key"),
            user,
            is_compare_interval_given: flags.is_given("shadow-compare-interval"),
            compare_interval: Some(duration(flags, "shadow-compare-interval"))
                .filter(|time| !time.is_zero()),
        }))
    }
}

/// Returns the name and the password of the user on the source cluster, or `None` if neither is set. Fails unless the
/// password comes from exactly one place: the password file, or `--shadow-user NAME:PASSWORD`.
fn user(flags: &FlagSet) -> Result<Option<(String, Password)>, Error> {
    let user = flags.text("shadow-user");
    if let Some(file) = path(flags, "shadow-password-file") {
        if !user.is_empty() && !user.contains(':') {
            return Ok(Some((user.to_owned(), Password::File(file))));
        }
    } else if user.is_empty() {
        return Ok(None);
    } else if let Some((name, password)) = user.split_once(':')
        && !name.is_empty()
        && !password.is_empty()
    {
        return Ok(Some((name.to_owned(), Password::Text(password.to_owned()))));
    }
    let text = "set --shadow-user NAME with --shadow-password-file, or --shadow-user NAME:PASSWORD";
    Err(Error::Invalid(text.to_owned()))
}

/// Splits a list of endpoints, which has the forms that etcdctl takes. All must have the same scheme.
fn endpoints(text: &str) -> Result<Vec<String>, &'static str> {
    const NO_CLIENT_URLS: &str = "must list client URLs, such as https://10.0.0.1:2379";
    if text.contains('@') {
        return Err("must not contain a password; use --shadow-user");
    }
    let urls: Vec<String> = text
        .split(',')
        .map(|url| url.trim().trim_end_matches('/'))
        .filter(|url| !url.is_empty())
        .map(str::to_owned)
        .collect();
    let mut schemes = urls
        .iter()
        .map(|url| url.split_once("://").map_or("", |(scheme, _)| scheme));
    let first_scheme = schemes.next().ok_or(NO_CLIENT_URLS)?;
    if schemes.any(|scheme| scheme != first_scheme) {
        return Err("contains URLs with different schemes");
    }
    if !SCHEMES.contains(&first_scheme) {
        return Err(NO_CLIENT_URLS);
    }
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Loaded, load};

    fn options(args: &str) -> Option<ShadowOptions> {
        match load(
            ["quorate"]
                .into_iter()
                .chain(args.split(' '))
                .map(Into::into),
            [],
        ) {
            Loaded::Start { config, .. } => config.shadow.clone(),
            _ => None,
        }
    }

    #[test]
    fn endpoints_are_read_as_people_type_them() {
        let read = endpoints(" https://a:2379/, https://b:2379,").unwrap();
        assert_eq!(read, ["https://a:2379", "https://b:2379"]);
        assert_eq!(endpoints("a:2379").unwrap(), ["a:2379"]);
        for wrong in [
            ",",
            "etcd://a:1",
            "https://a:1,http://b:1",
            "http://root:secret@a:1",
        ] {
            assert!(endpoints(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn user_needs_one_password_and_other_sources_of_data_are_refused() {
        let user = options("--shadow-of=a:1 --shadow-user=root:x:y")
            .unwrap()
            .user;
        assert_eq!(
            user,
            Some(("root".to_owned(), Password::Text("x:y".to_owned())))
        );
        assert!(options("--shadow-of=a:1 --shadow-user=root --shadow-password-file=f").is_some());
        for wrong in [
            "--shadow-user=root",
            "--shadow-password-file=f",
            "--shadow-user=root:x --shadow-password-file=f",
            "--rejoin",
            "--force-new-cluster",
            "--root-password=x",
        ] {
            assert_eq!(
                options(&format!("--shadow-of=a:1 {wrong}")),
                None,
                "{wrong}"
            );
        }
    }
}
