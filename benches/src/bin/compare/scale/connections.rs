//! Memory of idle gRPC connections, each of which has made one call.
use futures_util::future::try_join_all;
use quorate_benches::{Connector, Outcome, Server, ServerOptions, Settings, call_once, runtime};
use quorate_integration_tests::Authority;
use quorate_integration_tests::requests::range_request;
use quorate_proto::prost::Message as _;

use super::Case;
use super::cells::number;
use super::client::TIMEOUT;

pub(crate) const CASE: Case = Case {
    name: "connections",
    rows: &[
        "10,000 idle connections without TLS, KiB each",
        "10,000 idle connections with TLS, KiB each",
    ],
    run,
};

const CONNECTIONS: u64 = 10_000;
/// Number of connections that are opened at the same time.
const BATCH: u64 = 20;

fn run(settings: &Settings, mut options: ServerOptions, cells: &mut Vec<String>) -> Outcome<()> {
    cells.push(measure(settings, options.clone())?);
    let certificates = tempfile::tempdir()?;
    let authority = Authority::create(certificates.path())?;
    options.tls = Some(authority.issue("member")?);
    cells.push(measure(settings, options)?);
    Ok(())
}

fn measure(settings: &Settings, options: ServerOptions) -> Outcome<String> {
    let server = Server::start(options)?;
    let connector = Connector::new(&server.endpoint(), server.tls(), "h2")?;
    let request = range_request("absent");
    let request = request.encode_to_vec();
    let open = async || {
        let mut transport = connector.connect().await?;
        call_once(&mut *transport, "KV/Range", &request).await?;
        Outcome::Ok(transport)
    };
    let runtime = runtime()?;
    let open_batch = || {
        let batch = try_join_all((0..BATCH).map(|_| open()));
        let batch = runtime.block_on(async { tokio::time::timeout(TIMEOUT, batch).await? });
        server.check()?;
        batch
    };
    // The first calls make the server allocate memory that all connections share.
    let _first = open_batch()?;
    let before = server.anonymous_bytes()?;
    let mut connections = Vec::new();
    for _ in 0..settings.scaled(CONNECTIONS / BATCH) {
        connections.extend(open_batch()?);
    }
    server.run_for(settings.period(3.0))?;
    let bytes = server.anonymous_bytes()?.saturating_sub(before);
    Ok(number(bytes as f64 / 1_024.0 / connections.len() as f64))
}
