//! Listeners and connections of a member: TCP and Unix sockets, with or without TLS.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! ```text
//! Listener -> register -> ActiveListener -> accept -> Incoming -> establish (TlsAcceptor) -> Stream
//! ```
//!
//! A [`Listener`] is bound before any runtime exists. An [`Incoming`] connection belongs to no runtime, so it can be sent to the
//! thread that will serve it.
//!
//! ```no_run
//! use quorate_net::{Listener, SocketOptions};
//!
//! # async fn serve() -> std::io::Result<()> {
//! let listener = Listener::bind_tcp("127.0.0.1", 2379, SocketOptions::default())?.register()?;
//! if let Some(stream) = listener.accept().await?.establish().await {
//!     assert!(!stream.is_tls());
//! }
//! # Ok(())
//! # }
//! ```

mod clock;
mod dial;
mod incoming;
mod listener;
mod read_ahead;
mod runtime_thread;
mod socket;
mod stream;
mod system;
mod tls_acceptor;

// Public signatures contain types of this crate.
pub use quorate_tls;

pub use clock::{Clock, ms, unix_time_ms, unix_time_ns};
pub use dial::{Dialer, connect};
pub use incoming::Incoming;
pub use listener::{ActiveListener, Listener, SocketOptions};
pub use quorate_dns::SharedLookups;
pub use runtime_thread::RuntimeThread;
pub use socket::Socket;
pub use stream::Stream;
pub use tls_acceptor::TlsAcceptor;

#[cfg(test)]
mod tests;
