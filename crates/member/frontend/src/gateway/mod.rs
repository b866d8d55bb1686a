//! The JSON gateway: calls of the gRPC methods as HTTP requests below `/v3/`, with JSON in place of Protobuf.
//!
//! A call goes to the services directly. Its request is converted to a Protobuf message when it is complete, and its
//! responses are converted to JSON as the client reads them. A stream has one JSON object for each message, in both
//! directions. A websocket carries one call, with one object in each message.
//!
//! | resource | limit |
//! |---|---|
//! | request message | as for gRPC, and `JSON_BYTES_PER_BYTE` times as many bytes of JSON |
//! | depth of a request | 128 objects and lists |
//! | incomplete requests, unread responses, calls | the limits of the thread, as for gRPC |
//!
//! Source: etcd v3.7.1 server/embed/serve.go `registerGateway`; grpc-gateway v2.29.0 runtime.
mod body;
mod call;
mod call_record;
mod connection;
mod handler;
mod handshake;
mod json_number;
mod json_reader;
mod json_writer;
mod large_response;
mod metadata;
mod object_splitter;
mod pending_responses;
mod request_stream;
mod response;
mod routes;
mod websocket;

pub use body::{BodyError, HttpBody, RequestBody};
pub use call::CallBody;
pub use connection::ClientConnection;
pub(crate) use connection::SharedIo;
pub(crate) use handler::Gateway;
pub(crate) use handshake::{WebSocketCall, accept_websocket, encode_handshake, is_websocket};
pub(crate) use json_reader::read_message;
pub(crate) use json_writer::{JsonWriter, events_json_len};
pub(crate) use metadata::has_credentials;
pub(crate) use object_splitter::ObjectSplitter;
pub(crate) use pending_responses::PendingResponses;
pub(crate) use request_stream::JsonRequests;
pub(crate) use routes::PREFIX;
pub use routes::ROUTES;
pub(crate) use websocket::WebSocket;

/// Maximum number of bytes of JSON for each byte that a request message may have.
const JSON_BYTES_PER_BYTE: usize = 2;
