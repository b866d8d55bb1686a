//! Errors of settings and certificate files.
use std::fmt;
use std::path::{Path, PathBuf};

/// Error in the settings or files of TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    file: Option<PathBuf>,
    reason: String,
}

impl Error {
    /// Creates an error that concerns no single file.
    pub fn new(reason: impl Into<String>) -> Self {
        Self {
            file: None,
            reason: reason.into(),
        }
    }

    pub(crate) fn of_file(file: &Path, reason: impl Into<String>) -> Self {
        Self {
            file: Some(file.to_owned()),
            reason: reason.into(),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.file {
            Some(file) => write!(f, "{}: {}", file.display(), self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

impl std::error::Error for Error {}

impl From<rustls::Error> for Error {
    fn from(error: rustls::Error) -> Self {
        Self::new(error.to_string())
    }
}
