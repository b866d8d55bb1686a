//! Executables of the servers under test.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::{env, thread};

use crate::certificates::TlsFiles;
use crate::failure::{Failure, Outcome};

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

    /// Returns the real etcd in `QUORATE_REFERENCE_ETCD`, to check the tests themselves. Without the variable, prints that the
    /// test is skipped.
    ///
    /// # Errors
    /// The variable does not name a file.
    pub fn reference() -> Outcome<Option<Binary>> {
        Binary::named_by("QUORATE_REFERENCE_ETCD", "a real etcd")
    }

    /// Returns the real etcd 3.6 in `QUORATE_REFERENCE_ETCD_3_6`, which can join a Quorate cluster after a downgrade. Without the
    /// variable, prints that the test is skipped.
    ///
    /// # Errors
    /// The variable does not name a file.
    pub fn reference_3_6() -> Outcome<Option<Binary>> {
        Binary::named_by("QUORATE_REFERENCE_ETCD_3_6", "a real etcd 3.6")
    }

    /// Returns the etcd of version 3.5 that `QUORATE_REFERENCE_ETCD_3_5` names, or `None` with a message.
    ///
    /// # Errors
    /// The variable names no file.
    pub fn reference_3_5() -> Outcome<Option<Binary>> {
        Binary::named_by("QUORATE_REFERENCE_ETCD_3_5", "a real etcd 3.5")
    }

    fn named_by(variable: &str, what: &str) -> Outcome<Option<Binary>> {
        if let Some(path) = env::var_os(variable) {
            return Binary::at(Path::new(&path)).map(Some);
        }
        let thread = thread::current();
        let test = thread.name().unwrap_or("a test");
        // The test harness shows the output of print macros only for failed tests.
        writeln!(
            io::stderr(),
            "{test}: skipped what needs {what}: {variable} is not set"
        )?;
        Ok(None)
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
