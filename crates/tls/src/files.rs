//! Contents of the files that the options name.
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use crate::certificate::Certificate;
use crate::error::Error;
use crate::pem::{Block, read_blocks};

/// Size up to which a file is read. Bundles of all public authorities have less than 1 MiB, and revocation lists can be large.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Contents of files by their paths.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Files(BTreeMap<PathBuf, Vec<u8>>);

impl Files {
    /// Reads the files.
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, Error> {
        let mut files = BTreeMap::new();
        for path in paths {
            files.insert(path.clone(), read(path)?);
        }
        Ok(Self(files))
    }

    /// Returns a set of one file with the given contents, without reading the disk.
    pub(crate) fn with_contents(path: &Path, bytes: Vec<u8>) -> Self {
        Self(BTreeMap::from([(path.to_owned(), bytes)]))
    }

    /// Returns the contents of a file.
    ///
    /// # Panics
    ///
    /// If the file was not read.
    #[must_use]
    pub fn bytes(&self, path: &Path) -> &[u8] {
        &self.0[path]
    }

    /// Returns all PEM blocks of a file.
    pub(crate) fn blocks(&self, path: &Path) -> Result<Vec<Block>, Error> {
        read_blocks(self.bytes(path))
            .map_err(|reason| Error::of_file(path, format!("{reason}; write the whole file again")))
    }

    /// Parses all certificates of a file. Fails if there is none, or if one is malformed.
    pub(crate) fn certificates(&self, path: &Path) -> Result<Vec<Certificate>, Error> {
        let blocks = self.blocks(path)?;
        let certificates = blocks.iter().filter(|block| block.label == "CERTIFICATE");
        let certificates: Result<Vec<_>, _> = certificates
            .map(|block| Certificate::parse(&block.der))
            .collect();
        let certificates = certificates.map_err(|error| {
            let reason = format!("x509: malformed certificate: {error}; create it again");
            Error::of_file(path, reason)
        })?;
        if !certificates.is_empty() {
            return Ok(certificates);
        }
        let reason = match blocks.first() {
            None => "tls: failed to find any PEM data in certificate input; convert the certificate to PEM (openssl x509)".to_owned(),
            Some(block) if block.label.ends_with("PRIVATE KEY") => "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may have been switched".to_owned(),
            Some(block) => format!("tls: failed to find \"CERTIFICATE\" PEM block in certificate input, but did find {:?}; name a file with a certificate", block.label),
        };
        Err(Error::of_file(path, reason))
    }
}

/// Reads a file of at most 64 MiB. The error tells the operator what to do.
fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let result =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let reason = match result {
        Ok(_) if bytes.len() as u64 <= FILE_BYTES_MAX => return Ok(bytes),
        Ok(_) => "the file is larger than 64 MiB; name a file with certificates or keys".to_owned(),
        Err(error) => match error.kind() {
            ErrorKind::NotFound => "no such file or directory; check the path".to_owned(),
            ErrorKind::PermissionDenied => {
                "permission denied; let the user of this process read the file".to_owned()
            }
            ErrorKind::IsADirectory => "is a directory; name a file in it".to_owned(),
            _ => format!("cannot be read: {error}"),
        },
    };
    Err(Error::of_file(path, reason))
}
