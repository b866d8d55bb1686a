//! Loads that etcd's `benchmark` cannot make: new connections, the JSON gateway, and puts at an even pace.
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use quorate_benches::{Connector, Outcome, Server, Transport, runtime};
use quorate_integration_tests::Client;
use quorate_integration_tests::requests::put_request;
use quorate_proto::etcdserverpb::PutResponse;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use crate::tool::Speed;

/// Runs this many operations, and returns their rate and latency.
pub(crate) type OwnLoad = fn(&Server, u64) -> Outcome<Speed>;

type HttpStream = BufReader<Box<dyn Transport>>;

/// Opens a connection with a full handshake for each request of `/version`.
pub(crate) fn new_connections(server: &Server, count: u64) -> Outcome<Speed> {
    let connector = http_connector(server)?;
    run(measure(vec![(); 32], count, None, async |(), _| {
        ask_version(&connector).await
    }))
}

/// Opens a connection, and requests `/version`.
pub(crate) async fn ask_version(connector: &Connector) -> Outcome<()> {
    exchange(&mut connect(connector).await?, "GET /version", "").await
}

pub(crate) fn http_connector(server: &Server) -> Outcome<Connector> {
    Connector::new(&server.endpoint(), server.tls(), "http/1.1")
}

async fn connect(connector: &Connector) -> Outcome<HttpStream> {
    Ok(BufReader::new(connector.connect().await?))
}

/// Puts values of 256 bytes as JSON over HTTP/1.1.
pub(crate) fn gateway_puts(server: &Server, count: u64) -> Outcome<Speed> {
    let connector = http_connector(server)?;
    let value = "dmFs".repeat(85) + "dg==";
    run(async {
        let streams = try_join_all((0..64).map(|_| connect(&connector))).await?;
        let put = async |stream: &mut _, number: u64| {
            let body = format!(r#"{{"key":"{number:044}","value":"{value}"}}"#);
            exchange(stream, "POST /v3/kv/put", &body).await
        };
        measure(streams, count, None, put).await
    })
}

/// Puts 1,000 values of 256 bytes per second over gRPC.
pub(crate) fn paced_puts(server: &Server, count: u64) -> Outcome<Speed> {
    run(put_at_pace(server, count))
}

async fn put_at_pace(server: &Server, count: u64) -> Outcome<Speed> {
    let client = match server.tls() {
        Some(files) => Client::connect_tls(&server.endpoint(), files).await?,
        None => Client::connect(&server.endpoint()).await?,
    };
    let put = async |(): &mut (), number: u64| {
        let request = put_request(format!("{number:032}"), vec![7; 256]);
        let _: PutResponse = client.call("KV/Put", request).await?;
        Ok(())
    };
    measure(vec![(); 64], count, Some(Duration::from_millis(1)), put).await
}

fn run(load: impl Future<Output = Outcome<Speed>>) -> Outcome<Speed> {
    runtime()?.block_on(load)
}

/// Lets the clients share `count` operations, which begin `interval` apart or as soon as a client is free.
async fn measure<C>(
    clients: Vec<C>,
    count: u64,
    interval: Option<Duration>,
    operation: impl AsyncFn(&mut C, u64) -> Outcome<()>,
) -> Outcome<Speed> {
    let next = Cell::new(0_u32);
    let times_ms = RefCell::new(Vec::new());
    let begun = Instant::now();
    let work = async |mut client: C| -> Outcome<()> {
        while u64::from(next.get()) < count {
            let number = next.replace(next.get() + 1);
            if let Some(interval) = interval {
                tokio::time::sleep_until((begun + interval * number).into()).await;
            }
            let sent = Instant::now();
            operation(&mut client, number.into()).await?;
            times_ms
                .borrow_mut()
                .push(sent.elapsed().as_secs_f64() * 1e3);
        }
        Ok(())
    };
    try_join_all(clients.into_iter().map(&work)).await?;
    let mut times_ms = times_ms.take();
    times_ms.sort_by(f64::total_cmp);
    let percentile = |percent: usize| times_ms.get(times_ms.len() * percent / 100).copied();
    Ok(Speed {
        rate: f64::from(next.get()) / begun.elapsed().as_secs_f64(),
        p50_ms: percentile(50).unwrap_or(f64::NAN),
        p99_ms: percentile(99).unwrap_or(f64::NAN),
    })
}

/// Sends a request of HTTP/1.1, and reads a successful response that has a length.
async fn exchange(stream: &mut HttpStream, line: &str, body: &str) -> Outcome<()> {
    let length = body.len();
    let request = format!("{line} HTTP/1.1\r\nhost: x\r\ncontent-length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
    head.make_ascii_lowercase();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let Some(length) = length.filter(|_| head.starts_with("http/1.1 200")) else {
        return Err(format!("unexpected response: {head}").into());
    };
    stream.read_exact(&mut vec![0; length.parse()?]).await?;
    Ok(())
}
