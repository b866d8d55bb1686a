//! Flags of the gRPC proxy.
//!
//! Source: etcd v3.7.1 server/etcdmain/grpc_proxy.go `newGRPCProxyStartCommand`, `checkArgs`.
use std::path::PathBuf;
use std::time::Duration;

use quorate_client::{Security, Settings};
use quorate_tls::{TlsOptions, TlsVersion};

use crate::flags::{Flag, Flags};
use crate::srv::EndpointOptions;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    ("listen-addr", "127.0.0.1:23790", "Address on which clients connect."),
    ("metrics-addr", "", "URL of a further listener, for metrics and health only."),
    ("endpoints", "127.0.0.1:2379", "Comma-separated client URLs of the members."),
    ("endpoints-auto-sync-interval", "0s", "Interval at which the member list replaces the endpoints; 0 for never."),
    ("discovery-srv", "", "Domain whose SRV records name the endpoints."),
    ("discovery-srv-name", "", "Suffix of the service name of the SRV records."),
    ("insecure-discovery", "false", "Accept SRV records of endpoints without TLS."),
    ("dial-keepalive-time", "0s", "Interval of pings to a silent member; 0 for none."),
    ("dial-keepalive-timeout", "20s", "Time in which a member must answer a ping."),
    ("permit-without-stream", "false", "Ping a member also while no call is open."),
    ("advertise-client-url", "127.0.0.1:23790", "Address of this proxy in the member list; empty for the list of the cluster."),
    ("resolver-prefix", "", "Key prefix under which proxies register, to appear in each other's member list."),
    ("resolver-ttl", "0", "Seconds for which the registration outlives the proxy."),
    ("namespace", "", "Prefix that is added to all keys."),
    ("enable-pprof", "false", "Serve profiles under /debug/pprof/."),
    ("data-dir", "default.proxy", "Directory for the certificate of --auto-tls."),
    ("max-send-bytes", "1572864", "Largest request that is sent to a member."),
    ("max-recv-bytes", "2147483647", "Largest response that is accepted from a member."),
    ("max-concurrent-streams", "4294967295", "Largest number of open calls on one connection of a client."),
    ("grpc-keepalive-min-time", "5s", "Shortest allowed interval between two pings of a client."),
    ("grpc-keepalive-interval", "2h", "Interval of pings to a silent client; 0 for none."),
    ("grpc-keepalive-timeout", "20s", "Time in which a client must answer a ping."),
    ("cert", "", "Certificate that is shown to members. It must have no common name."),
    ("key", "", "Private key of --cert."),
    ("cacert", "", "Authorities that must have issued the certificates of members."),
    ("insecure-skip-tls-verify", "false", "Accept any certificate of a member. For tests only."),
    ("cert-file", "", "Certificate that is shown to clients."),
    ("key-file", "", "Private key of --cert-file."),
    ("trusted-ca-file", "", "Authorities that must have issued the certificates of clients."),
    ("client-crl-file", "", "List of revoked certificates of clients."),
    ("auto-tls", "false", "Show clients a self-signed certificate."),
    ("self-signed-cert-validity", "1", "Validity of the certificate of --auto-tls, in years."),
    ("listen-cipher-suites", "", "Comma-separated cipher suites of TLS 1.2 for clients."),
    ("tls-min-version", "TLS1.2", "Oldest version of TLS for clients: TLS1.2 or TLS1.3."),
    ("tls-max-version", "", "Newest version of TLS for clients: TLS1.2 or TLS1.3."),
    ("experimental-serializable-ordering", "false", "Never let a read return an older revision: make all reads linearizable."),
    ("experimental-leasing-prefix", "", "Key prefix of leasing clients. A write first makes them drop its keys from their caches."),
    ("experimental-enable-grpc-logging", "false", "Log method, result and duration of each call."),
    ("debug", "false", "Log at the level debug."),
];

/// Time limit for the socket of a member, and again for its first frame.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest number of bytes that a member sends on one call before the proxy has passed them on.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

#[derive(Debug)]
pub(crate) struct Options {
    pub(super) listen_address: String,
    pub(super) metrics_url: Option<String>,
    pub(super) server: quorate_frontend::Options,
    pub(super) server_tls: TlsOptions,
    /// Directory and validity in years of a self-signed certificate.
    pub(super) self_signed: Option<(PathBuf, u64)>,
    pub(super) endpoints: EndpointOptions,
    pub(super) auto_sync_interval: Duration,
    /// Settings for the connections to members. The start adds endpoints and certificates.
    pub(super) client: Settings,
    pub(super) security: Security,
    pub(super) advertised_url: Option<String>,
    /// Key prefix and TTL in seconds of the registration.
    pub(super) resolver: Option<(String, i64)>,
    pub(super) namespace: Option<String>,
    pub(super) leasing_prefix: Option<String>,
    pub(super) has_profiles: bool,
    pub(super) orders_reads: bool,
    pub(super) logs_calls: bool,
    pub(crate) is_debug: bool,
}

