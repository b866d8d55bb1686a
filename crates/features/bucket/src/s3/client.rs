//! Signs and sends requests, follows redirects, and repeats after a failure that may pass.
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, LOCATION};
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;
use md5::{Digest as _, Md5};
use object_store::aws::AwsAuthorizer;
use object_store::client::HttpRequest;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use url::Url;

use super::access::{Access, is_printable};
use super::address::may_follow;
use super::patience::{Attempts, Limits, Patience};
use super::response::{Document, header, refusal};
use crate::failure::Failure;
use crate::http::read_document;

/// Characters that are escaped in a query and in a path. Source: Amazon's Signature Version 4, `UriEncode`.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');
/// Largest number of redirects of one request.
const REDIRECTS_MAX: usize = 3;

pub(super) struct Client {
    access: Access,
    patience: Patience,
    /// True once the server has sent a valid S3 response, which shows that the address is right.
    has_answered: AtomicBool,
}

/// A request before it is signed.
pub(super) struct Request {
    method: Method,
    /// Path below the bucket, escaped. Empty for the bucket itself.
    path: String,
    /// Parameters with their values, escaped.
    query: Vec<String>,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
}

impl Request {
    /// Creates a request for the object `key`, or for the bucket itself if `key` is empty.
    pub(super) fn new(method: Method, key: &str) -> Self {
        let slash = if key.is_empty() { "" } else { "/" };
        Self {
            method,
            path: format!("{slash}{}", utf8_percent_encode(key, IN_PATH)),
            query: Vec::new(),
            headers: Vec::new(),
            body: Bytes::new(),
        }
    }

    pub(super) fn query(mut self, name: &str, value: &str) -> Self {
        self.query.push(match value {
            "" => name.to_owned(),
            value => format!("{name}={}", utf8_percent_encode(value, IN_QUERY)),
        });
        self
    }

    pub(super) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    /// Sets the body, with the checksum that Object Lock and `DeleteObjects` demand. Of all checksums, this one is the oldest.
    pub(super) fn body(mut self, body: Vec<u8>) -> Self {
        let checksum = STANDARD.encode(Md5::digest(&body));
        self.body = body.into();
        self.header("content-md5", &checksum)
    }

    pub(super) fn xml(self, body: String) -> Self {
        self.header("content-type", "application/xml")
            .body(body.into())
    }
}

impl Client {
    pub(super) fn new(access: Access, patience: Patience) -> Self {
        Self {
            access,
            patience,
            has_answered: AtomicBool::new(false),
        }
    }

    pub(super) fn limits(&self) -> Limits {
        match self.has_answered.load(Ordering::Relaxed) {
            true => self.patience.later,
            false => self.patience.first,
        }
    }

    /// Returns a request that creates an object. With a KMS key, it has the headers for server-side encryption
    /// (SSE-KMS).
    pub(super) fn creation(&self, method: Method, key: &str) -> Request {
        let request = Request::new(method, key);
        match self.access.kms_key.as_str() {
            "" => request,
            kms_key => request
                .header("x-amz-server-side-encryption", "aws:kms")
                .header("x-amz-server-side-encryption-aws-kms-key-id", kms_key),
        }
    }

    /// Sends a request with retries. `understand` parses the response, and returns `None` if it is an error or unexpected.
    pub(super) async fn call<T>(
        &self,
        request: &Request,
        understand: impl Fn(&Response<Vec<u8>>) -> Option<T>,
    ) -> Result<T, Failure> {
        let attempt = async || {
            let response = self.read(self.send(request).await?).await?;
            understand(&response).ok_or_else(|| refusal(&response))
        };
        self.repeat(attempt).await
    }

    /// Retries `attempt` until it succeeds, fails permanently, or has reached the limits. A success sets
    /// `has_answered`, so that later requests use the limits for a server that is known to work.
    pub(super) async fn repeat<T>(
        &self,
        attempt: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut attempts = Attempts::begin();
        loop {
            match attempt().await {
                Ok(value) => {
                    self.has_answered.store(true, Ordering::Relaxed);
                    return Ok(value);
                }
                Err(failure) => attempts.pause(self.limits(), failure).await?,
            }
        }
    }

