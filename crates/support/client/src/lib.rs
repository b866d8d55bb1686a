//! A gRPC client for the etcd API, over TCP or Unix sockets, with or without TLS.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! | endpoint | socket | TLS |
//! |---|---|---|
//! | `host:port` | TCP | if [`Settings::tls`] is set |
//! | `http://host:port` | TCP | no |
//! | `https://host:port` | TCP | yes |
//! | `unix:path`, `unix://path`, `unix:///absolute/path` | Unix | if [`Settings::tls`] is set |
//! | `unixs:path`, `unixs://path`, `unixs:///absolute/path` | Unix | yes |
//!
//! The first of several endpoints decides for all, as in etcd, except that `https` and `unixs` always use TLS.
//!
//! ```no_run
//! use quorate_client::{Client, RetryPolicy, Settings};
//! use quorate_proto::etcdserverpb::{StatusRequest, StatusResponse};
//!
//! # async fn example() -> Result<(), quorate_client::CallError> {
//! let mut settings = Settings::default();
//! settings.endpoints = vec!["https://etcd.example.com:2379".into()];
//! let client = Client::new(settings).await?;
//! let status: StatusResponse = client.call("Maintenance/Status", &StatusRequest::default(), None, RetryPolicy::Repeatable).await?;
//! # Ok(())
//! # }
//! ```

mod call_error;
mod channel;
mod client;
mod deadline;
mod endpoint;
mod gated_channel;
mod http_get;
mod progress;
mod raw_channel;
mod requests;
mod settings;
mod socket;

pub use call_error::{CallError, is_known, is_unreached, rpc_text};
pub use channel::ConnectError;
pub use client::{Client, RetryPolicy, STREAM_QUEUE_MAX};
pub use deadline::{Deadline, with_deadline};
pub use http_get::{HttpResponse, http_get, http_get_response};
pub use raw_channel::{RawChannel, RawError, RawResponses};
pub use settings::{Credentials, Security, Settings, Tls, Warning};
pub use socket::accepts_connections;
