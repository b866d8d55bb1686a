//! The ports of a member, from its first start to its last. They follow the plans of the starts in between.
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_frontend::Traffic;
use quorate_net::{Listener, RuntimeThread};
use quorate_node::start::{self, Plan};
use quorate_transport::serve_probes;

use crate::config::Config;
use crate::credentials::tls::{self, Acceptors};
use crate::error::StartError;
use crate::listen::{Listeners, clones};
use crate::log::Logger;
use crate::member::Host;
use crate::{bound_urls, discovery, startup_log};

/// The listeners, with the settings that they have completed. Those for metrics stay open throughout.
pub(crate) struct Ports {
    /// Configuration with self-signed certificates, the ports that were bound, and the members that were discovered.
    pub(crate) config: Config,
    /// Addresses of the listeners for gRPC.
    pub(crate) client_urls: Vec<String>,
    /// Thread that responds to probes while no member runs, and the reason that it tells.
    probes: Option<(RuntimeThread, Arc<Mutex<String>>)>,
    pub(crate) listeners: Listeners,
    pub(crate) acceptors: Acceptors,
}

/// The ports during a start, with a function that returns true once the member must stop.
pub(crate) struct Starting<'a> {
    pub(crate) ports: &'a mut Ports,
    pub(crate) is_stopping: &'a dyn Fn() -> bool,
}

/// Refuses a member without data whose self-signed certificates contradict its other flags.
pub(crate) fn check_self_signed(config: &Config) -> Result<(), StartError> {
    if quorate_node::has_database(&quorate_disk::PinnedDisk::default(), &config.data_dir) {
        return Ok(());
    }
    tls::check_new_member(config).map_err(StartError::Setup)
}

impl Ports {
    /// Opens all listeners with their certificates, and completes `config`: with self-signed certificates, with the
    /// bound ports of an embedded member, and with the initial cluster from discovery. `threads` is the number of
    /// connection threads.
    pub(crate) fn open(
        mut config: Config,
        logger: &Logger,
        host: Host,
        threads: usize,
    ) -> Result<Self, StartError> {
        startup_log::log_listeners(&config, logger);
        check_self_signed(&config)?;
        tls::add_self_signed(&mut config).map_err(StartError::Setup)?;
        let acceptors = Acceptors::start(&config, logger, threads).map_err(StartError::Setup)?;
        let listeners = Listeners::open(&config, &acceptors)?;
        if host == Host::Other {
            bound_urls::advertise(&listeners, &mut config);
        }
        // Discovery comes after binding, so that a member registers only addresses that it has. It comes before the
        // credentials, because DNS may set the name that the certificates of peers must have.
        discovery::find_initial_cluster(&mut config).map_err(StartError::Discovery)?;
        Ok(Self {
            client_urls: bound_urls::client_urls(&listeners),
            config,
            probes: None,
            listeners,
            acceptors,
        })
    }

    /// Returns the listeners for peers, which it opens if they are closed.
    pub(crate) fn take_peers(&mut self) -> Result<Vec<Listener>, StartError> {
        self.listeners.open_peers(&self.config, &self.acceptors)?;
        Ok(std::mem::take(&mut self.listeners.peers))
    }

    /// Returns the listeners for clients, which it opens if they are closed. Call it only when the member is ready to serve.
    pub(crate) fn take_clients(&mut self) -> Result<Vec<(Listener, Traffic)>, StartError> {
        self.listeners.open_clients(&self.config, &self.acceptors)?;
        Ok(std::mem::take(&mut self.listeners.clients))
    }

    /// Returns the listeners for metrics, on which a member responds from now on.
    pub(crate) fn take_metrics(&mut self) -> Result<Vec<Listener>, StartError> {
        self.probes = None;
        clones(&self.listeners.metrics)
    }

    /// Responds to health probes on the metrics listeners, so that a failed probe does not kill a member that waits or
    /// repairs itself. The responses include `reason`; an empty one keeps the previous reason.
    fn show(&mut self, reason: &str) {
        if self.probes.is_none()
            && !self.listeners.metrics.is_empty()
            && let Ok(listeners) = clones(&self.listeners.metrics)
            && let Ok(thread) = RuntimeThread::start("metrics".to_owned())
        {
            let shown = Arc::<Mutex<String>>::default();
            for listener in listeners {
                thread.handle().spawn(serve_probes(listener, shown.clone()));
            }
            self.probes = Some((thread, shown));
        }
        if !reason.is_empty()
            && let Some((_, shown)) = &self.probes
        {
            reason.clone_into(&mut shown.lock());
        }
    }
}

impl start::Host for Starting<'_> {
    fn peer_listeners(&mut self) -> Result<Vec<Listener>, String> {
        let ports = &mut *self.ports;
        let opened = ports.listeners.open_peers(&ports.config, &ports.acceptors);
        let listeners = opened.and_then(|()| clones(&ports.listeners.peers));
        listeners.map_err(|error| error.to_string())
    }

    /// Adapts the ports to a plan of the start. During a wait or a repair, the client listeners are closed. During any
    /// plan that may take long, the metrics listeners respond to probes. Returns false if the member was asked to stop.
    fn announce(&mut self, plan: Plan, reason: &str) -> bool {
        match plan {
            // Closing the listeners makes clients turn to the other members.
            Plan::Repair(_) | Plan::Wait | Plan::WaitForRoom => {
                self.ports.listeners.clients.clear();
                self.ports.show(reason);
            }
            Plan::Restore | Plan::TakeOver | Plan::InstallCopy => self.ports.show(reason),
            // These plans keep the reason that is shown. The wait that follows a failed attempt sets a new one.
            Plan::Rejoin(_) | Plan::AddItself | Plan::ReadArchive | Plan::CopySource => {
                self.ports.show("")
            }
            _ => {}
        }
        !(self.is_stopping)()
    }
}