    /// Sends a request without retries, but follows safe redirects. Returns the head of a response with a status of success.
    pub(super) async fn send(&self, request: &Request) -> Result<Response<Incoming>, Failure> {
        let mut url = self.access.bucket_url.clone();
        let path = [url.path().trim_end_matches('/'), &request.path].concat();
        url.set_path(&path);
        let query = request.query.join("&");
        url.set_query((!query.is_empty()).then_some(&query));
        for _ in 0..=REDIRECTS_MAX {
            let signed = self.sign(request, &url).await?;
            let response = self.access.http.send(signed, self.limits().silence).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            let response = self.read(response).await?;
            let keeps_method = matches!(
                response.status(),
                StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
            );
            let location = header(&response, LOCATION).and_then(|location| url.join(location).ok());
            match location {
                Some(target) if keeps_method && may_follow(&url, &target, &request.path) => {
                    url = target
                }
                _ => return Err(self.failure(&response, location)),
            }
        }
        Err(Failure::Final("too many redirects".to_owned()))
    }

    /// Reads the body of a response that is no object.
    pub(super) async fn read(
        &self,
        response: Response<Incoming>,
    ) -> Result<Response<Vec<u8>>, Failure> {
        read_document(response, self.limits().silence).await
    }

    /// Returns the failure for a response without a status of success, with advice if the region or the endpoint is
    /// wrong. `location` is the target of a redirect.
    fn failure(&self, response: &Response<Vec<u8>>, location: Option<Url>) -> Failure {
        // Even an S3 error document shows that the address leads to an S3 server.
        if Document::of(response).is_some() {
            self.has_answered.store(true, Ordering::Relaxed);
        }
        let status = response.status();
        let other_region =
            header(response, "x-amz-bucket-region").filter(|region| *region != self.access.region);
        let may_be_wrong_region = status.is_redirection() || status == StatusCode::BAD_REQUEST;
        if may_be_wrong_region && let Some(region) = other_region {
            return Failure::Final(format!(
                "the bucket is in region {region} (set --backup-region); {}",
                refusal(response)
            ));
        }
        if status.is_redirection()
            && let Some(target) = location
        {
            return Failure::Final(format!(
                "not following the redirect ({status}) to {}; check --backup-endpoint",
                target.origin().ascii_serialization()
            ));
        }
        refusal(response)
    }

    /// Fetches the credentials, and builds the HTTP request for `url` with Amazon's Signature Version 4.
    async fn sign(&self, request: &Request, url: &Url) -> Result<HttpRequest, Failure> {
        let credential = self.access.credentials.get_credential().await;
        let credential = credential.map_err(|error| match Failure::of(&error, Failure::Final) {
            Failure::Transient(why) => Failure::Transient(format!("cannot get credentials: {why}")),
            why => Failure::Final(format!("cannot get credentials: {why}")),
        })?;
        // `object_store` panics on a value that does not fit into a header.
        let is_token_printable = credential.token.as_deref().is_none_or(is_printable);
        if !is_printable(&credential.key_id) || !is_token_printable {
            return Err(Failure::Final("the credentials are malformed".to_owned()));
        }
        let mut builder = http::Request::builder()
            .method(&request.method)
            .uri(url.as_str());
        for (name, value) in &request.headers {
            builder = builder.header(*name, value);
        }
        if matches!(request.method, Method::PUT | Method::POST) {
            builder = builder.header(CONTENT_LENGTH, request.body.len());
        }
        let signed = builder.body(request.body.clone().into());
        let mut signed = signed.map_err(|error| Failure::of(&error, Failure::Final))?;
        let authorizer = AwsAuthorizer::new(&credential, "s3", &self.access.region);
        let authorized = authorizer.try_authorize(&mut signed, None);
        authorized.map_err(|error| Failure::of(&error, Failure::Final))?;
        Ok(signed)
    }
}
