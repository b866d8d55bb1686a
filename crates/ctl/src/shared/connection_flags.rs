//! The flags with which a printed command reaches the same cluster.

use quorate_client::Settings;
use quorate_insight::text::quote_word;

use crate::cli::env::variable;
use crate::cli::flags::{Flags, Group};
use crate::cli::global_flags::{
    CACERT, CERT, DISCOVERY_SRV, DISCOVERY_SRV_NAME, ENDPOINTS, INSECURE_DISCOVERY,
    INSECURE_SKIP_TLS_VERIFY, INSECURE_TRANSPORT, KEY, MAX_RECV_BYTES, MAX_REQUEST_BYTES, USER,
};

/// Returns the connection flags that the user gave, for appending to a suggested command. Each has a space before it
/// and is quoted for a shell. Passwords are left out.
pub(crate) fn connection_flags(flags: &Flags, settings: &Settings) -> String {
    let mut words = String::new();
    if flags.is_given(&ENDPOINTS) {
        words += &format!(" --endpoints {}", quote_word(&settings.endpoints.join(",")));
    }
    for (name, value) in flags.given(&Group(&[&DISCOVERY_SRV, &DISCOVERY_SRV_NAME])) {
        words += &format!(" --{name} {}", quote_word(&value));
    }
    words + &flags_for_any_endpoint(flags)
}

/// Works like [`connection_flags`], but omits the flags that choose the endpoints.
pub(crate) fn flags_for_any_endpoint(flags: &Flags) -> String {
    let mut words = String::new();
    let user = flags.get(&USER);
    let values = [
        (&CACERT, flags.get(&CACERT)),
        (&CERT, flags.get(&CERT)),
        (&KEY, flags.get(&KEY)),
        (&USER, user.split(':').next().unwrap_or_default().to_owned()),
    ];
    for (flag, value) in values {
        let name = flag.name();
        // If the user comes from `ETCDCTL_USER`, `--user` is left out: the printed command inherits that variable,
        // which may also contain the password.
        let is_inherited =
            name == USER.name() && std::env::var(variable(name)).is_ok_and(|set| set == user);
        if flags.is_given(flag) && !is_inherited {
            words += &format!(" --{name} {}", quote_word(&value));
        }
    }
    for (name, value) in flags.given(&Group(&[
        &INSECURE_DISCOVERY,
        &INSECURE_SKIP_TLS_VERIFY,
        &INSECURE_TRANSPORT,
    ])) {
        words += &format!(" --{name}={value}");
    }
    for (name, value) in flags.given(&Group(&[&MAX_REQUEST_BYTES, &MAX_RECV_BYTES])) {
        words += &format!(" --{name} {value}");
    }
    words
}
