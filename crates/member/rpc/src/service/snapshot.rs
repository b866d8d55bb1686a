//! The method `Maintenance.Snapshot`: streams the database as etcd's image.
use std::io::Read as _;
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use quorate_auth::Operation;
use quorate_background::Throttle;
use quorate_core::{BboltEncoder, BboltSizer, ImageError, ImageHash};
use quorate_frontend::{Call, Code, Message, RequestStream, ResponseSink, Status};
use quorate_proto::etcdserverpb as pb;

use super::context::{Context, decode};
use crate::encode::{self, Header};

/// Number of image bytes in a message.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/maintenance.go `snapshotSendBufferSize`.
const CHUNK_BYTES: usize = 32 << 10;
/// Maximum number of messages that one background step creates. Each snapshot in progress has as many in memory. The
/// number is small because other calls wait while messages are written to a client that reads fast.
const CHUNKS_MAX: usize = 8;

/// Image that is being sent.
struct OutgoingSnapshot {
    image: BboltEncoder,
    hash: ImageHash,
    remaining: u64,
    version: String,
    /// Header of each message, if the reported version has one.
    header: Option<Header>,
}

/// Handles `Snapshot`: sends the database as a bbolt image in messages of up to `CHUNK_BYTES`, then the hash of the image.
///
/// Creates no messages before the client has room for them, and reads nothing on the connection thread.
pub(super) async fn serve(
    context: Rc<Context>,
    call: Call,
    mut inbound: RequestStream,
    outbound: ResponseSink,
) -> Result<(), Status> {
    let _: pb::SnapshotRequest = decode(inbound.only().await?)?;
    let identity = context.identity(&call).await?;
    context.authorize(&identity, &Operation::Maintenance)?;
    context.withheld.check_all()?;
    let begun = Instant::now();
    let background = &context.resources.background;
    let mut throttle = Throttle::new(context.handles.view.clone());
    // The header is created before the read transaction, so that the image has at least the header's revision.
    let header = context
        .header_since_3_8()
        .map(|header| context.whole_header(header.revision));
    let txn = context.handles.live.backend().read();
    let txn = txn.map_err(|e| image_error_status(e.into()))?;
    let mut sizer = BboltSizer::new(txn.into_pass("snapshot for a client"));
    // The first pass measures the image, because each message carries the number of remaining bytes.
    loop {
        let (returned_sizer, has_more) = background
            .run_step(&mut throttle, sizer, BboltSizer::step)
            .await?;
        sizer = returned_sizer;
        if !has_more.map_err(image_error_status)? {
            break;
        }
    }
    let begin = move || OutgoingSnapshot::new(sizer, header);
    let snapshot = context.file_reads.run(call.origin(), begin).await?;
    let mut snapshot = snapshot.map_err(image_error_status)?;
    while snapshot.remaining > 0 {
        let (returned_snapshot, chunks) = background
            .run_step(&mut throttle, snapshot, OutgoingSnapshot::step)
            .await?;
        snapshot = returned_snapshot;
        for chunk in chunks? {
            outbound.send(chunk).await?;
        }
    }
    let hash = std::mem::take(&mut snapshot.hash).finish();
    let last = snapshot.message(Bytes::copy_from_slice(&hash));
    outbound.send(last).await?;
    context.registry.maintenance().snapshot_written(begun);
    Ok(())
}

impl OutgoingSnapshot {
    /// Begins to encode the image that `sizer` has measured completely. May read the database file.
    fn new(sizer: BboltSizer, header: Option<Header>) -> Result<Self, ImageError> {
        let image = sizer.finish()?;
        Ok(Self {
            remaining: image.image_bytes(),
            version: image.storage_version()?,
            hash: ImageHash::default(),
            image,
            header,
        })
    }

    /// Reads the next bytes of the image, adds them to its hash, and encodes them as up to `CHUNKS_MAX` messages.
    fn step(&mut self) -> Result<Vec<Message>, Status> {
        let mut chunks = Vec::new();
        while self.remaining > 0 && chunks.len() < CHUNKS_MAX {
            let remaining = usize::try_from(self.remaining).unwrap_or(usize::MAX);
            let bytes = remaining.min(CHUNK_BYTES);
            let mut blob = vec![0; bytes];
            let read = self.image.read_exact(&mut blob);
            read.map_err(|e| Status::new(Code::Unknown, e.to_string()))?;
            self.hash.update(&blob);
            self.remaining -= u64::try_from(bytes).unwrap_or(u64::MAX);
            chunks.push(self.message(blob.into()));
        }
        Ok(chunks)
    }

    /// Encodes a `SnapshotResponse` with `blob`, and with the number of image bytes that follow it.
    fn message(&self, blob: Bytes) -> Message {
        let response = pb::SnapshotResponse {
            header: self.header.map(|header| header.public),
            remaining_bytes: self.remaining,
            blob,
            version: self.version.clone(),
        };
        match self.header {
            Some(header) => encode::response(&response, header.leader_id),
            None => Message::encode(&response),
        }
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "it stands at the end of the error's way"
)]
fn image_error_status(error: ImageError) -> Status {
    Status::new(Code::Unknown, error.to_string())
}
