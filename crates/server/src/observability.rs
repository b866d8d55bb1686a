//! Starts the profiles, and adds them and the traces to the services of the connection threads.
use std::env;

use quorate_frontend::Service;

use crate::config::{Config, redact_args};
use crate::traces::{self, Tracer};

/// Starts to sample the allocations of the process, if profiles are enabled.
#[cfg(feature = "profiler")]
pub(crate) fn start_heap_sampling(config: &Config) {
    if config.observability.has_profiles {
        quorate_profile::enable_heap_sampling();
        tracing::info!(path = "/debug/pprof", "pprof is enabled");
    }
}

/// Parts that a connection thread needs to trace calls and to serve profiles.
#[derive(Clone)]
pub(crate) struct Instrumentation {
    tracer: Option<Tracer>,
    /// Host and port of the first advertised client URL.
    address: String,
    /// Command line without secrets; `None` if profiles are not served.
    #[cfg_attr(
        not(feature = "profiler"),
        expect(dead_code, reason = "only profiles show it")
    )]
    command_line: Option<Vec<String>>,
}

impl Instrumentation {
    pub(crate) fn new(config: &Config, tracer: Option<&Tracer>) -> Self {
        let url = config
            .advertise_client_urls
            .first()
            .map_or("", |url| url.as_str());

        Self {
            tracer: tracer.cloned(),
            address: url
                .split_once("://")
                .map_or(url, |(_, address)| address)
                .to_owned(),
            command_line: config.observability.has_profiles.then(command_line),
        }
    }

    /// Wraps a service so that it traces calls and serves profiles, as far as these are enabled.
    pub(crate) fn wrap(self, service: impl Service) -> impl Service {
        let service = traces::wrap(service, self.tracer, &self.address);
        #[cfg(feature = "profiler")]
        let service = quorate_frontend::ProfiledService::new(service, self.command_line)
            .with_memory_release(|| collect_memory(true));
        service
    }
}

/// Makes the allocator return the memory that has been free for its delay. It does so by itself only while memory is allocated.
pub(crate) fn release_idle_memory() {
    collect_memory(false);
}

/// Makes the allocator return free memory to the system; with `is_forced` also that which it would keep for a while.
#[cfg(feature = "allocator")]
#[expect(unsafe_code, reason = "the allocator has only a C function for it")]
fn collect_memory(is_forced: bool) {
    // This links the allocator, also into a program that has another one.
    use mimalloc as _;
    unsafe extern "C" {
        fn mi_collect(force: bool);
    }
    // SAFETY: the function is declared as in the allocator's header, frees only unused memory, and may be called at any time.
    unsafe { mi_collect(is_forced) };
}

/// Does nothing: the allocator is that of another program.
#[cfg(not(feature = "allocator"))]
fn collect_memory(_: bool) {}

/// Returns the command line of the process, without secrets.
pub(crate) fn command_line() -> Vec<String> {
    let args = env::args_os().map(|arg| arg.to_string_lossy().into_owned());
    redact_args(&Vec::from_iter(args))
}
