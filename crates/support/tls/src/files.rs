//! Contents of the files that the options name.
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use quorate_go_std::pem::{self, Block};

use crate::certificate::Malformed;
use crate::error::Error;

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

    /// Returns all PEM blocks of a file, and warns about those that are commented out. The caller must not ignore a
    /// block silently: it uses it, rejects it, or warns about it.
    pub(crate) fn blocks(&self, path: &Path) -> Result<Vec<Block>, Error> {
        let file = pem::read(self.bytes(path));
        let file = file.map_err(|error| Error::of_file(path, error.to_string()))?;
        if let Some(line) = file.quoted_lines.first() {
            tracing::warn!(
                file = %path.display(),
                line,
                count = file.quoted_lines.len(),
                "ignored a PEM block whose BEGIN is not at the start of its line"
            );
        }
        Ok(file.blocks)
    }
}

/// Returns true for a key, its parameters, or a request to sign it. Such a block holds neither an authority nor a revocation.
pub(crate) fn is_key_material(block: &Block) -> bool {
    block.label.ends_with(" KEY") || block.label.ends_with(" REQUEST") || block.is_parameters()
}

/// Logs that a block has no use in its file.
pub(crate) fn warn_unused(path: &Path, block: &Block) {
    tracing::warn!(
        file = %path.display(),
        line = block.line,
        "type" = block.label,
        "ignored a PEM block that does not belong in this file"
    );
}

/// Returns the error for a block that may hold what the file is for, but not in the format `wanted`.
pub(crate) fn unreadable(path: &Path, block: &Block, wanted: &str) -> Error {
    let Block { label, line, .. } = block;
    let remedy = match label.as_str() {
        "TRUSTED CERTIFICATE" => {
            "remove its trust settings (openssl x509 -in FILE -out NEW)".to_owned()
        }
        _ => format!("remove it, or convert it to {wanted:?}"),
    };
    let reason = format!("a PEM block of type {label:?} cannot be used (line {line}); {remedy}");
    Error::of_file(path, reason)
}

/// Returns the error for a certificate that cannot be parsed.
pub(crate) fn malformed(path: &Path, block: &Block, error: &Malformed) -> Error {
    let line = block.line;
    let reason = format!("{error} (malformed certificate on line {line}); reissue it");
    Error::of_file(path, reason)
}

/// Returns the error for a file whose `blocks` include no usable certificate. The text says what the file has instead,
/// such as a certificate under another label, or a key.
pub(crate) fn no_certificate(path: &Path, blocks: &[Block]) -> Error {
    if let Some(block) = blocks.iter().find(|block| block.is_certificate()) {
        return unreadable(path, block, "CERTIFICATE");
    }
    let reason = match blocks.first() {
        None => "tls: failed to find any PEM data in certificate input; convert the certificate to PEM (openssl x509)".to_owned(),
        Some(block) if block.is_private_key() => "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may have been switched".to_owned(),
        Some(block) => format!("tls: failed to find \"CERTIFICATE\" PEM block in certificate input, but did find {:?}; specify a certificate file", block.label),
    };
    Error::of_file(path, reason)
}

/// Reads a file of at most 64 MiB. The error tells the operator what to do.
fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let result =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let reason = match result {
        Ok(_) if bytes.len() as u64 <= FILE_BYTES_MAX => return Ok(bytes),
        Ok(_) => "the file is larger than 64 MiB; specify a certificate or key file".to_owned(),
        Err(error) => match error.kind() {
            ErrorKind::NotFound => "no such file or directory; check the path".to_owned(),
            ErrorKind::PermissionDenied => {
                "permission denied; make the file readable by this process".to_owned()
            }
            ErrorKind::IsADirectory => "is a directory; specify a file".to_owned(),
            _ => format!("cannot be read: {error}"),
        },
    };
    Err(Error::of_file(path, reason))
}
