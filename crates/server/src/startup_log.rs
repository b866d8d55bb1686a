//! Log lines about the listeners and the stop, in the words of etcd's log, because tools search for them.
//!
//! Source: etcd v3.7.1 server/embed/etcd.go.
use std::io;

use quorate_config::url_texts;

use crate::config::Config;
use crate::log::{Level, Logger, Record};

/// Logs the addresses that the member will listen on.
pub(crate) fn log_listeners(config: &Config, logger: &Logger) {
    logger.write(
        &Record::new(Level::Info, "configuring peer listeners")
            .list("listen-peer-urls", url_texts(&config.listen_peer_urls)),
    );
    logger.write(
        &Record::new(Level::Info, "configuring client listeners")
            .list("listen-client-urls", url_texts(&config.listen_client_urls)),
    );
}

/// Logs that the member stops, or has stopped.
pub(crate) fn log_closing(config: &Config, logger: &Logger, message: &'static str) {
    logger.write(
        &Record::new(Level::Info, message)
            .text("name", config.name.as_str())
            .text("data-dir", config.data_dir.to_string_lossy())
            .list(
                "advertise-peer-urls",
                url_texts(&config.initial_advertise_peer_urls),
            )
            .list(
                "advertise-client-urls",
                url_texts(&config.advertise_client_urls),
            ),
    );
}

/// Returns the error for an address that cannot be bound, in Go's words. Explains a missing permission.
pub(crate) fn listen_error(network: &str, address: &str, error: &io::Error) -> String {
    let text = error.to_string();
    let why = text.split(" (os error").next().unwrap_or(&text);
    let mut text = format!("listen {network} {address}: bind: {}", why.to_lowercase());
    if network == "tcp" && error.kind() == io::ErrorKind::PermissionDenied {
        text += ": privileged ports need root or the capability CAP_NET_BIND_SERVICE";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_in_use_is_reported_as_in_etcd() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let error = std::net::TcpListener::bind(address).unwrap_err();
        assert_eq!(
            listen_error("tcp", &address.to_string(), &error),
            format!("listen tcp {address}: bind: address already in use")
        );
        let refused = listen_error("tcp", "h:80", &io::ErrorKind::PermissionDenied.into());
        assert!(refused.starts_with("listen tcp h:80: bind: permission denied: privileged ports"));
    }
}
