//! Errors of settings and certificate files.
use std::fmt;
use std::path::{Path, PathBuf};

/// Error in the settings or files of TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    file: Option<PathBuf>,
    reason: String,
    is_unknown_authority: bool,
}

impl Error {
    /// Creates an error that concerns no single file.
    pub fn new(reason: impl Into<String>) -> Self {
        Self {
            file: None,
            reason: reason.into(),
            is_unknown_authority: false,
        }
    }

    pub(crate) fn of_file(file: &Path, reason: impl Into<String>) -> Self {
        Self {
            file: Some(file.to_owned()),
            reason: reason.into(),
            is_unknown_authority: false,
        }
    }

    /// Returns true if a certificate was rejected because no trusted authority has issued it. Others may trust its issuer.
    #[must_use]
    pub fn is_unknown_authority(&self) -> bool {
        self.is_unknown_authority
    }

    pub(crate) fn with_unknown_authority(self, is_unknown_authority: bool) -> Self {
        Self {
            is_unknown_authority,
            ..self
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
