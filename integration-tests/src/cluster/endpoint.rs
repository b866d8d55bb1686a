//! The way of clients to a place in the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use test_kit::TlsFiles;

use crate::client::Client;
use crate::failure::Outcome;
use crate::login::Login;
use crate::reverse_proxy::{ReverseProxy, ReverseProxyKind};

/// Settings that the clients of all members share.
#[derive(Debug, Clone, Default)]
pub(super) struct ClientSetup {
    /// Files of clients and members, if the members demand TLS.
    pub(super) tls: Option<TlsFiles>,
    /// Password of `root`, if the clients log in.
    pub(super) password: Option<&'static str>,
    /// Program in front of each member.
    pub(super) proxy: Option<ReverseProxyKind>,
}

/// Information for clients about a place in the cluster.
#[derive(Debug)]
pub struct MemberEndpoint {
    /// Host and port for clients. They stay the same if another member takes the place.
    pub endpoint: String,
    tls: Option<TlsFiles>,
    login: Option<Arc<Login>>,
    proxy: Option<ReverseProxy>,
    /// Number of starts and stops of the process. Odd while it runs.
    epoch: AtomicU64,
    is_in_use: AtomicBool,
}

impl MemberEndpoint {
    /// Creates the endpoint of a place without a member, and starts its proxy.
    pub(super) fn new(endpoint: String, clients: &ClientSetup) -> Outcome<MemberEndpoint> {
        let start_proxy = |kind| ReverseProxy::start(kind, &endpoint, clients.tls.as_ref());
        Ok(MemberEndpoint {
            proxy: clients.proxy.map(start_proxy).transpose()?,
            endpoint,
            tls: clients.tls.clone(),
            login: clients.password.map(Login::new).map(Arc::new),
            epoch: AtomicU64::new(0),
            is_in_use: AtomicBool::new(false),
        })
    }

    /// Returns the client of an application, which goes through the proxy if there is one.
    pub(super) fn client(&self) -> Outcome<Client> {
        match &self.proxy {
            Some(proxy) => Client::lazy_with(&proxy.endpoint, None, self.login.clone()),
            None => self.direct_client(),
        }
    }

    /// Returns the client of an operator.
    pub(super) fn direct_client(&self) -> Outcome<Client> {
        Client::lazy_with(&self.endpoint, self.tls.as_ref(), self.login.clone())
    }

    /// Returns the epoch of the running process, or `None` if there is none.
    #[must_use]
    pub fn epoch(&self) -> Option<u64> {
        let life = self.epoch.load(Ordering::SeqCst);
        (life % 2 == 1).then_some(life)
    }

    /// Records the start or stop of a process.
    pub(super) fn advance_epoch(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns true if the place has a member, or will have one soon.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::SeqCst)
    }

    pub(super) fn set_in_use(&self, is_in_use: bool) {
        self.is_in_use.store(is_in_use, Ordering::SeqCst);
    }
}
