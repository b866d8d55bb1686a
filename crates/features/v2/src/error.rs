//! Errors, and their form in a response.

use quorate_go_std::json::push_string;

/// Code of an error of `/v2/keys`.
///
/// Source: etcd v3.4.16 etcdserver/api/v2error/error.go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// The node or one of its ancestors is missing.
    KeyNotFound = 100,
    /// A condition does not hold.
    CompareFailed = 101,
    /// The node is a directory.
    NotFile = 102,
    /// An ancestor is a file.
    NotDirectory = 104,
    /// The node exists.
    NodeExists = 105,
    /// The root cannot be changed.
    RootReadOnly = 107,
    /// The directory has children.
    DirectoryNotEmpty = 108,
    /// The caller lacks the permission.
    Unauthorized = 110,
    /// `prevValue` is empty.
    PrevValueRequired = 201,
    /// `ttl` is not a number.
    TtlNotNumber = 202,
    /// An index is not a number.
    IndexNotNumber = 203,
    /// Another parameter is invalid, or the path exceeds a limit.
    InvalidField = 209,
    /// The form cannot be decoded.
    InvalidForm = 210,
    /// A refresh has a value.
    RefreshValue = 211,
    /// A refresh has no TTL.
    RefreshTtlRequired = 212,
    /// The cluster could not serve the request. A write may still be applied.
    RaftInternal = 300,
    /// The history no longer has the requested index.
    EventIndexCleared = 401,
}

impl ErrorCode {
    fn status_and_message(self) -> (u16, &'static str) {
        match self {
            Self::KeyNotFound => (404, "Key not found"),
            Self::CompareFailed => (412, "Compare failed"),
            Self::NotFile => (403, "Not a file"),
            Self::NotDirectory => (400, "Not a directory"),
            Self::NodeExists => (412, "Key already exists"),
            Self::RootReadOnly => (400, "Root is read only"),
            Self::DirectoryNotEmpty => (403, "Directory not empty"),
            Self::Unauthorized => (401, "The request requires user authentication"),
            Self::PrevValueRequired => (400, "PrevValue is Required in POST form"),
            Self::TtlNotNumber => (400, "The given TTL in POST form is not a number"),
            Self::IndexNotNumber => (400, "The given index in POST form is not a number"),
            Self::InvalidField => (400, "Invalid field"),
            Self::InvalidForm => (400, "Invalid POST form"),
            Self::RefreshValue => (400, "Value provided on refresh"),
            Self::RefreshTtlRequired => (400, "A TTL must be provided on refresh"),
            Self::RaftInternal => (500, "Raft Internal Error"),
            Self::EventIndexCleared => {
                (400, "The event in requested index is outdated and cleared")
            }
        }
    }
}

/// Error of a v2 request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Error of `/v2/keys`.
    #[error("{} ({})", .code.status_and_message().1, String::from_utf8_lossy(.cause))]
    Key {
        /// Its kind.
        code: ErrorCode,
        /// Path or text that explains it.
        cause: Vec<u8>,
        /// Index of the tree; 0 if the tree was not read.
        index: u64,
    },
    /// Error of another endpoint, or of a dump.
    #[error("{text}")]
    Message {
        /// HTTP status.
        status: u16,
        /// Text for the client.
        text: String,
    },
    /// The store failed, or a read exceeded its limit.
    #[error("{0}")]
    Store(#[from] quorate_mvcc::Error),
}

impl Error {
    /// Creates an error of `/v2/keys` without an index.
    pub fn key(code: ErrorCode, cause: impl AsRef<[u8]>) -> Self {
        Self::key_at(0, code, cause)
    }

    /// Creates an error of `/v2/keys` that reports `index` as the index of the tree.
    pub(crate) fn key_at(index: u64, code: ErrorCode, cause: impl AsRef<[u8]>) -> Self {
        let cause = cause.as_ref().to_vec();
        Self::Key { code, cause, index }
    }

    /// Creates an error with an HTTP status and a text, for endpoints other than `/v2/keys`.
    pub fn message(status: u16, text: impl Into<String>) -> Self {
        let text = text.into();
        Self::Message { status, text }
    }

    /// Returns the code, if it is an error of `/v2/keys`.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Key { code, .. } => Some(*code),
            Self::Message { .. } | Self::Store(_) => None,
        }
    }

    /// Returns the HTTP status.
    pub fn status(&self) -> u16 {
        match self {
            Self::Key { code, .. } => code.status_and_message().0,
            Self::Message { status, .. } => *status,
            Self::Store(_) => 500,
        }
    }

    /// Returns the value of the header `X-Etcd-Index`.
    pub fn index(&self) -> u64 {
        match self {
            Self::Key { index, .. } => *index,
            Self::Message { .. } | Self::Store(_) => 0,
        }
    }

    /// Returns the body of the response, in etcd's JSON format. An error of the store appears as a "Raft Internal
    /// Error".
    pub fn to_json(&self) -> Vec<u8> {
        match self {
            Self::Key { code, cause, index } => {
                let number = *code as u16;
                let message = code.status_and_message().1;
                let mut out =
                    format!(r#"{{"errorCode":{number},"message":"{message}""#).into_bytes();
                if !cause.is_empty() {
                    out.extend_from_slice(br#","cause":"#);
                    push_string(&mut out, cause);
                }
                out.extend_from_slice(format!(",\"index\":{index}}}\n").as_bytes());
                out
            }
            Self::Message { text, .. } => {
                let mut out = br#"{"message":"#.to_vec();
                push_string(&mut out, text.as_bytes());
                out.push(b'}');
                out
            }
            Self::Store(error) => Self::key(ErrorCode::RaftInternal, error.to_string()).to_json(),
        }
    }
}
