//! The responses of S3. One that is not understood is a failure: it may come from a proxy, and says nothing about the bucket.
use http::header::{AsHeaderName, ETAG};
use http::{Response, StatusCode};
use serde::Deserialize;

use crate::failure::Failure;

pub(super) const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
/// Codes of errors that pass, whatever their status is.
const TRANSIENT_CODES: [&str; 7] = [
    "IDPCommunicationError",
    "InternalError",
    "OperationAborted",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "Throttling",
];

/// Body of a response, by its root element.
#[derive(Deserialize)]
pub(super) enum Document {
    ListBucketResult(Page),
    InitiateMultipartUploadResult(Initiated),
    CompleteMultipartUploadResult {},
    DeleteResult(Deletions),
    Error(Cause),
    /// An error of STS.
    ErrorResponse {
        #[serde(rename = "Error")]
        cause: Cause,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Page {
    pub(super) is_truncated: bool,
    #[serde(default)]
    pub(super) next_continuation_token: String,
    #[serde(default)]
    pub(super) contents: Vec<Object>,
    #[serde(default)]
    pub(super) common_prefixes: Vec<CommonPrefix>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Object {
    pub(super) key: String,
    pub(super) size: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CommonPrefix {
    pub(super) prefix: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Initiated {
    pub(super) upload_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Deletions {
    #[serde(default)]
    pub(super) deleted: Vec<Deleted>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Deleted {
    pub(super) key: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Cause {
    code: String,
    #[serde(default)]
    message: String,
}

impl Document {
    pub(super) fn of(response: &Response<Vec<u8>>) -> Option<Self> {
        quick_xml::de::from_reader(response.body().trim_ascii()).ok()
    }
}

pub(super) fn header<B>(response: &Response<B>, name: impl AsHeaderName) -> Option<&str> {
    response.headers().get(name)?.to_str().ok()
}

/// Understands a response without a body.
pub(super) fn empty(response: &Response<Vec<u8>>) -> Option<()> {
    let is_done = matches!(response.status(), StatusCode::OK | StatusCode::NO_CONTENT);
    (is_done && response.body().trim_ascii().is_empty()).then_some(())
}

/// Understands the response to the upload of an object or a part, and returns its entity tag.
pub(super) fn stored(response: &Response<Vec<u8>>) -> Option<String> {
    empty(response)?;
    header(response, ETAG).map(str::to_owned)
}

/// Returns the failure for an unexpected response, and classifies it as transient or final. Its text has only the code
/// and the message of the S3 error, because the rest of the body may echo the request, including its session token.
pub(super) fn refusal(response: &Response<Vec<u8>>) -> Failure {
    let status = response.status();
    let Some(Document::Error(cause) | Document::ErrorResponse { cause }) = Document::of(response)
    else {
        return not_understood(status);
    };
    let Cause { code, message } = cause;
    let text = format!("the server returned {code}: {message}");
    match status.as_u16() {
        404 if code == "NoSuchKey" => Failure::NoSuchKey,
        // Timeouts, throttling and server errors are transient, except for 501 Not Implemented.
        408 | 429 | 500 | 502.. => Failure::Transient(text),
        _ if TRANSIENT_CODES.contains(&code.as_str()) => Failure::Transient(text),
        _ => Failure::Final(text),
    }
}

/// Returns the failure for a response that is not a valid S3 response. A proxy may send one, even with status 2xx or
/// 404, while its server restarts, so those statuses count as transient too.
pub(super) fn not_understood(status: StatusCode) -> Failure {
    let text = format!("unexpected response with status {status}");
    match status.as_u16() {
        200..300 | 404 | 408 | 429 | 500 | 502.. => Failure::Transient(text),
        _ => Failure::Final(text),
    }
}
