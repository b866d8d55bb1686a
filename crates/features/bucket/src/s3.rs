//! The store in a bucket of S3.
//!
//! `object_store` finds the credentials and signs. The requests are our own, because it takes a response that it does not
//! understand for an empty one.
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{self, Read};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use object_store::path::Path;
use quick_xml::escape::escape;
use quorate_archive::{Page, PageBuilder, Store, StoreError, Upload};
use tokio::runtime::Runtime;

use self::client::{Client, Request};
use self::download::Download;
use self::listing::Listing;
pub(crate) use self::patience::Patience;
use self::response::Document;
use self::upload::S3Upload;
use crate::failure::Failure;
use crate::settings::error;
use crate::{Settings, SettingsError, Usage};

mod access;
mod address;
mod client;
mod download;
mod listing;
pub(crate) mod patience;
mod response;
mod upload;

/// Longest time for a call that moves whole small objects, a part or one page, also if their bytes trickle.
const CALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Largest number of requests at once.
const REQUESTS_MAX: usize = 16;
/// Largest number of objects in one `DeleteObjects`.
const DELETIONS_MAX: usize = 1_000;
/// Ordered names after which a listing counts as ordered. Some servers list in any order, and a few names may be ordered by chance.
const ORDER_PROOF_NAMES: usize = 1000;
/// Largest number of characters of a cause in an error. It may be a server's text.
const ERROR_CHARS_MAX: usize = 300;

pub(crate) struct S3 {
    /// The client, or the reason why there are no credentials.
    client: Result<Client, StoreError>,
    bucket: String,
    prefix: Path,
    usage: Arc<Usage>,
    /// Runs on the threads that call. `None` only while it is dropped.
    runtime: Option<Runtime>,
}

struct Reader<'a> {
    store: &'a S3,
    key: String,
    download: Download<'a>,
    piece: Bytes,
}

impl S3 {
    /// Creates the store, without sending a request. `variable` returns the value of an environment variable, and
    /// `patience` has the timeouts and retries. Missing credentials are not an error here, but fail every later call.
    pub(crate) fn new(
        settings: &Settings,
        bucket: &str,
        prefix: &str,
        variable: &dyn Fn(&str) -> Option<String>,
        patience: Patience,
        usage: Arc<Usage>,
    ) -> Result<Self, SettingsError> {
        let prefix = Path::parse(prefix).map_err(|e| error(format!("bad backup URL: {e}")))?;
        let access = access::read(settings, bucket, variable, patience.first.silence, &usage)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        Ok(Self {
            client: access.map(|access| Client::new(access, patience)),
            bucket: bucket.to_owned(),
            prefix,
            usage,
            runtime: Some(runtime.map_err(|e| error(e.to_string()))?),
        })
    }

    fn client(&self) -> Result<&Client, StoreError> {
        self.client.as_ref().map_err(Clone::clone)
    }

    fn key(&self, name: &str) -> String {
        let name = Path::from(name);
        let path: Path = self.prefix.parts().chain(name.parts()).collect();
        path.into()
    }

