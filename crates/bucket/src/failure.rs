//! The failure of one request.
use std::error::Error;

/// Failure of one request, by what to do next.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The same request may succeed later.
    #[error("{0}")]
    Transient(String),
    /// A repetition would fail alike.
    #[error("{0}")]
    Final(String),
    /// The server says in the words of S3 that the object does not exist.
    #[error("the server returned NoSuchKey")]
    NoSuchKey,
}

impl Failure {
    /// Returns the last error in the chain of sources, as `kind` unless it is a failure. Those before it only name layers.
    pub(crate) fn of(error: &(dyn Error + 'static), kind: fn(String) -> Self) -> Self {
        match (error.source(), error.downcast_ref::<Self>()) {
            (Some(source), _) => Self::of(source, kind),
            (None, Some(failure)) => failure.clone(),
            (None, None) => kind(error.to_string()),
        }
    }
}
