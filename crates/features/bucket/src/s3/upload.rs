//! The upload of an object, in one request or in parts.
use std::fmt::Write as _;
use std::io::{self, Write};
use std::time::Duration;

use http::{Method, Response};
use quick_xml::escape::partial_escape;
use quorate_archive::{StoreError, Upload};

use super::client::{Client, Request};
use super::response::{self, Document, NAMESPACE};
use super::{CALL_TIMEOUT, S3};

/// Smallest and largest part of an upload, in bytes. Smaller objects, and so all segments, take one request.
const PART_BYTES_MIN: u64 = 17 << 20;
const PART_BYTES_MAX: u64 = 64 << 20;
/// Number of parts from which they get larger. S3 takes 10,000.
const PARTS: u64 = 1_000;
/// Longest time for giving up an upload.
const ABORT_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct S3Upload<'a> {
    store: &'a S3,
    client: &'a Client,
    key: String,
    part_bytes: usize,
    buffer: Vec<u8>,
    /// Id of the upload, from its first full part until it is complete.
    id: Option<String>,
    /// Entity tags of the parts that were sent.
    parts: Vec<String>,
    /// Error with which bytes were lost, so that the object must not appear.
    error: Option<StoreError>,
}

impl<'a> S3Upload<'a> {
    /// Begins an upload of about `size_bytes`, from which the part size is chosen. Sends no request yet.
    pub(super) fn new(store: &'a S3, client: &'a Client, key: String, size_bytes: u64) -> Self {
        let part_bytes = (size_bytes / PARTS).clamp(PART_BYTES_MIN, PART_BYTES_MAX);
        Self {
            store,
            client,
            key,
            part_bytes: usize::try_from(part_bytes).unwrap_or(usize::MAX),
            buffer: Vec::new(),
            id: None,
            parts: Vec::new(),
            error: None,
        }
    }

    /// Sends a request of this upload, with retries. `understand` parses the expected response. After one request has
    /// failed, all later ones fail with its error, so that an object with missing bytes never appears.
    fn call<T>(
        &mut self,
        request: &Request,
        understand: impl Fn(&Response<Vec<u8>>) -> Option<T>,
    ) -> Result<T, StoreError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        let result = self
            .store
            .run(CALL_TIMEOUT, self.client.call(request, understand));
        let result = result.map_err(|failure| self.store.failed("write", &self.key, &failure));
        result.inspect_err(|error| self.error = Some(error.clone()))
    }

    /// Begins a multipart upload, and returns its id.
    fn initiate(&mut self) -> Result<String, StoreError> {
        let request = self
            .client
            .creation(Method::POST, &self.key)
            .query("uploads", "");
        let upload_id_of = |response: &Response<_>| match Document::of(response)? {
            Document::InitiateMultipartUploadResult(result) if !result.upload_id.is_empty() => {
                Some(result.upload_id)
            }
            _ => None,
        };
        let id = self.call(&request, upload_id_of)?;
        self.id = Some(id.clone());
        Ok(id)
    }

    /// Sends the buffer as the next part. The first part begins the multipart upload.
    fn send_part(&mut self) -> Result<(), StoreError> {
        let id = match &self.id {
            Some(id) => id.clone(),
            None => self.initiate()?,
        };
        let request = Request::new(Method::PUT, &self.key)
            .query("partNumber", &(self.parts.len() + 1).to_string())
            .query("uploadId", &id)
            .body(std::mem::take(&mut self.buffer));
        let entity_tag = self.call(&request, response::stored)?;
        self.parts.push(entity_tag);
        Ok(())
    }

    /// Joins the parts of a multipart upload, which makes the object appear.
    fn complete(&mut self, id: &str) -> Result<(), StoreError> {
        let mut body = format!("<CompleteMultipartUpload xmlns=\"{NAMESPACE}\">");
        for (number, tag) in (1_u32..).zip(&self.parts) {
            let tag = partial_escape(tag);
            let _ = write!(
                body,
                "<Part><ETag>{tag}</ETag><PartNumber>{number}</PartNumber></Part>"
            );
        }
        let request = Request::new(Method::POST, &self.key).query("uploadId", id);
        let request = request.xml(body + "</CompleteMultipartUpload>");
        self.call(&request, |response| match Document::of(response)? {
            Document::CompleteMultipartUploadResult {} => Some(()),
            _ => None,
        })?;
        // Without an id, `drop` does not abort the upload.
        self.id = None;
        Ok(())
    }
}

impl Write for S3Upload<'_> {
    /// Buffers bytes up to the part size. A full buffer is sent only when more bytes follow, so that an object of a
    /// single part takes one request.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_bytes {
            self.send_part()?;
            self.buffer.reserve_exact(self.part_bytes);
        }
        let count = bytes.len().min(self.part_bytes - self.buffer.len());
        self.buffer.write(&bytes[..count])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for S3Upload<'_> {
    /// Sends the last part and completes a multipart upload. If no part was sent, stores the buffer with a single
    /// `PUT`.
    fn finish(mut self: Box<Self>) -> Result<(), StoreError> {
        if let Some(id) = self.id.clone() {
            self.send_part()?;
            return self.complete(&id);
        }
        let request = self.client.creation(Method::PUT, &self.key);
        let request = request.body(std::mem::take(&mut self.buffer));
        self.call(&request, response::stored).map(drop)
    }
}

impl Drop for S3Upload<'_> {
    /// Aborts a multipart upload that was not completed.
    fn drop(&mut self) {
        // If this fails too, the parts stay until a lifecycle rule of the bucket removes them.
        if let Some(id) = &self.id {
            let request = Request::new(Method::DELETE, &self.key).query("uploadId", id);
            let _ = self
                .store
                .run(ABORT_TIMEOUT, self.client.call(&request, response::empty));
        }
    }
}
