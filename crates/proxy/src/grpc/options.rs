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
    ("listen-addr", "127.0.0.1:23790", "Address to listen on for clients."),
    ("metrics-addr", "", "Additional URL to listen on for metrics and health checks."),
    ("endpoints", "127.0.0.1:2379", "Comma-separated client URLs of the members."),
    ("endpoints-auto-sync-interval", "0s", "Interval between endpoint updates from the member list (0: disabled)."),
    ("discovery-srv", "", "DNS domain whose SRV records list the endpoints."),
    ("discovery-srv-name", "", "Suffix of the SRV service name."),
    ("insecure-discovery", "false", "Accept SRV records for endpoints without TLS."),
    ("dial-keepalive-time", "0s", "Keepalive interval for connections to members (0: disabled)."),
    ("dial-keepalive-timeout", "20s", "Keepalive timeout for connections to members."),
    ("permit-without-stream", "false", "Send keepalive pings to members even without active requests."),
    ("advertise-client-url", "127.0.0.1:23790", "Address to advertise in the member list. If empty, the cluster's member list is returned."),
    ("resolver-prefix", "", "Key prefix under which proxies register, to appear in each other's member list."),
    ("resolver-ttl", "0", "TTL of the proxy's registration, in seconds."),
    ("namespace", "", "Prefix to add to all keys."),
    ("enable-pprof", "false", "Serve profiles under /debug/pprof/."),
    ("data-dir", "default.proxy", "Directory for the --auto-tls certificate."),
    ("max-send-bytes", "1572864", "Maximum size of a request to a member, in bytes."),
    ("max-recv-bytes", "2147483647", "Maximum size of a response from a member, in bytes."),
    ("max-concurrent-streams", "4294967295", "Maximum number of concurrent streams per client connection."),
    ("grpc-keepalive-min-time", "5s", "Minimum interval between client pings."),
    ("grpc-keepalive-interval", "2h", "Keepalive interval for client connections (0: disabled)."),
    ("grpc-keepalive-timeout", "20s", "Keepalive timeout for client connections."),
    ("cert", "", "Path to the client certificate for connecting to members. It must have no common name."),
    ("key", "", "Path to the private key for --cert."),
    ("cacert", "", "Path to the CA bundle for verifying members."),
    ("insecure-skip-tls-verify", "false", "Skip verification of member certificates. For testing only."),
    ("cert-file", "", "Path to the TLS server certificate for client connections."),
    ("key-file", "", "Path to the private key for --cert-file."),
    ("trusted-ca-file", "", "Path to the CA bundle for verifying client certificates."),
    ("client-crl-file", "", "Path to the certificate revocation list (CRL) for clients."),
    ("auto-tls", "false", "Generate a self-signed certificate for client connections."),
    ("self-signed-cert-validity", "1", "Validity period of the --auto-tls certificate, in years."),
    ("listen-cipher-suites", "", "Comma-separated list of TLS 1.2 cipher suites allowed for clients."),
    ("tls-min-version", "TLS1.2", "Minimum TLS version for clients: TLS1.2 or TLS1.3."),
    ("tls-max-version", "", "Maximum TLS version for clients: TLS1.2 or TLS1.3."),
    ("experimental-serializable-ordering", "false", "Make all reads linearizable, so that a read never returns an older revision."),
    ("experimental-leasing-prefix", "", "Key prefix used by leasing clients. Their cached keys are invalidated before each write."),
    ("experimental-enable-grpc-logging", "false", "Log the method, result and duration of each request."),
    ("debug", "false", "Enable debug logging."),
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
