//! HAProxy or nginx in front of a member, from the unpacked packages that `QUORATE_REVERSE_PROXIES` names.

use std::env;
use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use test_kit::{KillOnDrop, TlsFiles};

use crate::failure::{Failure, Outcome};
use crate::polling::retry;
use crate::ports::free_port;

const VARIABLE: &str = "QUORATE_REVERSE_PROXIES";
const START_TIMEOUT: Duration = Duration::from_secs(25);

/// Program of a reverse proxy. Both speak HTTP/2 on both sides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReverseProxyKind {
    /// HAProxy.
    Haproxy,
    /// nginx.
    Nginx,
}

/// Running reverse proxy, killed when dropped.
#[derive(Debug)]
pub struct ReverseProxy {
    _process: KillOnDrop,
    /// Host and port for clients. They use no TLS.
    pub endpoint: String,
    _dir: TempDir,
}

impl ReverseProxy {
    /// Returns true if the programs are there.
    pub(crate) fn is_available() -> bool {
        env::var_os(VARIABLE).is_some()
    }

    /// Starts a proxy for the endpoint of a member, and waits until it listens. With `tls`, the member demands that.
    ///
    /// # Errors
    /// The program is missing, or does not start.
    pub fn start(kind: ReverseProxyKind, member: &str, tls: Option<&TlsFiles>) -> Outcome<Self> {
        let root = env::var_os(VARIABLE).map(PathBuf::from);
        let root = root.ok_or_else(|| Failure::new(format!("{VARIABLE} is not set")))?;
        let dir = TempDir::new()?;
        let endpoint = format!("127.0.0.1:{}", free_port());
        let pem = dir.path().join("own.pem");
        if let Some(files) = tls {
            fs::write(
                &pem,
                [fs::read(&files.own.cert)?, fs::read(&files.own.key)?].concat(),
            )?;
        }
        let pem = tls.map(|_| pem.as_path());
        let (program, args, config) = match kind {
            ReverseProxyKind::Haproxy => ("haproxy", "-db -f", haproxy(&endpoint, member, pem)),
            ReverseProxyKind::Nginx => {
                ("nginx", "-p . -e stderr -c", nginx(&endpoint, member, pem))
            }
        };
        let path = dir.path().join("config");
        let log = dir.path().join("log");
        fs::write(&path, config)?;
        let libraries = format!("usr/lib/{}-linux-gnu", env::consts::ARCH);
        let mut command = Command::new(root.join("usr/sbin").join(program));
        command.args(args.split(' ')).arg(path).current_dir(&dir);
        command.env("LD_LIBRARY_PATH", root.join(libraries));
        let process = command
            .stdin(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn()?;
        let proxy = Self {
            _process: KillOnDrop(process),
            endpoint,
            _dir: dir,
        };
        if retry(START_TIMEOUT, || Ok(TcpStream::connect(&proxy.endpoint)?)).is_err() {
            return Err(Failure::new(fs::read_to_string(log)?).during(program));
        }
        Ok(proxy)
    }
}

fn haproxy(listen: &str, member: &str, pem: Option<&Path>) -> String {
    let protocol = match pem {
        Some(pem) => format!("ssl verify none alpn h2 crt {}", pem.display()),
        None => "proto h2".to_owned(),
    };
    format!(
        "global\n nbthread 1\n maxconn 200\n\
         defaults\n mode http\n timeout connect 1m\n timeout client 5m\n timeout server 5m\n retries 0\n\
         listen member\n bind {listen} proto h2\n server member {member} {protocol}\n"
    )
}

fn nginx(listen: &str, member: &str, pem: Option<&Path>) -> String {
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = paths
        .map(|name| format!("{name}_temp_path {name};"))
        .concat();
    let pass = match pem.map(Path::display) {
        Some(pem) => format!(
            "grpc_pass grpcs://{member}; grpc_ssl_certificate {pem}; grpc_ssl_certificate_key {pem};"
        ),
        None => format!("grpc_pass grpc://{member};"),
    };
    format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{ worker_connections 900; }}
         http {{ access_log off; client_max_body_size 0; keepalive_requests 1000000; {paths}
             server {{ listen {listen} http2; location / {{ {pass} }} }} }}"
    )
}
