//! One query to one name server.
//!
//! The resolver of the crate `domain` is not used: it asks servers in an order of its own, and rejects a `resolv.conf` with a line
//! that it does not know.
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use domain::base::{Message, MessageBuilder, Name, Rtype};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// Largest response over UDP. It fits into a packet of IPv6 on every network.
const DATAGRAM_BYTES_MAX: u16 = 1232;

/// Asks `server` for the records of `name`: over UDP, and over TCP if the response is truncated or `uses_tcp` is true.
/// The caller limits the time.
pub(crate) async fn exchange(
    server: SocketAddr,
    name: &Name<Vec<u8>>,
    kind: Rtype,
    uses_tcp: bool,
) -> io::Result<Message<Vec<u8>>> {
    let query = query(name, kind).ok_or_else(|| io::Error::other("cannot marshal DNS message"))?;
    if !uses_tcp {
        let response = over_udp(server, &query).await?;
        if !response.header().tc() {
            return Ok(response);
        }
    }
    over_tcp(server, &query).await
}

/// Returns a number that others cannot predict.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(0)
}

/// Builds a recursive query with a random id, which announces `DATAGRAM_BYTES_MAX` through EDNS. Returns `None` if it
/// cannot be encoded.
fn query(name: &Name<Vec<u8>>, kind: Rtype) -> Option<Message<Vec<u8>>> {
    let mut message = MessageBuilder::new_vec();
    let [high, low, ..] = random().to_be_bytes();
    message.header_mut().set_id(u16::from_be_bytes([high, low]));
    message.header_mut().set_rd(true);
    let mut message = message.question();
    message.push((name, kind)).ok()?;
    let mut message = message.additional();
    message
        .opt(|options| {
            options.set_udp_payload_size(DATAGRAM_BYTES_MAX);
            Ok(())
        })
        .ok()?;
    Some(message.into_message())
}

/// Sends a query over UDP and waits for its response, without a time limit. Ignores other packets.
async fn over_udp(server: SocketAddr, query: &Message<Vec<u8>>) -> io::Result<Message<Vec<u8>>> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query.as_slice()).await?;
    loop {
        let mut bytes = vec![0; usize::from(DATAGRAM_BYTES_MAX)];
        let len = socket.recv(&mut bytes).await?;
        bytes.truncate(len);
        // Any other packet may be forged, and must not end the wait for the real response.
        if let Some(response) = response_to(query, bytes) {
            return Ok(response);
        }
    }
}

/// Sends a query over a new TCP connection, and reads its response. Each message is preceded by its length in two bytes.
async fn over_tcp(server: SocketAddr, query: &Message<Vec<u8>>) -> io::Result<Message<Vec<u8>>> {
    let len = u16::try_from(query.as_slice().len()).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(server).await?;
    stream
        .write_all(&[&len.to_be_bytes(), query.as_slice()].concat())
        .await?;
    let mut bytes = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut bytes).await?;
    response_to(query, bytes).ok_or_else(|| io::Error::other("invalid DNS response"))
}

/// Parses `bytes`. Returns `None` unless they are a response to `query`.
fn response_to(query: &Message<Vec<u8>>, bytes: Vec<u8>) -> Option<Message<Vec<u8>>> {
    Message::from_octets(bytes)
        .ok()
        .filter(|response| response.is_answer(query))
}