    /// Blocks on `call` until it ends, takes longer than `timeout`, or is cancelled through `usage`.
    fn run<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let failed = |text: &str| Err(Failure::Final(text.to_owned()));
        let runtime = self.runtime.as_ref().expect("the store is not dropped");
        runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.usage.cancelled() => failed("the member is shutting down"),
                result = call => result,
                () = tokio::time::sleep(timeout) => failed("the server is too slow"),
            }
        })
    }

    /// Returns the error of an `action` on `key`. The cause may be a server's text, so it is sanitized and shortened.
    fn failed(&self, action: &str, key: &str, failure: &Failure) -> StoreError {
        let cause = failure.to_string();
        let printable = cause.chars().filter(|c| !c.is_control());
        let cause: String = printable.take(ERROR_CHARS_MAX).collect();
        StoreError::Failed(format!(
            "cannot {action} s3://{}/{key}: {cause}",
            self.bucket
        ))
    }

    fn read_failed(&self, key: &str, failure: &Failure) -> StoreError {
        match failure {
            Failure::NoSuchKey => StoreError::NotFound,
            failure => self.failed("read", key, failure),
        }
    }

    /// Calls `visit` with the names below `dir` that sort after `after`, and their sizes, until it breaks. With `groups`, the objects in a
    /// subdirectory are reported as one name that ends in `/`.
    fn visit(
        &self,
        dir: &str,
        after: &str,
        groups: bool,
        visit: &mut dyn FnMut(&str, u64) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let mut prefix = self.key(dir);
        if !prefix.is_empty() {
            prefix.push('/');
        }
        let mut listing = Listing::new(self.client()?, &prefix, after, groups);
        let failed = |failure| self.failed("list", &prefix, &failure);
        while let Some(page) = self
            .run(CALL_TIMEOUT, listing.next_page())
            .map_err(failed)?
        {
            for (name, size) in page {
                if visit(&name, size).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

impl Store for S3 {
    fn create(&self, name: &str, size_bytes: u64) -> Result<Box<dyn Upload + '_>, StoreError> {
        let upload = S3Upload::new(self, self.client()?, self.key(name), size_bytes);
        Ok(Box::new(upload))
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, StoreError> {
        let key = self.key(name);
        let download = self.run(CALL_TIMEOUT, Download::open(self.client()?, &key));
        Ok(Box::new(Reader {
            store: self,
            download: download.map_err(|failure| self.read_failed(&key, &failure))?,
            key,
            piece: Bytes::new(),
        }))
    }

    /// Downloads up to `REQUESTS_MAX` objects at once. Returns one result for each name, in the same order.
    fn read_all(&self, names: &[String]) -> Vec<Result<Bytes, StoreError>> {
        let client = match self.client() {
            Ok(client) => client,
            Err(error) => return vec![Err(error); names.len()],
        };
        let keys: Vec<_> = names.iter().map(|name| self.key(name)).collect();
        let read = async |key: &String| Download::open(client, key).await?.read_to_end().await;
        let mut objects = stream::iter(&keys).map(read).buffered(REQUESTS_MAX);
        let mut results = Vec::new();
        for key in &keys {
            // The stream yields one object for each key, in the order of the keys.
            let object = self.run(CALL_TIMEOUT, objects.try_next());
            let object = object.map(Option::unwrap_or_default);
            match object.map_err(|failure| self.read_failed(key, &failure)) {
                // The remaining downloads would probably wait for the same server and fail too, so all get this error.
                Err(error @ StoreError::Failed(_)) => {
                    results.resize(keys.len(), Err(error));
                    break;
                }
                result => results.push(result),
            }
        }
        results
    }

    fn list(
        &self,
        dir: &str,
        after: &str,
        visit: &mut dyn FnMut(&str, u64),
    ) -> Result<(), StoreError> {
        let after = Path::from(after);
        self.visit(dir, after.as_ref(), false, &mut |name, size_bytes| {
            visit(name, size_bytes);
            ControlFlow::Continue(())
        })
    }

    fn page(&self, dir: &str, after: &str, count: usize) -> Result<Page, StoreError> {
        let mut page = PageBuilder::new(count);
        let mut seen = 0;
        self.visit(dir, after, false, &mut |name, size_bytes| {
            page.add(name, size_bytes);
            seen += 1;
            match page.is_complete() && seen >= ORDER_PROOF_NAMES {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        Ok(page.finish())
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>, StoreError> {
        let mut names = BTreeSet::new();
        self.visit(dir, "", true, &mut |name, _| {
            if let Some((subdir, _)) = name.split_once('/') {
                names.insert(subdir.to_owned());
            }
            ControlFlow::Continue(())
        })?;
        Ok(names.into_iter().collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let client = self.client()?;
        for names in names.chunks(DELETIONS_MAX) {
            let mut keys: Vec<_> = names.iter().map(|name| self.key(name)).collect();
            // Servers without `DeleteObjects` refuse it in many ways, so its error is ignored. The keys that it has not deleted
            // are deleted one by one, which either works or reports the cause.
            let deleted = self.run(CALL_TIMEOUT, delete_objects(client, &keys));
            let deleted = deleted.unwrap_or_default();
            keys.retain(|key| !deleted.contains(key));
            let delete = async |key: &String| delete_object(client, key).await;
            let mut deletions = stream::iter(&keys).map(delete).buffered(REQUESTS_MAX);
            for key in &keys {
                let deletion = self.run(CALL_TIMEOUT, deletions.try_next());
                deletion.map_err(|failure| self.failed("delete", key, &failure))?;
            }
        }
        Ok(())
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

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            let piece = self.store.run(CALL_TIMEOUT, self.download.next_piece());
            let piece = piece.map_err(|failure| self.store.read_failed(&self.key, &failure))?;
            self.piece = piece.unwrap_or_default();
        }
        (&mut self.piece).reader().read(buffer)
    }
}

/// Tries once to delete objects with one request, and returns the keys that the server confirms.
async fn delete_objects(client: &Client, keys: &[String]) -> Result<BTreeSet<String>, Failure> {
    let mut body = format!("<Delete xmlns=\"{}\">", response::NAMESPACE);
    for key in keys {
        let _ = write!(body, "<Object><Key>{}</Key></Object>", escape(key));
    }
    let request = Request::new(Method::POST, "").query("delete", "");
    let request = request.xml(body + "</Delete>");
    let response = client.read(client.send(&request).await?).await?;
    match Document::of(&response) {
        Some(Document::DeleteResult(result)) => {
            Ok(result.deleted.into_iter().map(|entry| entry.key).collect())
        }
        _ => Err(response::refusal(&response)),
    }
}

async fn delete_object(client: &Client, key: &str) -> Result<(), Failure> {
    let request = Request::new(Method::DELETE, key);
    match client.call(&request, response::empty).await {
        Err(Failure::NoSuchKey) => Ok(()),
        result => result,
    }
}
