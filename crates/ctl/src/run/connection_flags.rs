//! The flags with which a printed command reaches the same cluster.

use quorate_client::Settings;
use quorate_go_std::pflag::Flags;
use quorate_insight::text::quote_word;

use crate::cli::env::variable;

/// Returns the connection flags that the user gave, for appending to a suggested command. Each has a space before it
/// and is quoted for a shell. Passwords are left out.
pub(super) fn connection_flags(flags: &Flags, settings: &Settings) -> String {
    let mut words = String::new();
    let values = [
        ("endpoints", settings.endpoints.join(",")),
        ("discovery-srv", flags.string("discovery-srv")),
        ("discovery-srv-name", flags.string("discovery-srv-name")),
    ];
    for (name, value) in values {
        if flags.is_given(name) {
            words += &format!(" --{name} {}", quote_word(&value));
        }
    }
    words + &flags_for_any_endpoint(flags)
}

/// Works like [`connection_flags`], but omits the flags that choose the endpoints.
pub(super) fn flags_for_any_endpoint(flags: &Flags) -> String {
    let mut words = String::new();
    let user = flags.string("user");
    let values = [
        ("cacert", flags.string("cacert")),
        ("cert", flags.string("cert")),
        ("key", flags.string("key")),
        (
            "user",
            user.split(':').next().unwrap_or_default().to_owned(),
        ),
    ];
    for (name, value) in values {
        // If the user comes from `ETCDCTL_USER`, `--user` is left out: the printed command inherits that variable,
        // which may also contain the password.
        let is_inherited =
            name == "user" && std::env::var(variable(name)).is_ok_and(|set| set == user);
        if flags.is_given(name) && !is_inherited {
            words += &format!(" --{name} {}", quote_word(&value));
        }
    }
    for name in [
        "insecure-discovery",
        "insecure-skip-tls-verify",
        "insecure-transport",
    ] {
        if flags.is_given(name) {
            words += &format!(" --{name}={}", flags.bool(name));
        }
    }
    for name in ["max-request-bytes", "max-recv-bytes"] {
        if flags.is_given(name) {
            words += &format!(" --{name} {}", flags.int(name));
        }
    }
    words
}
