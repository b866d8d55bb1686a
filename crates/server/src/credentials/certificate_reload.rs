//! The thread that follows the files of certificates and keys: it reloads them, warns before they expire, and feeds the metrics.
//!
//! Handshakes do not depend on it. Each looks at the files by itself.
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use quorate_auth::AuthReader;
use quorate_config::Config;
use quorate_metrics::TextEncoder;
use quorate_net::Clock;
use quorate_tls::{ClientTls, ServerTls, Validity};

use super::jwt_keys::JwtKeyFiles;
use super::tls::{Acceptors, self_signed_dir};

/// Time between two looks at the files.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two warnings about the same certificate.
const WARNING_INTERVAL: Duration = Duration::from_hours(24);

/// Certificates and keys of a member.
pub(crate) struct Credentials {
    servers: Vec<ServerTls>,
    /// TLS of the connections to other members.
    pub(crate) peer_client: ClientTls,
    jwt: Option<JwtKeyFiles>,
    /// Directory of the member's own certificates. No peer verifies them and no operator renews them, so they are not reported.
    self_signed_dir: PathBuf,
    validities: Arc<Mutex<BTreeSet<Validity>>>,
    /// Certificates that were checked for a warning since `warned_at`.
    warned: BTreeSet<Validity>,
    warned_at: Instant,
}

/// The thread that follows the files, and the sender whose drop ends it. Dropping this waits for the thread.
pub(crate) struct CredentialThread(Option<(Sender<()>, JoinHandle<()>)>);

impl Drop for CredentialThread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

impl Credentials {
    /// Loads the TLS files for connections to other members and the JWT keys, and takes the server certificates from
    /// `acceptors`. Warns about certificates that are not valid.
    ///
    /// # Errors
    /// Returns an error with file, reason and remedy if a file cannot be used.
    pub(crate) fn open(config: &Config, acceptors: &Acceptors) -> Result<Self, String> {
        let peer_client = ClientTls::new(&config.peer_tls.options, &[]);
        let mut credentials = Self {
            servers: acceptors.servers(),
            peer_client: peer_client.map_err(|error| error.to_string())?,
            jwt: config.jwt.as_ref().map(JwtKeyFiles::open).transpose()?,
            self_signed_dir: self_signed_dir(&config.data_dir),
            validities: Arc::default(),
            warned: BTreeSet::new(),
            warned_at: Instant::now(),
        };
        credentials.check_certificates();
        Ok(credentials)
    }

    /// Returns the source of the metric with the days until certificates expire.
    pub(crate) fn metrics_source(&self) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
        let validities = Arc::clone(&self.validities);
        move |text| {
            let validities = validities.lock();
            let now = SystemTime::now();
            text.own_metric("quorate_certificate_expiry_days");
            let mut files = BTreeSet::new();
            // Each file gets one sample, although two listeners may have loaded different versions of it for a moment.
            for validity in validities.iter() {
                let is_first_of_file = files.insert(validity.file());
                if !is_first_of_file {
                    continue;
                }
                let file = validity.file().to_string_lossy();
                text.labelled_float_sample(&[&file], validity.days_left(now));
            }
        }
    }

    /// Gives the auth store its JWT keys, and starts a thread that reloads changed keys and certificates until it is
    /// dropped. Without such files there is no thread.
    ///
    /// # Errors
    /// Returns an error if the thread cannot be started.
    pub(crate) fn follow(
        mut self,
        auth: AuthReader,
        clock: Clock,
    ) -> std::io::Result<Option<CredentialThread>> {
        if self.jwt.is_none() && self.validities.lock().is_empty() {
            return Ok(None);
        }
        let mut check = move || {
            if let Some(jwt) = &mut self.jwt {
                jwt.update(&auth, clock.now_ms());
            }
            self.check_certificates();
        };
        check();
        let (stop, stopped) = channel();
        let run = move || {
            while stopped.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                check();
            }
        };
        let builder = thread::Builder::new().name("credentials".to_owned());
        let thread = builder.spawn(run)?;
        Ok(Some(CredentialThread(Some((stop, thread)))))
    }

    /// Reloads changed certificates, records their validity for the metric, and warns about expiry, once a day for
    /// each.
    fn check_certificates(&mut self) {
        let of_servers = self.servers.iter().flat_map(ServerTls::refresh);
        let mut current: BTreeSet<Validity> =
            of_servers.chain(self.peer_client.refresh()).collect();
        current.retain(|validity| !validity.file().starts_with(&self.self_signed_dir));
        if self.warned_at.elapsed() >= WARNING_INTERVAL {
            self.warned = BTreeSet::new();
            self.warned_at = Instant::now();
        }
        for validity in current.difference(&self.warned) {
            validity.warn_if_due(SystemTime::now());
        }
        self.warned.clone_from(&current);
        *self.validities.lock() = current;
    }
}
