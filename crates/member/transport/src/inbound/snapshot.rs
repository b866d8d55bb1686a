//! Receives snapshots: a raft message, followed by the database image or its replacement, which goes to an [`SnapshotStore`].
//!
//! [`receive`] handles the leader's request. It writes the bytes to a new file of the store, makes it durable, and passes the
//! message and the file to [`Receiver::snapshot`](crate::Receiver::snapshot). Only then does the leader get its response. In the
//! server, all these calls end in `node/src/storage/snapshot/receiver.rs`.
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use tokio::sync::mpsc;

use super::raft::{check_message, is_paused, requires_checksum};
use super::response::{ErrorResponse, HttpResponse, error, method_not_allowed, no_content};
use super::route::{add_remote_from_request, check_sender, next_data};
use crate::codec::{Decoder, StreamKind};
use crate::headers::{CLUSTER_ID, SERVER_FROM, TRAILING, checksum_in, id_in};
use crate::metrics::{Counters, Gauge};
use crate::shared::Shared;
use crate::{Error, SnapshotFile, SnapshotFormat, SnapshotStore};

/// Maximum size in bytes of the message before an image.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/http.go `snapshotLimitByte`.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Maximum number of snapshots received at the same time, because each uses a blocking thread. Additional ones are rejected, and
/// the sender repeats them.
pub(crate) const INCOMING_SNAPSHOTS_MAX: usize = 4;

/// Maximum number of chunks that are queued for the writing thread.
const PIECES_AHEAD_MAX: usize = 8;

/// Handles `POST /raft/snapshot`: receives a snapshot.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/http.go `snapshotHandler`.
pub(super) async fn receive(shared: &Arc<Shared>, request: Request<Incoming>) -> HttpResponse {
    let unknown_sender = shared.registry.of_sender(None);
    if request.method() != Method::POST {
        unknown_sender.snapshot_receive_failures.add(1);
        return method_not_allowed(Some("POST"));
    }
    let mut answer = match check_sender(shared, &request) {
        Ok(()) => receive_snapshot(shared, request).await,
        Err(refused) => {
            unknown_sender.snapshot_receive_failures.add(1);
            *refused
        }
    };
    let headers = answer.headers_mut();
    headers.insert(CLUSTER_ID, shared.identity.cluster.clone());
    answer
}

/// Reads and checks the raft message of a snapshot, stores the image that follows it, hands both to the receiver, and
/// returns the HTTP response. An unknown sender is added as a remote first, so that raft's reply can reach it.
async fn receive_snapshot(shared: &Arc<Shared>, request: Request<Incoming>) -> HttpResponse {
    let began = Instant::now();
    add_remote_from_request(shared, &request);
    let sender_in_header = id_in(request.headers(), SERVER_FROM);
    let checksummed = match checksum_in(request.headers()) {
        Ok(None) => false,
        Ok(Some(value)) if *value == TRAILING => true,
        _ => return error(StatusCode::BAD_REQUEST, "headers of a snapshot"),
    };
    let mut checksum = ChecksumReader::new(checksummed);
    let mut body = request.into_body();
    let (message, image_start) = match read_message(shared, &mut body, &mut checksum).await {
        Ok(read) => read,
        Err(cause) => {
            let unknown_sender = shared.registry.of_sender(None);
            unknown_sender.received_failures.add(1);
            unknown_sender.snapshot_receive_failures.add(1);
            tracing::warn!(error = %cause, "failed to decode Raft message");
            return error(StatusCode::BAD_REQUEST, decode_error_text(&cause));
        }
    };
    let from = MemberId(message.from());
    let counters = shared.registry.of_sender(Some(from));
    let checked = check(shared, &message)
        .and_then(|()| checksum.check_present(shared, from, sender_in_header));
    if let Err(refused) = checked {
        counters.snapshot_receive_failures.add(1);
        return *refused;
    }
    if is_paused(shared, from) {
        return error(StatusCode::SERVICE_UNAVAILABLE, "paused");
    }
    let index = message.snapshot_index();
    tracing::info!(
        "remote-snapshot-sender-id" = %from,
        "incoming-snapshot-index" = index,
        "receiving database snapshot"
    );
    let _inflight = Gauge::increment(&counters, |counters| &counters.snapshots_being_received);
    match store(shared, body, image_start, checksum, message, &counters).await {
        Ok(form) => {
            let took = began.elapsed();
            tracing::info!(
                "remote-snapshot-sender-id" = %from,
                "incoming-snapshot-index" = index,
                %form,
                "download-took" = ?took,
                "received and saved database snapshot"
            );
            counters.record_snapshot_received(took);
            no_content()
        }
        Err(cause) => {
            counters.snapshot_receive_failures.add(1);
            tracing::warn!(
                "remote-snapshot-sender-id" = %from,
                "incoming-snapshot-index" = index,
                error = %cause,
                "failed to save incoming database snapshot"
            );
            let text = format!("failed to save KV snapshot ({cause})");
            error(StatusCode::INTERNAL_SERVER_ERROR, text)
        }
    }
}

