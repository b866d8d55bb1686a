//! The settings of an archive, and their checks.
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::Uri;
use percent_encoding::percent_decode_str;
use quorate_archive::{Archive, Keys, Store};

use crate::Usage;
use crate::directory::Directory;
use crate::s3::{Patience, S3};

/// Place of an archive, and the way to it. Empty values are not set.
#[derive(Clone, Default)]
pub struct Settings {
    /// `s3://BUCKET/PREFIX` or `file:///DIR`.
    pub url: String,
    /// URL of a server other than Amazon's.
    pub endpoint: String,
    /// Region of the bucket.
    pub region: String,
    /// Authorities of the server's certificate, in place of the system's.
    pub ca_file: PathBuf,
    /// URL of an HTTP proxy.
    pub proxy: String,
    /// Keys for encryption.
    pub key_file: PathBuf,
    /// True if credentials may be requested from the metadata address of a cloud.
    pub instance_credentials: bool,
    /// True if the bucket is a part of the server's name, and not of the path.
    pub virtual_hosted: bool,
    /// Key of the server's KMS with which it encrypts new objects.
    pub kms_key: String,
    /// True if requests are repeated and resumed for minutes. The writer has retries of its own, and must notice a failure soon.
    pub is_patient: bool,
}

/// Reason why settings cannot be used. The text has no secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub(crate) String);

impl Settings {
    /// Checks the settings, reads the files that they name, and returns the archive with the request counters of its
    /// store. Sends no request. `variable` returns the value of an environment variable.
    ///
    /// # Errors
    /// A setting is malformed, or a file cannot be used.
    pub fn open(
        &self,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(Archive, Arc<Usage>), SettingsError> {
        let usage = Arc::new(Usage::default());
        let store: Arc<dyn Store> = match self.url.split_once("://") {
            Some(("s3", rest)) => {
                let (bucket, prefix) = bucket_and_prefix(rest)?;
                let patience = if self.is_patient {
                    Patience::READER
                } else {
                    Patience::WRITER
                };
                let usage = Arc::clone(&usage);
                Arc::new(S3::new(self, bucket, prefix, variable, patience, usage)?)
            }
            _ => {
                let malformed =
                    || error("the backup URL must be s3://BUCKET/PREFIX or file:///DIR");
                let root = directory_of(&self.url).ok_or_else(malformed)?;
                Arc::new(Directory::new(root, Arc::clone(&usage)))
            }
        };
        let keys = given(&self.key_file).map(read_keys).transpose()?;
        Ok((Archive::new(store, keys), usage))
    }
}

/// Returns the directory of a URL `file:///DIR`, and `None` for any other.
pub fn directory_of(url: &str) -> Option<PathBuf> {
    let path = url
        .strip_prefix("file://")
        .filter(|path| path.starts_with('/'))?;
    Some(
        percent_decode_str(path)
            .decode_utf8_lossy()
            .into_owned()
            .into(),
    )
}

pub(crate) fn error(text: impl Into<String>) -> SettingsError {
    SettingsError(text.into())
}

pub(crate) fn given(path: &Path) -> Option<&Path> {
    Some(path).filter(|path| !path.as_os_str().is_empty())
}

/// Parses the URL of a server: HTTP or HTTPS, without a query or a fragment. `what` is its name in the error.
pub(crate) fn server_url(text: &str, what: &str) -> Result<Uri, SettingsError> {
    let is_valid = |url: &Uri| {
        let authority = url.authority().map_or("", |authority| authority.as_str());
        let host_and_port = authority.rsplit('@').next().unwrap_or_default();
        // `Uri` reports no port both if there is none and if it is malformed.
        let is_port_valid = url.port().is_some() || url.host() == Some(host_and_port);
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.query().is_none()
            && is_port_valid
            && !text.contains('#')
            && url::Url::parse(text).is_ok()
    };
    let url = text.parse().ok().filter(is_valid);
    url.ok_or_else(|| error(format!("{what} must be a URL such as http://HOST:PORT")))
}

/// Returns true if a text can be a part of a host name or of a path as it is.
pub(crate) fn is_plain(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_plain)
}

/// Splits the part of an S3 URL after `s3://` into the bucket and the prefix. Rejects credentials, a port and a query.
fn bucket_and_prefix(text: &str) -> Result<(&str, &str), SettingsError> {
    let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
    if !is_plain(bucket) || prefix.contains(['?', '#', '@']) {
        return Err(error(
            "the backup URL must be s3://BUCKET/PREFIX and nothing else; set the server with --backup-endpoint, and the credentials with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        ));
    }
    Ok((bucket, prefix.trim_matches('/')))
}

fn read_keys(path: &Path) -> Result<Keys, SettingsError> {
    let failed = |why: &dyn std::error::Error| {
        error(format!("cannot use the key file {}: {why}", path.display()))
    };
    Keys::parse(&fs::read(path).map_err(|e| failed(&e))?).map_err(|e| failed(&e))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(url: &str, endpoint: &str) -> Settings {
        Settings {
            url: url.to_owned(),
            endpoint: endpoint.to_owned(),
            ..Settings::default()
        }
    }

    #[test]
    fn malformed_settings_are_refused_without_their_secrets() {
        for (url, endpoint) in [
            ("/dir", ""),
            ("file://dir", ""),
            ("s3://", ""),
            ("s3://id:secret@bucket/a", ""),
            ("s3://id/secret@bucket/a", ""),
            ("s3://bucket/a/../b", ""),
            ("s3://bucket", "127.0.0.1:1"),
            ("s3://bucket", "http://127.0.0.1:99999"),
            ("s3://bucket", "http://id:secret@127.0.0.1:1"),
        ] {
            let error = settings(url, endpoint).open(&|_| None).err();
            assert!(
                error.is_some_and(|e| !e.0.contains("secret@")),
                "{url} {endpoint}"
            );
        }
    }

    #[test]
    fn without_credentials_no_request_is_sent() {
        let opened = settings("s3://bucket/a", "http://127.0.0.1:1").open(&|_| None);
        let (archive, usage) = opened.unwrap();
        let error = archive.timelines().unwrap_err().to_string();
        assert!(error.contains("AWS_ACCESS_KEY_ID"), "{error}");
        assert_eq!(usage.requests(), 0);
    }
}
