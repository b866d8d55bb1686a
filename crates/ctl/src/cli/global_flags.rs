//! Flags that every command of a program has.

use std::time::Duration;

use crate::cli::flags::{Flag, Group};

pub(crate) const AUTH_JWT_TOKEN: Flag<String> = Flag::new(
    "auth-jwt-token",
    "JWT for authentication, instead of --user and --password",
);
pub(crate) const CACERT: Flag<String> =
    Flag::new("cacert", "CA bundle for verifying server certificates");
pub(crate) const CERT: Flag<String> = Flag::new("cert", "TLS client certificate file");
pub(crate) const COMMAND_TIMEOUT: Flag<Duration> = Flag::new(
    "command-timeout",
    "timeout for short commands, excluding the dial timeout",
)
.default("5s");
pub(crate) const DEBUG: Flag<bool> =
    Flag::new("debug", "print the effective settings and debug logs");
pub(crate) const DIAL_TIMEOUT: Flag<Duration> =
    Flag::new("dial-timeout", "timeout for connecting").default("2s");
pub(crate) const DISCOVERY_SRV: Flag<String> =
    Flag::new("discovery-srv", "domain to query for endpoint SRV records").short(b'd');
pub(crate) const DISCOVERY_SRV_NAME: Flag<String> = Flag::new(
    "discovery-srv-name",
    "service name suffix for SRV discovery",
);
pub(crate) const ENDPOINTS: Flag<Vec<String>> =
    Flag::new("endpoints", "client URLs to connect to").default("127.0.0.1:2379");
pub(crate) const HEX: Flag<bool> = Flag::new("hex", "print byte strings in hexadecimal");
pub(crate) const INSECURE_DISCOVERY: Flag<bool> = Flag::new(
    "insecure-discovery",
    "accept SRV records for non-TLS endpoints",
)
.default("true");
pub(crate) const INSECURE_SKIP_TLS_VERIFY: Flag<bool> = Flag::new(
    "insecure-skip-tls-verify",
    "skip server certificate verification (for testing only)",
);
pub(crate) const INSECURE_TRANSPORT: Flag<bool> = Flag::new(
    "insecure-transport",
    "connect without TLS unless a URL or flag requires it",
)
.default("true");
pub(crate) const KEEPALIVE_TIME: Flag<Duration> =
    Flag::new("keepalive-time", "interval between keepalive pings").default("2s");
pub(crate) const KEEPALIVE_TIMEOUT: Flag<Duration> =
    Flag::new("keepalive-timeout", "timeout for keepalive pings").default("6s");
pub(crate) const KEY: Flag<String> = Flag::new("key", "TLS client key file");
pub(crate) const MAX_RECV_BYTES: Flag<i64> = Flag::new(
    "max-recv-bytes",
    "maximum response size in bytes (0 for 2147483647)",
);
pub(crate) const MAX_REQUEST_BYTES: Flag<i64> = Flag::new(
    "max-request-bytes",
    "maximum request size in bytes (0 for 2 MiB)",
);
pub(crate) const PASSWORD: Flag<String> =
    Flag::new("password", "password; if set, --user is only the username");
pub(crate) const TIMEOUT: Flag<Duration> = Flag::new(
    "timeout",
    "how long to wait for a database that is in use (0 for no limit)",
)
.default("10s");
pub(crate) const USER: Flag<String> = Flag::new(
    "user",
    "username[:password] for authentication (prompts if the password is omitted)",
);
pub(crate) const WRITE_OUT: Flag<String> = Flag::new(
    "write-out",
    "the output format (fields, json, protobuf, simple, table)",
)
.default("simple")
.short(b'w');

/// The flags of `quoratectl` and `etcdctl`.
pub(crate) const GLOBAL: Group = Group(&[
    &AUTH_JWT_TOKEN,
    &CACERT,
    &CERT,
    &COMMAND_TIMEOUT,
    &DEBUG,
    &DIAL_TIMEOUT,
    &DISCOVERY_SRV,
    &DISCOVERY_SRV_NAME,
    &ENDPOINTS,
    &HEX,
    &INSECURE_DISCOVERY,
    &INSECURE_SKIP_TLS_VERIFY,
    &INSECURE_TRANSPORT,
    &KEEPALIVE_TIME,
    &KEEPALIVE_TIMEOUT,
    &KEY,
    &MAX_RECV_BYTES,
    &MAX_REQUEST_BYTES,
    &PASSWORD,
    &USER,
    &WRITE_OUT,
]);