/// Returns etcd's error text for a message that could not be decoded.
fn decode_error_text(cause: &Error) -> String {
    let text = match cause {
        Error::TooLarge { .. } => "rafthttp: error limit exceeded".to_owned(),
        Error::Closed => "unexpected EOF".to_owned(),
        cause => cause.to_string(),
    };
    format!("failed to decode raft message ({text})")
}

/// Rejects a message, before anything is stored, unless it is a `MsgSnap` with an index, for this member, and from a member
/// that was not removed.
fn check(shared: &Shared, message: &Message) -> Result<(), ErrorResponse> {
    if message.r#type() != MessageType::MsgSnap {
        let refused = error(StatusCode::BAD_REQUEST, "wrong raft message type");
        return Err(Box::new(refused));
    }
    check_message(shared, message).map_err(|why| {
        let text = format!("failed to process raft message ({why})");
        Box::new(error(StatusCode::INTERNAL_SERVER_ERROR, text))
    })?;
    if message.snapshot_index() == 0 {
        let text = "failed to decode raft message (no index)";
        return Err(Box::new(error(StatusCode::BAD_REQUEST, text)));
    }
    Ok(())
}

/// Reads the raft message at the start of a snapshot's body, and adds the received bytes to `checksum`. Also returns
/// the image bytes that were read with the message.
async fn read_message(
    shared: &Shared,
    body: &mut Incoming,
    checksum: &mut ChecksumReader,
) -> Result<(Message, Bytes), Error> {
    // The decoder needs the sender's id only on `MsgApp` streams.
    let unknown_sender = MemberId(0);
    let mut decoder = Decoder::new(
        StreamKind::Message,
        shared.identity.member_id,
        unknown_sender,
    )
    .with_limit(MESSAGE_BYTES_MAX);
    loop {
        if let Some(message) = decoder.next()? {
            return Ok((message, decoder.into_rest()));
        }
        match next_data(body, shared.config.snapshot_timeout).await? {
            Some(data) => decoder.push(checksum.take_payload(&data)),
            None => return Err(Error::Closed),
        }
    }
}

/// Removes the checksum from the end of the received bytes and verifies it, if there is one.
struct ChecksumReader {
    hasher: Option<crc32fast::Hasher>,
    /// Last received bytes, which may be the checksum.
    tail: BytesMut,
}

impl ChecksumReader {
    const BYTES: usize = 4;

    fn new(checksummed: bool) -> Self {
        Self {
            hasher: checksummed.then(crc32fast::Hasher::new),
            tail: BytesMut::new(),
        }
    }

    /// Rejects a snapshot without a checksum from a member that supports checksums.
    fn check_present(
        &self,
        shared: &Shared,
        from: MemberId,
        sender_in_header: Option<MemberId>,
    ) -> Result<(), ErrorResponse> {
        if self.hasher.is_none() && requires_checksum(shared, from, sender_in_header) {
            let refused = error(StatusCode::BAD_REQUEST, "snapshot without a checksum");
            return Err(Box::new(refused));
        }
        Ok(())
    }

