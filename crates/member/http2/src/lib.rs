//! Server side of an HTTP/2 connection without I/O: it processes received bytes and produces requests and bytes to write.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! It uses no sockets, clocks or threads. The caller reads from the socket, and writes the output to it.
//!
//! - `:authority` may be any text, since gRPC clients also send values that are not valid in a URI.
//! - Windows grow with the bandwidth and the round-trip time, within a [`WindowBudget`] that connections share.
//! - A DATA frame has bytes of only one message of a [`Payload`].
//! - A stream that is not read stalls no other stream.
//! - Repeated headers are found in a cache instead of decoded, and large payloads are not copied.
//! - A request with a repeated header allocates nothing: buffers are kept until [`Connection::free_spare_memory`].
//! - An overloaded server can refuse short requests before they become streams.
//! - Every queue that a peer can fill has a limit. The connection ends with a GOAWAY frame if a peer floods it.
//!
//! # Example
//!
//! ```
//! use bytes::{Bytes, BytesMut};
//! use quorate_http2::{Config, Connection, PREFACE};
//!
//! let mut connection = Connection::<Bytes>::new(Config::default());
//! let mut input = BytesMut::from(PREFACE);
//! // An empty SETTINGS frame, and HEADERS of stream 1: GET / over http.
//! input.extend_from_slice(&[0, 0, 0, 4, 0, 0, 0, 0, 0]);
//! input.extend_from_slice(&[0, 0, 3, 1, 5, 0, 0, 0, 1, 0x82, 0x84, 0x86]);
//! connection.receive(&mut input)?;
//!
//! let (stream, head) = connection.accept().expect("a request came");
//! assert_eq!(&head.path[..], b"/");
//! connection.send_header(stream, [(":status", &b"200"[..])].into_iter(), false).expect("it is open");
//! connection.send_data(stream, Bytes::from_static(b"hello")).expect("it is open");
//! connection.send_trailers(stream, std::iter::empty()).expect("it is open");
//! assert!(!connection.output().is_empty());
//! # Ok::<(), quorate_http2::Error>(())
//! ```

mod config;
mod error;

mod frame;
mod head;
mod header_cache;
mod hpack;
mod output;
mod payload;
mod queue;
mod stream;
mod streams;
mod window;

mod connection;

pub use config::Config;
pub use connection::{Connection, ControlFrames, Probe, Refusal, StreamClosed, StreamId};
pub use error::{Error, ErrorCode};
pub use frame::PREFACE;
pub use head::RequestHead;
pub use hpack::Field;
pub use output::Output;
pub use payload::{DataFrames, Payload};
pub use window::WindowBudget;