impl Options {
    pub(crate) fn new(flags: &Flags) -> Result<Self, String> {
        let client = client_settings(flags)?;
        let mut security = Security::default();
        security.cert = flags.path("cert");
        security.key = flags.path("key");
        security.cacert = flags.path("cacert");
        security.insecure_skip_tls_verify = flags.switch("insecure-skip-tls-verify")?;
        let fixtures = PathBuf::from(flags.text("data-dir")).join("fixtures/proxy");
        let years = flags.number("self-signed-cert-validity")?;
        Ok(Self {
            listen_address: flags.text("listen-addr").to_owned(),
            metrics_url: flags.optional("metrics-addr"),
            server: server_options(flags, client.max_request_bytes)?,
            server_tls: server_tls(flags)?,
            self_signed: flags.switch("auto-tls")?.then_some((fixtures, years)),
            endpoints: EndpointOptions::new(flags)?,
            auto_sync_interval: flags.duration("endpoints-auto-sync-interval")?,
            client,
            security,
            advertised_url: flags.optional("advertise-client-url"),
            resolver: resolver(flags)?,
            namespace: flags.optional("namespace"),
            leasing_prefix: flags.optional("experimental-leasing-prefix"),
            has_profiles: flags.switch("enable-pprof")?,
            orders_reads: flags.switch("experimental-serializable-ordering")?,
            logs_calls: flags.switch("experimental-enable-grpc-logging")?,
            is_debug: flags.switch("debug")?,
        })
    }
}

/// Returns the settings for the proxy's connections to members, still without endpoints and certificates.
fn client_settings(flags: &Flags) -> Result<Settings, String> {
    let mut settings = Settings::default();
    settings.dial_timeout = DIAL_TIMEOUT;
    settings.stream_window_bytes = Some(STREAM_WINDOW_BYTES);
    settings.keepalive_time = flags.duration("dial-keepalive-time")?;
    settings.keepalive_timeout = flags.duration("dial-keepalive-timeout")?;
    settings.pings_while_idle = flags.switch("permit-without-stream")?;
    for (name, limit) in [
        ("max-send-bytes", &mut settings.max_request_bytes),
        ("max-recv-bytes", &mut settings.max_response_bytes),
    ] {
        if let Ok(bytes @ 1..) = usize::try_from(flags.number::<i64>(name)?) {
            *limit = bytes;
        }
    }
    Ok(settings)
}

fn server_options(
    flags: &Flags,
    max_request_bytes: usize,
) -> Result<quorate_frontend::Options, String> {
    let mut options = quorate_frontend::Options {
        max_request_bytes,
        ..Default::default()
    };
    let millis = |name| {
        flags
            .duration(name)
            .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    };
    options.keepalive_min_ms = millis("grpc-keepalive-min-time")?;
    options.keepalive_interval_ms = millis("grpc-keepalive-interval")?;
    if let timeout @ 1.. = millis("grpc-keepalive-timeout")? {
        options.keepalive_timeout_ms = timeout;
    }
    if let streams @ 1.. = flags.number::<u32>("max-concurrent-streams")? {
        options.max_concurrent_streams = streams;
    }
    Ok(options)
}

/// Returns the TLS options of the proxy's listeners. Fails if the versions are invalid or conflict with each other or
/// with the cipher suites.
fn server_tls(flags: &Flags) -> Result<TlsOptions, String> {
    let version = |name| {
        TlsVersion::parse(flags.text(name)).map_err(|error| format!("{name} is invalid: {error}"))
    };
    let mut tls = TlsOptions::default();
    tls.cert_file = flags.path("cert-file");
    tls.key_file = flags.path("key-file");
    tls.trusted_ca_file = flags.path("trusted-ca-file");
    tls.crl_file = flags.path("client-crl-file");
    tls.cipher_suites = flags.list("listen-cipher-suites");
    tls.min_version = version("tls-min-version")?;
    tls.max_version = version("tls-max-version")?;
    match (tls.min_version, tls.max_version) {
        (Some(min), Some(max)) if min > max => Err(format!(
            "min version ({min}) is greater than max version ({max})"
        )),
        (Some(TlsVersion::Tls13), _) if !tls.cipher_suites.is_empty() => {
            Err("cipher suites cannot be configured when only TLS1.3 is enabled".to_owned())
        }
        _ => Ok(tls),
    }
}

/// Returns the key prefix and the TTL in seconds with which the proxy registers itself; `None` if it does not.
fn resolver(flags: &Flags) -> Result<Option<(String, i64)>, String> {
    match (
        flags.optional("resolver-prefix"),
        flags.number::<i64>("resolver-ttl")?,
    ) {
        (None, ..=0) => Ok(None),
        (None, _) => Err("invalid resolver-prefix \"\"".to_owned()),
        (Some(_), ttl @ ..=0) => Err(format!("invalid resolver-ttl {ttl}")),
        _ if flags.text("advertise-client-url").is_empty() => {
            Err("invalid advertise-client-url \"\"".to_owned())
        }
        (Some(prefix), ttl) => Ok(Some((prefix, ttl))),
    }
}