    /// Adds received bytes to the checksum, and returns them. The last `BYTES` bytes are held back until more arrive,
    /// because they may be the checksum itself.
    fn take_payload(&mut self, data: &Bytes) -> Bytes {
        let Some(hasher) = &mut self.hasher else {
            return data.clone();
        };
        self.tail.extend_from_slice(data);
        let payload_len = self.tail.len().saturating_sub(Self::BYTES);
        let payload = self.tail.split_to(payload_len).freeze();
        hasher.update(&payload);
        payload
    }

    /// Fails if the body had to end with a checksum and its last bytes do not match. Call it at the end of the body.
    fn verify(self) -> Result<(), Error> {
        let expected = self.hasher.map(|hasher| hasher.finalize().to_be_bytes());
        if expected.is_some_and(|expected| self.tail[..] != expected) {
            return Err(Error::Malformed("checksum of a snapshot"));
        }
        Ok(())
    }
}

/// Returns true if the body of a snapshot matches the checksum at its end. The body is processed in chunks of `piece_bytes`.
pub(crate) fn has_valid_checksum(body: &[u8], piece_bytes: usize) -> bool {
    let mut checksum = ChecksumReader::new(true);
    for piece in body.chunks(piece_bytes.max(1)) {
        checksum.take_payload(&Bytes::copy_from_slice(piece));
    }
    checksum.verify().is_ok()
}

/// Command for the writing thread.
enum WriteCommand {
    Data(Bytes),
    /// The body ended and its checksum is correct.
    End,
}

/// Stores an image, passes it to the receiver with its message, and returns its format. An incomplete image is removed. Fails
/// at once if too many snapshots are being received.
///
/// `image_start` was already read from `body` together with the message.
async fn store(
    shared: &Shared,
    mut body: Incoming,
    image_start: Bytes,
    mut checksum: ChecksumReader,
    message: Message,
    counters: &Counters,
) -> Result<SnapshotFormat, Error> {
    let Ok(_permit) = shared.snapshot_permits.try_acquire() else {
        return Err(Error::Io(io::Error::new(
            io::ErrorKind::ResourceBusy,
            "too many snapshots are being received",
        )));
    };
    let (pieces, queue) = mpsc::channel(PIECES_AHEAD_MAX);
    let images = Arc::clone(&shared.store);
    let receiver = Arc::clone(&shared.receiver);
    let writing = shared.threads.run(move || {
        let file = write(&*images, queue)?;
        let form = file.form();
        // Deliver on the writing thread, which cannot be cancelled like the request. Otherwise an image could be kept
        // on disk without the receiver learning of it.
        file.deliver(message, &*receiver).map(|()| form)
    });
    let transfer = async move {
        let mut next_piece = Some(image_start);
        while let Some(piece) = next_piece {
            counters.received_bytes.add(piece.len() as u64);
            if !piece.is_empty() {
                let sent = pieces.send(WriteCommand::Data(piece)).await;
                if sent.is_err() {
                    // The channel is closed only if the writing thread failed. That thread returns the error.
                    return Ok(());
                }
            }
            let data = next_data(&mut body, shared.config.snapshot_timeout).await?;
            next_piece = data.map(|data| checksum.take_payload(&data));
        }
        checksum.verify()?;
        let _ = pieces.send(WriteCommand::End).await;
        Ok(())
    };
    let transferred: Result<(), Error> = transfer.await;
    // The channel is closed now, so the writing thread stops. Wait for it even after a failed transfer, so that the
    // incomplete image is removed before the response is sent.
    let written = writing.await.map_err(|_| Error::Stopped)?;
    transferred?;
    Ok(written?)
}

/// Writes the queued chunks to a new file, and returns it. Blocks the thread. Fails if there are no bytes, or the queue closes
/// before `End`.
fn write(
    images: &dyn SnapshotStore,
    mut queue: mpsc::Receiver<WriteCommand>,
) -> io::Result<Box<dyn SnapshotFile>> {
    let mut image = images.create()?;
    let mut is_empty = true;
    loop {
        match queue.blocking_recv() {
            Some(WriteCommand::Data(data)) => {
                image.append(&data)?;
                is_empty = false;
            }
            Some(WriteCommand::End) if is_empty => {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "no image"));
            }
            Some(WriteCommand::End) => return Ok(image),
            None => {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the snapshot is truncated",
                ));
            }
        }
    }
}
