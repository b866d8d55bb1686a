//! Entries into the private parsers, for the fuzz targets on bytes.
use std::cell::RefCell;
use std::future::poll_fn;

use bytes::Bytes;
use quorate_proto::MessageDescriptor;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;

use crate::close_log::ClientLog;
use crate::gateway::{HttpBody, JsonWriter, ObjectSplitter, RequestBody, SharedIo, read_message};
use crate::http1::serve_with;

/// Sends bytes through a pipe that holds `capacity` of them. Returns target and body of each whole request.
pub async fn http1_requests(sent: &[u8], capacity: usize) -> Vec<(String, Vec<u8>)> {
    let (client, server) = tokio::io::duplex(capacity);
    let (mut responses, mut requests) = tokio::io::split(client);
    let (_stop, stopped) = watch::channel(false);
    let seen = RefCell::new(Vec::new());
    let answer = async |request: hyper::Request<RequestBody>| {
        let (head, mut body) = request.into_parts();
        let mut bytes = Vec::new();
        loop {
            match poll_fn(|cx| body.poll_data(cx)).await {
                Some(Ok(data)) => bytes.extend(data),
                Some(Err(_)) => break,
                None => break seen.borrow_mut().push((head.uri.to_string(), bytes)),
            }
        }
        hyper::Response::new(HttpBody::full(""))
    };
    let log = ClientLog::default();
    let mut sink = tokio::io::sink();
    let serve = async { serve_with(&SharedIo::new(server), &answer, &log, stopped).await };
    let send = async {
        requests.write_all(sent).await?;
        requests.shutdown().await
    };
    // The server may close the connection at any time.
    let _ = tokio::join!(serve, send, tokio::io::copy(&mut responses, &mut sink));
    seen.into_inner()
}

/// Converts JSON to a message.
pub fn read_json(json: &[u8], descriptor: &'static MessageDescriptor) -> Option<Bytes> {
    read_message(json, descriptor).ok()
}

/// Converts a message to JSON, in steps of `step_bytes`.
pub fn write_json(
    mut message: &[u8],
    descriptor: &'static MessageDescriptor,
    step_bytes: usize,
) -> Option<String> {
    let mut text = String::new();
    let mut writer = JsonWriter::new(descriptor, message.len(), &mut text);
    loop {
        let max_len = text.len().saturating_add(step_bytes);
        if writer.write(&mut message, &mut text, max_len).ok()? {
            return Some(text);
        }
    }
}

/// Returns the objects of a body that arrives in pieces of `piece_bytes`, up to the first text that is no object.
pub fn json_objects(body: &[u8], piece_bytes: usize) -> Vec<Bytes> {
    let mut splitter = ObjectSplitter::default();
    let mut objects = Vec::new();
    for piece in body.chunks(piece_bytes) {
        splitter.push(piece);
        while let Some(object) = splitter.next_object() {
            if !object.starts_with(b"{") {
                return objects;
            }
            objects.push(object);
        }
    }
    objects
}
