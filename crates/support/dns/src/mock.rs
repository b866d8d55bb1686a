//! A name server for tests.
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, RecordData};
use domain::rdata::{A, Aaaa, AllRecordData, Ptr, Srv};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

type Data = AllRecordData<Vec<u8>, Name<Vec<u8>>>;

/// Largest query, and largest response over UDP.
const DATAGRAM_BYTES_MAX: usize = 512;

/// Number of tries to find a port that is free for both UDP and TCP.
const BIND_ATTEMPTS_MAX: usize = 100;

/// A name server on loopback with fixed records, for tests of code that takes a [`Resolver`](crate::Resolver).
#[derive(Debug)]
pub struct MockServer {
    records: Vec<(Name<Vec<u8>>, Data)>,
}

impl MockServer {
    /// Parses one record per line: `NAME A ADDRESS`, `NAME AAAA ADDRESS`, `NAME PTR HOST` or `NAME SRV PRIORITY WEIGHT PORT HOST`.
    ///
    /// # Errors
    ///
    /// If a line is none of these.
    pub fn parse(zone: &str) -> io::Result<Self> {
        let lines = zone.lines().filter(|line| !line.trim().is_empty());
        let records = lines.map(|line| {
            record(line).ok_or_else(|| io::Error::other(format!("invalid record {line:?}")))
        });
        Ok(Self {
            records: records.collect::<io::Result<_>>()?,
        })
    }

    /// Serves on a free port until the runtime ends. Returns the address.
    ///
    /// # Errors
    ///
    /// If no port can be bound.
    ///
    /// # Cancel safety
    ///
    /// Dropping it starts nothing.
    pub async fn start(self) -> io::Result<SocketAddr> {
        for _ in 0..BIND_ATTEMPTS_MAX {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let address = listener.local_addr()?;
            // The port is free for TCP, but may be in use for UDP. Another one is tried then.
            let Ok(socket) = UdpSocket::bind(address).await else {
                continue;
            };
            let server = Arc::new(self);
            tokio::spawn(server.clone().serve_udp(socket));
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    server.serve_tcp(stream).await;
                }
            });
            return Ok(address);
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    /// Answers queries until the socket fails, and then returns `None`.
    async fn serve_udp(self: Arc<Self>, socket: UdpSocket) -> Option<()> {
        let mut query = [0; DATAGRAM_BYTES_MAX];
        loop {
            let (len, client) = socket.recv_from(&mut query).await.ok()?;
            if let Some(response) = self.respond(&query[..len], DATAGRAM_BYTES_MAX) {
                socket.send_to(&response, client).await.ok()?;
            }
        }
    }

    /// Answers one query. Returns `None` if it is malformed or the connection fails.
    async fn serve_tcp(&self, mut stream: TcpStream) -> Option<()> {
        let mut query = vec![0; usize::from(stream.read_u16().await.ok()?)];
        stream.read_exact(&mut query).await.ok()?;
        let response = self.respond(&query, usize::from(u16::MAX))?;
        stream
            .write_u16(response.len().try_into().ok()?)
            .await
            .ok()?;
        stream.write_all(&response).await.ok()
    }

    /// Returns the response to a query, marked as truncated if it would exceed `bytes_max`; `None` for a malformed
    /// query.
    fn respond(&self, query: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
        let query = Message::from_octets(query).ok()?;
        let question = query.first_question()?;
        let mut records = self
            .records
            .iter()
            .filter(|(name, _)| name == question.qname())
            .peekable();
        let code = if records.peek().is_some() {
            Rcode::NOERROR
        } else {
            Rcode::NXDOMAIN
        };
        let mut response = MessageBuilder::new_vec().start_answer(&query, code).ok()?;
        for (name, data) in records.filter(|(_, data)| data.rtype() == question.qtype()) {
            response.push((name, 60, data)).ok()?;
        }
        if response.as_slice().len() > bytes_max {
            response.rewind();
            response.header_mut().set_tc(true);
        }
        Some(response.finish())
    }
}

/// Parses one line of a zone into the name and the data of a record.
fn record(line: &str) -> Option<(Name<Vec<u8>>, Data)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let data = match words.get(1..)? {
        ["A" | "AAAA", address] => match address.parse().ok()? {
            IpAddr::V4(address) => Data::A(A::new(address)),
            IpAddr::V6(address) => Data::Aaaa(Aaaa::new(address)),
        },
        ["PTR", host] => Data::Ptr(Ptr::new(host.parse().ok()?)),
        ["SRV", priority, weight, port, host] => Data::Srv(Srv::new(
            priority.parse().ok()?,
            weight.parse().ok()?,
            port.parse().ok()?,
            host.parse().ok()?,
        )),
        _ => return None,
    };
    Some((words.first()?.parse().ok()?, data))
}
