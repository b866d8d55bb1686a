//! The start of a real Kubernetes API server, which lists all objects into its watch cache.
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_benches::requests::value;
use quorate_benches::{Outcome, Server, Settings};
use quorate_integration_tests::requests::put_request;
use quorate_integration_tests::{Authority, KillOnDrop, free_port};
use quorate_proto::etcdserverpb::PutRequest;
use quorate_proto::prost::encoding;

use super::store::Store;
use super::workloads::WRITE_STRIDE;
use super::{Cost, measure};

pub(super) const NAME: &str = "kube-apiserver starts on 100,000 objects";

const OBJECTS: u64 = 100_000;
const NAMESPACES: u64 = 200;
const DATA_BYTES: usize = 2_000;
const TOKEN: &str = "benchmark";
/// Paths that succeed once the API server is ready, and once its watch cache has all secrets.
const READY_PATHS: [&str; 2] = [
    "/readyz",
    "/api/v1/secrets?resourceVersion=0&labelSelector=none",
];

/// Writes the objects, half of them twice, and measures the start of the API server.
pub(super) async fn run(
    settings: &Settings,
    server: &Server,
    store: &Store,
    program: &Path,
) -> Outcome<Cost> {
    let objects = store.scaled(OBJECTS);
    store
        .fill(OBJECTS * 3 / 2, |number| {
            secret(number * WRITE_STRIDE % objects)
        })
        .await?;
    tokio::time::sleep(settings.period(6.0)).await;
    let dir = tempfile::tempdir()?;
    let port = free_port();
    let files = Authority::create(dir.path())?.issue("apiserver")?.own;
    let tokens = dir.path().join("tokens.csv");
    let log = dir.path().join("log");
    writeln!(File::create(&tokens)?, "{TOKEN},admin,admin,system:masters")?;
    let mut command = Command::new(program);
    command
        .args([
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
        ])
        .args([
            "--service-account-issuer=benchmark",
            "--etcd-compaction-interval=0",
        ])
        .arg(format!("--secure-port={port}"))
        .arg(format!("--etcd-servers=http://{}", server.endpoint()))
        .stderr(File::create(&log)?);
    for (flag, path) in [
        ("--token-auth-file", &tokens),
        ("--tls-cert-file", &files.cert),
        ("--tls-private-key-file", &files.key),
        ("--service-account-key-file", &files.cert),
        ("--service-account-signing-key-file", &files.key),
    ] {
        command.arg(flag).arg(path);
    }
    measure(settings, server, async {
        let mut server = KillOnDrop(command.spawn()?);
        for path in READY_PATHS {
            while !succeeds(&format!("https://127.0.0.1:{port}{path}"))? {
                if server.0.try_wait()?.is_some() {
                    return Err(format!(
                        "kube-apiserver has ended: {}",
                        std::fs::read_to_string(&log)?
                    )
                    .into());
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    })
    .await
}

fn succeeds(url: &str) -> Outcome<bool> {
    let mut curl = Command::new("curl");
    curl.args([
        "--fail",
        "--insecure",
        "--noproxy",
        "*",
        "--max-time",
        "60",
        "--oauth2-bearer",
        TOKEN,
        url,
    ]);
    Ok(curl.output()?.status.success())
}

/// Returns the put of a secret, as Kubernetes stores it.
fn secret(number: u64) -> PutRequest {
    let namespace = format!("ns-{}", number % NAMESPACES);
    let name = format!("secret-{number}");
    let metadata = message(&[(1, name.as_bytes()), (3, namespace.as_bytes())]);
    let data = message(&[(1, b"data"), (2, value(number, DATA_BYTES))]);
    let kind = message(&[(1, b"v1"), (2, b"Secret")]);
    let envelope = message(&[(1, &kind), (2, &message(&[(1, &metadata), (2, &data)]))]);
    put_request(
        format!("/registry/secrets/{namespace}/{name}"),
        [b"k8s\0", &envelope[..]].concat(),
    )
}

/// Encodes a Protobuf message whose fields all have a length.
fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    for (tag, bytes) in fields {
        encoding::bytes::encode(*tag, &bytes.to_vec(), &mut out);
    }
    out
}
