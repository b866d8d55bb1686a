//! The store in a bucket of S3.
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _};
use quorate_archive::{Store, StoreError, Upload};
use tokio::runtime::Runtime;

use crate::http::{TIMEOUT, root_cause};
use crate::settings::error;
use crate::{Settings, SettingsError, Usage};

mod client;

/// Smallest and largest part of an upload, in bytes. Smaller objects, and so all segments, take one request.
const PART_BYTES_MIN: u64 = 17 << 20;
const PART_BYTES_MAX: u64 = 64 << 20;
/// Number of parts from which they get larger. S3 takes 10,000.
const PARTS: u64 = 1_000;
/// Longest time for a call that reads whole small objects or one page, also if their bytes trickle.
const CALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Largest number of downloads at once.
const DOWNLOADS_MAX: usize = 16;
/// Largest number of characters of a server's text in an error.
const ERROR_CHARS_MAX: usize = 300;

pub(crate) struct S3 {
    /// The client, or the reason why there are no credentials.
    client: Result<AmazonS3, StoreError>,
    prefix: Path,
    usage: Arc<Usage>,
    /// Runs on the threads that call. `None` only while it is dropped.
    runtime: Option<Runtime>,
}

struct S3Upload<'a> {
    store: &'a S3,
    path: Path,
    part_bytes: usize,
    buffer: Vec<u8>,
    /// The upload, from its first full part until it is complete.
    parts: Option<Box<dyn MultipartUpload>>,
}

struct Download<'a> {
    store: &'a S3,
    pieces: BoxStream<'static, object_store::Result<Bytes>>,
    piece: Bytes,
}

impl S3 {
    pub(crate) fn new(
        settings: &Settings,
        bucket: &str,
        prefix: &str,
        variable: &dyn Fn(&str) -> Option<String>,
        usage: Arc<Usage>,
    ) -> Result<Self, SettingsError> {
        let prefix = Path::parse(prefix).map_err(|e| error(format!("bad backup URL: {e}")))?;
        let client = client::build(settings, bucket, variable, Arc::clone(&usage))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        Ok(Self {
            client,
            prefix,
            usage,
            runtime: Some(runtime.map_err(|e| error(e.to_string()))?),
        })
    }

    fn client(&self) -> Result<&AmazonS3, StoreError> {
        self.client.as_ref().map_err(Clone::clone)
    }

    fn path(&self, name: &str) -> Path {
        let name = Path::from(name);
        self.prefix.parts().chain(name.parts()).collect()
    }

    /// Runs a call until it ends, takes longer than `timeout`, or is cancelled.
    fn run<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        let failed = |text: &str| Err(StoreError::Failed(text.to_owned()));
        let runtime = self.runtime.as_ref().expect("the store is not dropped");
        runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.usage.cancelled() => failed("the member stops"),
                result = call => result.map_err(store_error),
                () = tokio::time::sleep(timeout) => failed("the server has stopped sending"),
            }
        })
    }
}

impl Store for S3 {
    fn create(&self, name: &str, size_bytes: u64) -> Result<Box<dyn Upload + '_>, StoreError> {
        self.client()?;
        let part_bytes = (size_bytes / PARTS).clamp(PART_BYTES_MIN, PART_BYTES_MAX);
        Ok(Box::new(S3Upload {
            store: self,
            path: self.path(name),
            part_bytes: usize::try_from(part_bytes).unwrap_or(usize::MAX),
            buffer: Vec::new(),
            parts: None,
        }))
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, StoreError> {
        let object = self.run(CALL_TIMEOUT, self.client()?.get(&self.path(name)))?;
        Ok(Box::new(Download {
            store: self,
            pieces: object.into_stream(),
            piece: Bytes::new(),
        }))
    }

