//! A member inside the test's process, for tests that are not about the server's process.

use std::time::Duration;

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Running member. It stops when it is dropped.
pub(crate) struct Embedded(quorate_server::Server);

impl Embedded {
    /// Starts a member with these flags and cheap password hashes, and waits until it serves.
    pub(crate) fn start(flags: &[&str]) -> Self {
        let server = quorate_server::start(&[&["--bcrypt-cost=4"], flags].concat()).unwrap();
        server.wait_until_ready(START_TIMEOUT).unwrap();
        Self(server)
    }

    /// Returns host and port for clients.
    pub(crate) fn endpoint(&self) -> String {
        self.0.client_urls()[0].replace("http://", "")
    }
}
