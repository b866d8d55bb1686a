//! Executables of the servers under test.

use std::env;
use std::path::{Path, PathBuf};

use test_kit::TlsFiles;

use crate::failure::{Failure, Outcome};
use crate::skip::skip;

/// Variable with the path of etcd 3.7.
const ETCD_VARIABLE: &str = "QUORATE_REFERENCE_ETCD";

/// Executable of a server.
#[derive(Debug, Clone)]
pub struct Binary {
    path: PathBuf,
    tls: Option<TlsFiles>,
}

impl Binary {
    /// Returns the server under test: `QUORATE_BIN`, or `quorate` in the directory of this executable or its parent.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn quorate() -> Outcome<Binary> {
        if let Some(path) = env::var_os("QUORATE_BIN") {
            return Binary::at(Path::new(&path));
        }
        let own = env::current_exe()?;
        let mut candidates = own
            .ancestors()
            .skip(1)
            .take(2)
            .map(|dir| dir.join("quorate"));
        let found = candidates.find(|path| path.is_file());
        let path = found.ok_or_else(|| {
            Failure::new("the server is not built: run `cargo build --bin quorate` first, or set QUORATE_BIN")
        })?;
        Ok(Binary { path, tls: None })
    }

    /// Returns the client under test: `QUORATECTL_BIN`, or `quoratectl` next to the server.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn quoratectl(&self) -> Outcome<Binary> {
        let path = env::var_os("QUORATECTL_BIN");
        Binary::at(&path.map_or_else(|| self.path.with_file_name("quoratectl"), PathBuf::from))
    }

    /// Returns the server of the last release in `QUORATE_RELEASED_BIN`.
    ///
    /// # Errors
    /// The variable does not name a file.
    pub fn released() -> Outcome<Binary> {
        Binary::named_by("QUORATE_RELEASED_BIN")
    }

    /// Returns the real etcd 3.7 in `QUORATE_REFERENCE_ETCD`, for a test that is marked as ignored because it needs one.
    ///
    /// # Errors
    /// The variable does not name a file.
    pub fn etcd() -> Outcome<Binary> {
        Binary::named_by(ETCD_VARIABLE)
    }

    /// Returns the real etcd 3.6 in `QUORATE_REFERENCE_ETCD_3_6`, which can join a Quorate cluster after a downgrade.
    ///
    /// # Errors
    /// The variable does not name a file.
    pub fn etcd_3_6() -> Outcome<Binary> {
        Binary::named_by("QUORATE_REFERENCE_ETCD_3_6")
    }

    /// Returns the real etcd 3.8 in `QUORATE_REFERENCE_ETCD_3_8`.
    ///
    /// # Errors
    /// The variable does not name a file.
    pub fn etcd_3_8() -> Outcome<Binary> {
        Binary::named_by("QUORATE_REFERENCE_ETCD_3_8")
    }

    /// Returns the real etcd 3.5 in `QUORATE_REFERENCE_ETCD_3_5`.
    ///
    /// # Errors
    /// The variable does not name a file.
    pub fn etcd_3_5() -> Outcome<Binary> {
        Binary::named_by("QUORATE_REFERENCE_ETCD_3_5")
    }

    /// Returns [`Binary::etcd`] if its variable is set, for a test that checks Quorate first and then repeats its checks with
    /// etcd. Otherwise reports that this part is skipped.
    ///
    /// # Errors
    /// The variable does not name a file, or skips are forbidden.
    pub fn reference() -> Outcome<Option<Binary>> {
        if env::var_os(ETCD_VARIABLE).is_none() {
            skip(&format!("the part with etcd: {ETCD_VARIABLE} is not set"))?;
            return Ok(None);
        }
        Binary::etcd().map(Some)
    }

    fn named_by(variable: &str) -> Outcome<Binary> {
        let path = env::var_os(variable);
        let path = path.ok_or_else(|| Failure::new(format!("{variable} is not set")))?;
        Binary::at(Path::new(&path))
    }

    /// Returns the executable at `path`.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn at(path: &Path) -> Outcome<Binary> {
        if !path.is_file() {
            return Err(Failure::new(format!("{} is not a file", path.display())));
        }
        Ok(Binary {
            path: path.to_path_buf(),
            tls: None,
        })
    }

    /// Makes single servers demand TLS with a certificate of their clients, and members of a cluster of one another.
    #[must_use]
    pub fn with_tls(mut self, files: &TlsFiles) -> Binary {
        self.tls = Some(files.clone());
        self
    }

    /// Returns the files of [`Binary::with_tls`].
    #[must_use]
    pub fn tls(&self) -> Option<&TlsFiles> {
        self.tls.as_ref()
    }

    /// Returns the scheme of the URLs that [`Binary::with_tls`] concerns.
    pub(crate) fn scheme(&self) -> &'static str {
        self.tls.as_ref().map_or("http", |_| "https")
    }

    /// Returns the flags for TLS, with this prefix.
    pub(crate) fn tls_args(&self, prefix: &str) -> Vec<String> {
        self.tls.iter().flat_map(|tls| tls.args(prefix)).collect()
    }

    /// Returns the path of the executable.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}
