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
    /// Converts the root cause of an error, because the errors around it only name layers. `kind` wraps its text, unless it is a
    /// `Failure` already.
    pub(crate) fn of(error: &(dyn Error + 'static), kind: fn(String) -> Self) -> Self {
        if let Some(source) = error.source() {
            return Self::of(source, kind);
        }
        match error.downcast_ref::<Self>() {
            Some(failure) => failure.clone(),
            None => kind(error.to_string()),
        }
    }
}
