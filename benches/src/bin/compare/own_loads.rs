//! Loads that etcd's `benchmark` cannot make: new connections, the JSON gateway, and connections that stall.
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use quorate_benches::Outcome;
use quorate_integration_tests::{Client, TlsFiles};
use quorate_net::quorate_tls::ClientTls;
use quorate_net::{Socket, Stream};
use quorate_proto::etcdserverpb::{PutRequest, PutResponse};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::Figures;

const STALLED_CONNECTIONS: usize = 10_000;
/// First bytes of a TLS handshake.
const HELLO_BEGIN: [u8; 6] = [22, 3, 1, 2, 0, 1];

/// Runs this many operations, and returns their rate and latency.
pub(crate) type OwnLoad = fn(&Target, u64) -> Outcome<Figures>;

/// The server under load.
pub(crate) struct Target {
    pub(crate) endpoint: String,
    pub(crate) tls: Option<TlsFiles>,
}

impl Target {
    fn http_tls(&self) -> Outcome<Option<ClientTls>> {
        let tls = self.tls.as_ref().map(|files| files.client("http/1.1"));
        Ok(tls.transpose()?)
    }

    async fn connect(&self, tls: Option<&ClientTls>) -> Outcome<BufReader<Stream>> {
        let socket = TcpStream::connect(&self.endpoint).await?;
        socket.set_nodelay(true)?;
        let socket = Socket::Tcp(socket);
        Ok(BufReader::new(match tls {
            Some(tls) => Stream::connect_tls(socket, tls, "127.0.0.1").await?,
            None => socket.into(),
        }))
    }
}

/// Opens a connection with a full handshake for each request of `/version`.
pub(crate) fn new_connections(target: &Target, count: u64) -> Outcome<Figures> {
    let tls = target.http_tls()?;
    run(measure(vec![(); 32], count, None, async |(), _| {
        let mut stream = target.connect(tls.as_ref()).await?;
        exchange(&mut stream, "GET /version", "").await
    }))
}

/// Puts values of 256 bytes as JSON over HTTP/1.1.
pub(crate) fn gateway_puts(target: &Target, count: u64) -> Outcome<Figures> {
    let (tls, value) = (target.http_tls()?, "dmFs".repeat(85) + "dg==");
    run(async {
        let streams = try_join_all((0..64).map(|_| target.connect(tls.as_ref()))).await?;
        let put = async |stream: &mut _, number: u64| {
            let body = format!(r#"{{"key":"{number:044}","value":"{value}"}}"#);
            exchange(stream, "POST /v3/kv/put", &body).await
        };
        measure(streams, count, None, put).await
    })
}

/// Puts 1,000 values of 256 bytes per second over gRPC.
pub(crate) fn paced_puts(target: &Target, count: u64) -> Outcome<Figures> {
    run(put_at_pace(target, count))
}

/// Does the same while other connections have sent nothing, or only the first bytes of a handshake.
pub(crate) fn paced_puts_with_stalled_connections(target: &Target, count: u64) -> Outcome<Figures> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )?;
    run(async {
        let mut stalled = Vec::new();
        for number in 0..STALLED_CONNECTIONS {
            let mut socket = TcpStream::connect(&target.endpoint).await?;
            socket
                .write_all(&HELLO_BEGIN[..number % 2 * HELLO_BEGIN.len()])
                .await?;
            stalled.push(socket);
        }
        put_at_pace(target, count).await
    })
}

async fn put_at_pace(target: &Target, count: u64) -> Outcome<Figures> {
    let client = match &target.tls {
        Some(files) => Client::connect_tls(&target.endpoint, files).await?,
        None => Client::connect(&target.endpoint).await?,
    };
    let put = async |(): &mut (), number: u64| {
        let request = PutRequest {
            key: format!("{number:032}").into(),
            value: vec![7; 256].into(),
            ..PutRequest::default()
        };
        let _: PutResponse = client.call("KV/Put", request).await?;
        Ok(())
    };
    measure(vec![(); 64], count, Some(Duration::from_millis(1)), put).await
}

fn run(load: impl Future<Output = Outcome<Figures>>) -> Outcome<Figures> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build()?.block_on(load)
}

/// Lets the clients share `count` operations, which begin `interval` apart or as soon as a client is free.
async fn measure<C>(
    clients: Vec<C>,
    count: u64,
    interval: Option<Duration>,
    operation: impl AsyncFn(&mut C, u64) -> Outcome<()>,
) -> Outcome<Figures> {
    let (next, times_ms, begun) = (Cell::new(0_u32), RefCell::new(Vec::new()), Instant::now());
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
    Ok(Figures {
        rate: f64::from(next.get()) / begun.elapsed().as_secs_f64(),
        p50_ms: percentile(50).unwrap_or(f64::NAN),
        p99_ms: percentile(99).unwrap_or(f64::NAN),
        ..Figures::default()
    })
}

/// Sends a request of HTTP/1.1, and reads a successful response that has a length.
async fn exchange(stream: &mut BufReader<Stream>, line: &str, body: &str) -> Outcome<()> {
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
