//! The API server from the outside: a real HTTP/2 client against an in-process service, over real sockets.
#![expect(
    clippy::unwrap_used,
    reason = "a test's helpers fail by panicking, as its body does"
)]
mod abuse;
mod auth;
mod behind;
mod cold_reads;
mod echo_server;
mod election;
mod framing;
mod gateway;
mod http1;
mod http2;
mod https;
mod identities;
mod jwt;
mod kv;
mod large_responses;
mod lease;
mod lock;
mod lost_files;
mod maintenance;
mod member;
mod pings;
mod reads;
mod reports;
mod revocations;
mod shared_connection;
mod snapshot;
mod stop;
mod tls;
mod v2;
mod waiting_calls;
mod watch;
mod websocket;
