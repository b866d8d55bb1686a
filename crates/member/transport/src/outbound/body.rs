//! Bodies of HTTP requests.
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::mpsc;

/// Body of a request.
pub(crate) enum RequestBody {
    /// Complete body, sent with its length.
    Whole(Option<Bytes>),
    /// Snapshot, sent in chunks while it is being read.
    Snapshot(Box<SnapshotBody>),
}

impl From<Bytes> for RequestBody {
    fn from(bytes: Bytes) -> Self {
        RequestBody::Whole((!bytes.is_empty()).then_some(bytes))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            RequestBody::Whole(bytes) => Poll::Ready(bytes.take().map(|b| Ok(Frame::data(b)))),
            RequestBody::Snapshot(body) => body.poll_piece(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, RequestBody::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            RequestBody::Whole(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |b| b.len() as u64))
            }
            RequestBody::Snapshot(_) => SizeHint::default(),
        }
    }
}

/// Body of a snapshot: the raft message, followed by the image in chunks.
pub(crate) struct SnapshotBody {
    head: Option<Bytes>,
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    /// Checksum of the sent bytes, if it follows the image.
    hasher: Option<crc32fast::Hasher>,
}

impl SnapshotBody {
    /// Creates a body from the encoded raft message `head` and the chunks of the image. If `checksummed`, a crc32 ends
    /// it.
    pub(crate) fn new(
        head: Bytes,
        pieces: mpsc::Receiver<io::Result<Bytes>>,
        checksummed: bool,
    ) -> Self {
        Self {
            head: Some(head),
            pieces,
            hasher: checksummed.then(crc32fast::Hasher::new),
        }
    }

    /// Polls the next part of the body: the raft message, then each chunk of the image, then the checksum if there is
    /// one.
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let piece = match self.head.take() {
            Some(head) => Some(Ok(head)),
            None => std::task::ready!(self.pieces.poll_recv(cx)),
        };
        match piece {
            Some(Ok(piece)) => {
                if let Some(hasher) = &mut self.hasher {
                    hasher.update(&piece);
                }
                Poll::Ready(Some(Ok(Frame::data(piece))))
            }
            Some(Err(error)) => {
                // An incomplete image gets no checksum, so that the receiver detects the failure.
                self.hasher = None;
                Poll::Ready(Some(Err(error)))
            }
            None => {
                let Some(hasher) = self.hasher.take() else {
                    return Poll::Ready(None);
                };
                let checksum = Bytes::copy_from_slice(&hasher.finalize().to_be_bytes());
                Poll::Ready(Some(Ok(Frame::data(checksum))))
            }
        }
    }
}