    fn read_all(&self, names: &[String]) -> Vec<Result<Bytes, StoreError>> {
        let read = async |name: &String| {
            let path = self.path(name);
            let object = self.client()?.get(&path).await.map_err(store_error)?;
            object.bytes().await.map_err(store_error)
        };
        let all = stream::iter(names).map(read).buffered(DOWNLOADS_MAX);
        let results = self.run(CALL_TIMEOUT, async { Ok(all.collect().await) });
        results.unwrap_or_else(|error| vec![Err(error); names.len()])
    }

    fn list(
        &self,
        dir: &str,
        after: &str,
        visit: &mut dyn FnMut(&str, u64),
    ) -> Result<(), StoreError> {
        let (client, path) = (self.client()?, self.path(dir));
        let mut objects = match after {
            "" => client.list(Some(&path)),
            after => client.list_with_offset(Some(&path), &self.path(&format!("{dir}/{after}"))),
        };
        while let Some(object) = self.run(8 * TIMEOUT, objects.try_next())? {
            let name = object.location.as_ref().strip_prefix(path.as_ref());
            if let Some(name) = name.and_then(|name| name.strip_prefix('/')) {
                visit(name, object.size);
            }
        }
        Ok(())
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>, StoreError> {
        let path = self.path(dir);
        let listed = self.run(8 * TIMEOUT, self.client()?.list_with_delimiter(Some(&path)))?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        let mut deleted = self.client()?.delete_stream(stream::iter(paths).boxed());
        loop {
            match self.run(CALL_TIMEOUT, deleted.try_next()) {
                Ok(None) => return Ok(()),
                Ok(Some(_)) | Err(StoreError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        // Resolving a host name may take long, and nothing waits for the result.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl S3Upload<'_> {
    fn send_part(&mut self) -> Result<(), StoreError> {
        let (store, part) = (self.store, std::mem::take(&mut self.buffer));
        let parts = match &mut self.parts {
            Some(parts) => parts,
            none => {
                none.insert(store.run(CALL_TIMEOUT, store.client()?.put_multipart(&self.path))?)
            }
        };
        store.run(CALL_TIMEOUT, parts.put_part(part.into()))
    }
}

impl Write for S3Upload<'_> {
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
    fn finish(mut self: Box<Self>) -> Result<(), StoreError> {
        let store = self.store;
        if self.parts.is_some() {
            self.send_part()?;
        }
        let rest = std::mem::take(&mut self.buffer);
        match &mut self.parts {
            None => store.run(CALL_TIMEOUT, store.client()?.put(&self.path, rest.into()))?,
            Some(parts) => store.run(CALL_TIMEOUT, parts.complete())?,
        };
        self.parts = None;
        Ok(())
    }
}

impl Drop for S3Upload<'_> {
    fn drop(&mut self) {
        // If this fails too, the parts stay until a lifecycle rule of the bucket removes them.
        if let Some(parts) = &mut self.parts {
            let _ = self.store.run(TIMEOUT, parts.abort());
        }
    }
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.store.run(4 * TIMEOUT, self.pieces.try_next())? {
                Some(piece) => self.piece = piece,
                None => return Ok(0),
            }
        }
        (&mut self.piece).reader().read(buffer)
    }
}

/// Keeps only the cause of an error. A server's response may repeat the request, with its token.
#[expect(clippy::needless_pass_by_value, reason = "it is for `map_err`")]
fn store_error(error: object_store::Error) -> StoreError {
    let text = root_cause(&error).to_string();
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        rest.split('<').next()
    };
    let code = element("Code");
    if matches!(error, object_store::Error::NotFound { .. }) && code != Some("NoSuchBucket") {
        return StoreError::NotFound;
    }
    let cause = match (code, element("Message")) {
        (Some(code), message) => format!("the server refuses: {code}: {}", message.unwrap_or("")),
        (None, _) => text.split('<').next().unwrap_or_default().to_owned(),
    };
    let printable = cause.chars().filter(|c| !c.is_control());
    StoreError::Failed(printable.take(ERROR_CHARS_MAX).collect())
}
