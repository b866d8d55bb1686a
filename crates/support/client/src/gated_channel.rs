//! A channel whose response is not read beyond the length of its first message until the caller has room for it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::{Channel, Error};
use tower_service::Service;

/// Length of the flag and the length that precede a gRPC message, in bytes.
const PREFIX_BYTES: usize = 5;

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Function that gets the length of the first response, and returns a future if reading must wait for it.
pub(crate) type Gate = Arc<dyn Fn(usize) -> Option<BoxFuture<()>> + Send + Sync>;

/// A channel for one call. Without a gate, it changes nothing.
pub(crate) struct GatedChannel {
    pub(crate) channel: Channel,
    pub(crate) gate: Option<Gate>,
}

impl Service<http::Request<Body>> for GatedChannel {
    type Response = http::Response<GatedBody>;
    type Error = Error;
    type Future = BoxFuture<Result<Self::Response, Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = self.channel.call(request);
        let gate = self.gate.take();
        Box::pin(async move {
            Ok(response.await?.map(|body| GatedBody {
                body,
                gate,
                prefix: Vec::new(),
                held: None,
            }))
        })
    }
}

/// Body of a response. While it is not polled, flow control holds the server back.
pub(crate) struct GatedBody {
    body: Body,
    /// `None` after the length of the first message.
    gate: Option<Gate>,
    /// The first bytes of the body.
    prefix: Vec<u8>,
    /// The frame that completes the prefix, with the future that it waits for.
    held: Option<(Frame<Bytes>, BoxFuture<()>)>,
}

impl GatedBody {
    /// Looks for the length of the first message in the next data. Once it is known, calls the gate, and returns the
    /// future that reading must wait for, if any.
    fn wait_for(&mut self, data: &Bytes) -> Option<BoxFuture<()>> {
        // After its only call, the gate is gone.
        self.gate.as_ref()?;
        let missing = PREFIX_BYTES - self.prefix.len();
        self.prefix.extend(data.iter().take(missing));
        let [_flag, len @ ..] = <[u8; PREFIX_BYTES]>::try_from(&self.prefix[..]).ok()?;
        let gate = self.gate.take()?;
        gate(u32::from_be_bytes(len) as usize)
    }
}

impl http_body::Body for GatedBody {
    type Data = Bytes;
    type Error = Status;

    /// Passes on the frames of the body. The frame that completes the first message's length is held back until the
    /// future from the gate is ready.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some((_, wait)) = &mut self.held {
                ready!(wait.as_mut().poll(cx));
                return Poll::Ready(self.held.take().map(|(frame, _)| Ok(frame)));
            }
            let frame = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => frame,
                end => return Poll::Ready(end),
            };
            match frame.data_ref().and_then(|data| self.wait_for(data)) {
                Some(wait) => self.held = Some((frame, wait)),
                None => return Poll::Ready(Some(Ok(frame))),
            }
        }
    }
}
