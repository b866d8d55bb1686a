//! Flags of the gRPC proxy.
//!
//! Source: etcd v3.7.1 server/etcdmain/grpc_proxy.go `newGRPCProxyStartCommand`, `checkArgs`.
use std::path::PathBuf;
use std::time::Duration;

use quorate_client::{Security, Settings};
use quorate_go_std::pflag::{Flag, Kind};
use quorate_tls::{TlsOptions, TlsVersion};

use crate::flags::Flags;
use crate::srv::EndpointOptions;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    Flag::new("listen-addr", Kind::Text, "127.0.0.1:23790", "Address to listen on for clients."),
    Flag::text("metrics-addr", "Additional URL to listen on for metrics and health checks."),
    Flag::new("endpoints", Kind::List, "127.0.0.1:2379", "Comma-separated client URLs of the members."),
    Flag::new("endpoints-auto-sync-interval", Kind::Text, "0s", "Interval between endpoint updates from the member list (0: disabled)."),
    Flag::text("discovery-srv", "DNS domain whose SRV records list the endpoints."),
    Flag::text("discovery-srv-name", "Suffix of the SRV service name."),
    Flag::boolean("insecure-discovery", "Accept SRV records for endpoints without TLS."),
    Flag::new("dial-keepalive-time", Kind::Text, "0s", "Keepalive interval for connections to members (0: disabled)."),
    Flag::new("dial-keepalive-timeout", Kind::Text, "20s", "Keepalive timeout for connections to members."),
    Flag::boolean("permit-without-stream", "Send keepalive pings to members even without active requests."),
    Flag::new("advertise-client-url", Kind::Text, "127.0.0.1:23790", "Address to advertise in the member list. If empty, the cluster's member list is returned."),
    Flag::text("resolver-prefix", "Key prefix under which proxies register, to appear in each other's member list."),
    Flag::new("resolver-ttl", Kind::Int, "0", "TTL of the proxy's registration, in seconds."),
    Flag::text("namespace", "Prefix to add to all keys."),
    Flag::boolean("enable-pprof", "Serve profiles under /debug/pprof/."),
    Flag::new("data-dir", Kind::Text, "default.proxy", "Directory for the --auto-tls certificate."),
    Flag::new("max-send-bytes", Kind::Int, "1572864", "Maximum size of a request to a member, in bytes."),
    Flag::new("max-recv-bytes", Kind::Int, "2147483647", "Maximum size of a response from a member, in bytes."),
    Flag::new("max-concurrent-streams", Kind::Int, "4294967295", "Maximum number of concurrent streams per client connection."),
    Flag::new("grpc-keepalive-min-time", Kind::Text, "5s", "Minimum interval between client pings."),
    Flag::new("grpc-keepalive-interval", Kind::Text, "2h", "Keepalive interval for client connections (0: disabled)."),
    Flag::new("grpc-keepalive-timeout", Kind::Text, "20s", "Keepalive timeout for client connections."),
    Flag::text("cert", "Path to the client certificate for connecting to members. It must have no common name."),
    Flag::text("key", "Path to the private key for --cert."),
    Flag::text("cacert", "Path to the CA bundle for verifying members."),
    Flag::boolean("insecure-skip-tls-verify", "Skip verification of member certificates. For testing only."),
    Flag::text("cert-file", "Path to the TLS server certificate for client connections."),
    Flag::text("key-file", "Path to the private key for --cert-file."),
    Flag::text("trusted-ca-file", "Path to the CA bundle for verifying client certificates."),
    Flag::text("client-crl-file", "Path to the certificate revocation list (CRL) for clients."),
    Flag::boolean("auto-tls", "Generate a self-signed certificate for client connections."),
    Flag::new("self-signed-cert-validity", Kind::Int, "1", "Validity period of the --auto-tls certificate, in years."),
    Flag::new("listen-cipher-suites", Kind::List, "", "Comma-separated list of TLS 1.2 cipher suites allowed for clients."),
    Flag::new("tls-min-version", Kind::Text, "TLS1.2", "Minimum TLS version for clients: TLS1.2 or TLS1.3."),
    Flag::text("tls-max-version", "Maximum TLS version for clients: TLS1.2 or TLS1.3."),
    Flag::boolean("experimental-serializable-ordering", "Make all reads linearizable, so that a read never returns an older revision."),
    Flag::text("experimental-leasing-prefix", "Key prefix used by leasing clients. Their cached keys are invalidated before each write."),
    Flag::boolean("experimental-enable-grpc-logging", "Log the method, result and duration of each request."),
    Flag::boolean("debug", "Enable debug logging."),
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
    /// Reads and checks the options from the flags.
    pub(crate) fn new(flags: &Flags) -> Result<Self, String> {
        let client = client_settings(flags)?;
        let security = Security {
            cert: flags.path("cert"),
            key: flags.path("key"),
            cacert: flags.path("cacert"),
            insecure_skip_tls_verify: flags.switch("insecure-skip-tls-verify"),
            ..Security::default()
        };
        let fixtures = PathBuf::from(flags.text("data-dir")).join("fixtures/proxy");
        let years = flags.number("self-signed-cert-validity")?;
        Ok(Self {
            listen_address: flags.text("listen-addr"),
            metrics_url: flags.optional("metrics-addr"),
            server: server_options(flags, client.max_request_bytes)?,
            server_tls: server_tls(flags)?,
            self_signed: flags.switch("auto-tls").then_some((fixtures, years)),
            endpoints: EndpointOptions::new(flags),
            auto_sync_interval: flags.duration("endpoints-auto-sync-interval")?,
            client,
            security,
            advertised_url: flags.optional("advertise-client-url"),
            resolver: resolver(flags)?,
            namespace: flags.optional("namespace"),
            leasing_prefix: flags.optional("experimental-leasing-prefix"),
            has_profiles: flags.switch("enable-pprof"),
            orders_reads: flags.switch("experimental-serializable-ordering"),
            logs_calls: flags.switch("experimental-enable-grpc-logging"),
            is_debug: flags.switch("debug"),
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
    settings.pings_while_idle = flags.switch("permit-without-stream");
    for (name, limit) in [
        ("max-send-bytes", &mut settings.max_request_bytes),
        ("max-recv-bytes", &mut settings.max_response_bytes),
    ] {
        // A value of zero or less keeps the default.
        let bytes = flags.number::<i64>(name)?;
        if let Ok(bytes @ 1..) = usize::try_from(bytes) {
            *limit = bytes;
        }
    }
    Ok(settings)
}

/// Returns the settings for the connections of clients. A keepalive timeout or a stream limit of zero keeps the default.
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
        TlsVersion::parse(&flags.text(name)).map_err(|error| format!("{name} is invalid: {error}"))
    };
    let tls = TlsOptions {
        cert_file: flags.path("cert-file"),
        key_file: flags.path("key-file"),
        trusted_ca_file: flags.path("trusted-ca-file"),
        crl_file: flags.path("client-crl-file"),
        cipher_suites: flags.list("listen-cipher-suites"),
        min_version: version("tls-min-version")?,
        max_version: version("tls-max-version")?,
        ..TlsOptions::default()
    };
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

/// Returns the key prefix and the TTL in seconds with which the proxy registers itself; `None` if it does not. Fails
/// unless the prefix, a positive TTL and the advertised URL are given together.
fn resolver(flags: &Flags) -> Result<Option<(String, i64)>, String> {
    let ttl = flags.number::<i64>("resolver-ttl")?;
    let Some(prefix) = flags.optional("resolver-prefix") else {
        if ttl > 0 {
            return Err("invalid resolver-prefix \"\"".to_owned());
        }
        return Ok(None);
    };
    if ttl <= 0 {
        return Err(format!("invalid resolver-ttl {ttl}"));
    }
    if flags.text("advertise-client-url").is_empty() {
        return Err("invalid advertise-client-url \"\"".to_owned());
    }
    Ok(Some((prefix, ttl)))
}
