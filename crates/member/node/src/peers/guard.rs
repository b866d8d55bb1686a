//! While authentication is on, the topics that change the members or hand out data need more than access to the peer port: a
//! verified peer certificate, or a proof that is made with the [`RootKey`].
use bytes::Bytes;
use quorate_auth::{AuthReader, RootKey};
use quorate_transport::RejectReason;

use crate::config::{Config, Url};

/// Topic of the request for the settings of the root password's hash. It has no body. The response is empty if no proof is needed or
/// possible.
pub(crate) const SALT_TOPIC: &str = "salt";

const NO_PROOF: &str = "authentication is enabled, so this needs a verified peer certificate or the root password; set \
    --root-password-file, or use `quoratectl member` as root";

/// The refusal of a join by a voter that admits only clients with a certificate, and has no users.
pub(crate) const JOIN_AS_CLIENT: &str =
    "the cluster requires client certificates, so a join needs a verified peer certificate";

/// Decides about the senders of requests.
pub(crate) struct PeerGuard {
    auth: AuthReader,
    authenticates_peers: bool,
    authenticates_clients: bool,
}

/// A request of a peer.
#[derive(Clone, Copy)]
pub(crate) struct TopicRequest<'a> {
    pub(crate) topic: &'a str,
    pub(crate) body: &'a [u8],
    pub(crate) proof: Option<&'a str>,
}

impl PeerGuard {
    pub(crate) fn new(config: &Config, auth: AuthReader) -> Self {
        Self {
            auth,
            authenticates_peers: authenticates_peers(config),
            authenticates_clients: config.listen_client_urls.iter().any(Url::is_tls)
                && config.client_tls.options.demands_client_certificate(),
        }
    }

    /// Returns true if no request needs a proof.
    pub(crate) fn is_open(&self) -> bool {
        self.authenticates_peers || !self.auth.is_enabled()
    }

    /// Fails unless the sender may make a request that needs a proof.
    pub(crate) fn check(&self, request: TopicRequest<'_>) -> Result<(), RejectReason> {
        let is_valid = |(key, proof): (RootKey, _)| key.verify(request.topic, request.body, proof);
        if self.is_open()
            || self
                .auth
                .root_key()
                .zip(request.proof)
                .is_some_and(is_valid)
        {
            return Ok(());
        }
        Err(RejectReason::Other(NO_PROOF.to_owned()))
    }

    /// Fails unless the sender may add a member. In etcd, a certificate at the client port guards that even without users.
    pub(crate) fn check_join(&self, request: TopicRequest<'_>) -> Result<(), RejectReason> {
        if self.authenticates_clients && !self.authenticates_peers && !self.auth.is_enabled() {
            return Err(RejectReason::Other(JOIN_AS_CLIENT.to_owned()));
        }
        self.check(request)
    }

    pub(crate) fn handle_salt_request(&self) -> Bytes {
        let key = self.auth.root_key().filter(|_| !self.is_open());
        key.map_or_else(Bytes::new, |key| Bytes::copy_from_slice(key.settings()))
    }
}

/// Returns true if all peer listeners verify the certificates of their clients.
pub(crate) fn authenticates_peers(config: &Config) -> bool {
    let has_tls = config.listen_peer_urls.iter().all(Url::is_tls);
    has_tls && config.peer_tls.options.demands_client_certificate()
}
