//! Calls with encoded messages on one endpoint, for proxies.

use std::error::Error;
use std::fmt;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use http::uri::PathAndQuery;
use tokio::sync::mpsc;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use crate::call_error::{is_turned_away, is_unsent};
use crate::channel::{self, ConnectError, Reconnect};
use crate::endpoint::Endpoint;
use crate::gated_channel::{Gate, GatedChannel};
use crate::progress::Progress;
use crate::requests::ReceiverStream;
use crate::settings::Settings;

/// Initial size of the two buffers of a call. A proxy has many idle calls.
const BUFFER_BYTES: usize = 512;
/// Size from which encoded requests are sent without waiting for further ones.
const FLUSH_BYTES: usize = 32 * 1024;

/// Channel to one endpoint that neither decodes messages, nor logs in, nor retries.
#[derive(Clone)]
pub struct RawChannel {
    channel: Channel,
    progress: Progress,
    gate: Option<Gate>,
    max_response_bytes: usize,
}

/// Error of a call on a [`RawChannel`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RawError {
    /// The call got no connection or no stream, so the server has not received it.
    NotSent(String),
    /// The connection or the stream broke. The server may have executed the call.
    Interrupted(String),
    /// The call ended with this gRPC code and message.
    Status(i32, String),
}

/// Responses of a call. Dropping it and the sender of the requests cancels the call.
#[derive(Debug)]
pub struct RawResponses(Streaming<Bytes>);

impl RawChannel {
    /// Connects to an endpoint. The first of [`Settings::endpoints`] decides about TLS. [`Settings::dial_timeout`] limits the
    /// time for the socket, and again for the first frame of the server.
    ///
    /// # Errors
    /// If the endpoint does not respond in time, or if a handshake fails.
    ///
    /// # Cancel safety
    /// It can be dropped at any time.
    pub async fn open(endpoint: &str, settings: &Settings) -> Result<Self, ConnectError> {
        let first = settings.endpoints.first().map_or(endpoint, String::as_str);
        let endpoint = Endpoint::parse(endpoint).following(&Endpoint::parse(first));
        let timeout = Some(settings.dial_timeout).filter(|timeout| !timeout.is_zero());
        let timeout = timeout.unwrap_or(Duration::MAX);
        let opened = channel::open(endpoint, settings, timeout, Reconnect::SameEndpoint).await?;
        Ok(Self {
            channel: opened.channel,
            progress: opened.progress,
            gate: None,
            max_response_bytes: settings.max_response_bytes,
        })
    }

    /// Returns a channel whose calls pass the length of their first response to `gate`. If that returns a future, the response is
    /// read only after it, and flow control holds the server back meanwhile.
    #[must_use]
    pub fn with_gate<F: Future<Output = ()> + Send + 'static>(
        &self,
        gate: impl Fn(usize) -> Option<F> + Send + Sync + 'static,
    ) -> Self {
        Self {
            gate: Some(Arc::new(move |len| Some(Box::pin(gate(len)?)))),
            ..self.clone()
        }
    }

    /// Awaits a call on this channel. Returns `None` after a `period` in which the channel has received hardly any data.
    ///
    /// # Cancel safety
    /// Same as the call.
    pub async fn unless_stalled<T>(
        &self,
        period: Duration,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        self.progress.unless_stalled(period, call).await
    }

    /// Starts a call of any kind, and waits for the header of its response. `path` has the form `/package.Service/Method`.
    /// The requests end when their sender is dropped.
    ///
    /// # Errors
    /// If a metadata value is invalid, if the server is not reached, or if it rejects the call.
    ///
    /// # Panics
    /// If the path or the name of a metadata field is invalid.
    ///
    /// # Cancel safety
    /// If it is dropped, the request may or may not have reached the server.
    pub async fn call(
        &self,
        path: &'static str,
        metadata: &[(&'static str, &str)],
        requests: mpsc::Receiver<Bytes>,
    ) -> Result<RawResponses, RawError> {
        let mut request = Request::new(ReceiverStream(requests));
        for &(name, value) in metadata {
            let invalid = |_| Status::invalid_argument(format!("the metadata {name:?} is invalid"));
            let mut value: MetadataValue<Ascii> =
                value.parse().map_err(invalid).map_err(convert)?;
            value.set_sensitive(name == "token");
            request.metadata_mut().insert(name, value);
        }
        let channel = self.channel.clone();
        let gate = self.gate.clone();
        let mut grpc = tonic::client::Grpc::new(GatedChannel { channel, gate })
            .max_decoding_message_size(self.max_response_bytes);
        if let Err(error) = grpc.ready().await {
            return Err(RawError::NotSent(error.to_string()));
        }
        let call = grpc.streaming(request, PathAndQuery::from_static(path), RawCodec);
        match call.await {
            Ok(response) => Ok(RawResponses(response.into_inner())),
            Err(status) if is_unsent(&status) => Err(RawError::NotSent(unsent_reason(&status))),
            Err(status) => Err(convert(status)),
        }
    }
}

impl RawError {
    /// Returns true if the server has certainly not executed the call, so that even a write may be sent again.
    pub fn is_unexecuted(&self) -> bool {
        match self {
            Self::NotSent(_) => true,
            Self::Interrupted(_) => false,
            Self::Status(code, message) => is_turned_away((*code).into(), message),
        }
    }
}

impl RawResponses {
    /// Returns the next response, or `None` if the call has succeeded.
    ///
    /// # Errors
    /// If the call has failed.
    ///
    /// # Cancel safety
    /// Safe: no message is lost.
    pub async fn message(&mut self) -> Result<Option<Bytes>, RawError> {
        self.0.message().await.map_err(convert)
    }
}

impl fmt::Debug for RawChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RawChannel").finish_non_exhaustive()
    }
}

impl fmt::Display for RawError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::NotSent(text) | Self::Interrupted(text) | Self::Status(_, text)) = self;
        f.write_str(text)
    }
}

impl Error for RawError {}

/// Returns the reason why a call was not sent.
fn unsent_reason(status: &Status) -> String {
    let mut sources = iter::successors(status.source(), |&error| error.source());
    match sources.find_map(|error| error.downcast_ref::<ConnectError>()) {
        Some(error) => error.to_string(),
        None => status.message().to_owned(),
    }
}

/// Converts a status into "interrupted" or the server's own status. Only a status that tonic has made from a connection
/// error has a source.
fn convert(status: Status) -> RawError {
    match status.source() {
        Some(_) => RawError::Interrupted(status.message().to_owned()),
        None => RawError::Status(status.code().into(), status.message().to_owned()),
    }
}

/// Passes messages that are encoded already.
pub(crate) struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, FLUSH_BYTES)
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, FLUSH_BYTES)
    }
}
