//! Key files of signed tokens, and their rotation.
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_auth::{AuthReader, JwtKeys, JwtOptions};
use quorate_config::JwtConfig;
use quorate_go_std::pem;
use quorate_net::ms;
use quorate_tls::{Files, Watched};

/// Time between accepting the tokens of new keys and signing with them, in milliseconds. Other members whose files have changed at
/// about the same time know the keys by then.
const SIGN_DELAY_MS: u64 = 2_000;

/// The key files of a member.
pub(crate) struct JwtKeyFiles {
    watched: Watched<JwtOptions>,
    /// Newest contents that the auth store knows; `None` before the first update.
    known: Option<Arc<JwtOptions>>,
    /// Time from which on it signs with them; `None` if it does already.
    sign_from_ms: Option<u64>,
}

impl JwtKeyFiles {
    /// Reads the keys.
    ///
    /// # Errors
    /// Returns an error with the file and the reason if a key cannot be used.
    pub(crate) fn open(config: &JwtConfig) -> Result<Self, String> {
        if !config.unknown_options.is_empty() {
            tracing::warn!(
                keys = config.unknown_options.join(","),
                "unknown JWT options"
            );
        }
        let paths = [&config.public_key_file, &config.private_key_file];
        let paths: Vec<PathBuf> = paths.into_iter().flatten().cloned().collect();
        let names = format!("{paths:?}");
        let config = config.clone();
        let watched = Watched::new(paths, move |files| {
            let options = options(&config, files)?;
            match JwtKeys::new(options.clone()) {
                Ok(_) => Ok(options),
                Err(error) => Err(quorate_tls::Error::new(format!("{error} (files {names})"))),
            }
        });
        Ok(Self {
            watched: watched.map_err(|error| format!("problem loading JWT options: {error}"))?,
            known: None,
            sign_from_ms: None,
        })
    }

    /// Gives the auth store the system time, and the keys if their files have changed. New keys verify tokens at once,
    /// but sign them only after `SIGN_DELAY_MS`.
    pub(crate) fn update(&mut self, auth: &AuthReader, now_ms: u64) {
        auth.set_unix_time(now_ms, quorate_net::unix_time_ms());
        // New contents are used only after two checks in a row find them: a half-written HMAC secret looks like a whole
        // one.
        let last = self.watched.last();
        let current = self.watched.current();
        if self.known.is_some() && !Arc::ptr_eq(&last, &current) {
            return;
        }
        let keys = || JwtKeys::new((*current).clone()).expect("the files were checked");
        match &self.known {
            None => self.sign_from_ms = Some(now_ms),
            Some(known) if !Arc::ptr_eq(known, &current) => {
                auth.accept_jwt_keys(keys(), now_ms);
                self.sign_from_ms = Some(now_ms + SIGN_DELAY_MS);
            }
            Some(_) => {}
        }
        let is_signing_due = self.sign_from_ms.is_some_and(|from_ms| now_ms >= from_ms);
        if is_signing_due {
            self.sign_from_ms = None;
            auth.set_jwt_keys(keys(), now_ms);
        }
        self.known = Some(current);
    }
}

/// Builds the JWT options from the configuration and the contents of the key files. An empty file is an error.
fn options(config: &JwtConfig, files: &Files) -> Result<JwtOptions, quorate_tls::Error> {
    let read_key = |file: &Option<PathBuf>| {
        let Some(file) = file else {
            return Ok(Vec::new());
        };
        let bytes = files.bytes(file);
        // An empty file would count as no key, and the member would stop issuing tokens while the file is being
        // written.
        if bytes.is_empty() {
            return Err(quorate_tls::Error::new(format!(
                "{} is empty",
                file.display()
            )));
        }
        warn_about_unused_keys(file, bytes);
        Ok(bytes.to_vec())
    };
    let mut options = JwtOptions::default();
    options.sign_method.clone_from(&config.sign_method);
    options.public_key = read_key(&config.public_key_file)?;
    options.private_key = read_key(&config.private_key_file)?;
    options.ttl_ms = config.ttl.map_or(options.ttl_ms, ms);
    Ok(options)
}

/// Warns about the blocks of a key file that an operator may expect to be used.
fn warn_about_unused_keys(file: &Path, bytes: &[u8]) {
    if let Some(line) = first_unused_line(bytes) {
        tracing::warn!(
            file = %file.display(),
            line,
            "ignored a PEM block; only the first private key and first public key that are not commented out are used"
        );
    }
}

/// Returns the line of the first block that is commented out, or that is a second private or public key.
fn first_unused_line(bytes: &[u8]) -> Option<usize> {
    let file = pem::read(bytes).ok()?;
    let line_of_second = |kind: &str| {
        let mut keys = file
            .blocks
            .iter()
            .filter(|block| block.label.ends_with(kind));
        keys.nth(1).map(|key| key.line)
    };
    let commented_out = file.quoted_lines.first().copied();
    let lines = [
        line_of_second("PRIVATE KEY"),
        line_of_second("PUBLIC KEY"),
        commented_out,
    ];
    lines.into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_key_of_a_kind_is_reported() {
        let block = |label| format!("-----BEGIN {label}-----\nAQID\n-----END {label}-----\n");
        let pair = block("EC PRIVATE KEY") + &block("PUBLIC KEY");
        assert_eq!(first_unused_line(pair.as_bytes()), None);
        let more = pair + &block("RSA PUBLIC KEY");
        assert_eq!(first_unused_line(more.as_bytes()), Some(7));
    }
}
