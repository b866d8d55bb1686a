//! Starts the traces and profiles, and adds them to the services of the connection threads.
use std::env;

use quorate_rpc::{ProfiledService, Service, TracedService};
use quorate_trace::{Exporter, Tracer};

use crate::config::{Config, redact_args};
use crate::error::StartError;

/// Starts to sample the allocations of the process, if profiles are enabled.
pub(crate) fn start_heap_sampling(config: &Config) {
    if config.observability.has_profiles {
        quorate_profile::enable_heap_sampling();
        tracing::info!(path = "/debug/pprof", "pprof is enabled");
    }
}

/// Starts the export of traces. Returns the exporter, or `None` without tracing. Dropping the exporter sends the remaining
/// spans.
///
/// # Errors
/// Returns an error if the system cannot start a thread.
pub(crate) fn start_exporter(config: &Config) -> Result<Option<Exporter>, StartError> {
    let Some(tracing) = &config.observability.tracing else {
        return Ok(None);
    };
    let mut options = quorate_trace::Options::new(&tracing.address, &tracing.service_name);
    options.instance_id.clone_from(&tracing.instance_id);
    options.samples_per_million = tracing.samples_per_million;
    options.resource_attributes = env::var("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    let exporter = Exporter::start(&options).map_err(StartError::Thread)?;
    tracing::info!(
        address = options.address,
        "service-name" = options.service_name,
        "service-instance-id" = options.instance_id,
        "sampling-rate" = options.samples_per_million,
        "distributed tracing setup enabled"
    );
    Ok(Some(exporter))
}

/// Parts that a connection thread needs to trace calls and to serve profiles.
#[derive(Clone)]
pub(crate) struct Instrumentation {
    tracer: Option<Tracer>,
    /// Host and port of the first advertised client URL.
    address: String,
    /// Command line without secrets; `None` if profiles are not served.
    command_line: Option<Vec<String>>,
}

impl Instrumentation {
    pub(crate) fn new(config: &Config, tracer: Option<&Tracer>) -> Self {
        let url = config
            .advertise_client_urls
            .first()
            .map_or("", |url| url.as_str());
        let args: Vec<String> = env::args_os()
            .map(|arg| arg.to_string_lossy().into_owned())
            .collect();
        Self {
            tracer: tracer.cloned(),
            address: url
                .split_once("://")
                .map_or(url, |(_, address)| address)
                .to_owned(),
            command_line: config
                .observability
                .has_profiles
                .then(|| redact_args(&args)),
        }
    }

    /// Wraps a service so that it traces calls and serves profiles, as far as these are enabled.
    pub(crate) fn wrap(self, service: impl Service) -> impl Service {
        let traced = TracedService::new(service, self.tracer, &self.address);
        ProfiledService::new(traced, self.command_line).with_memory_release(|| collect_memory(true))
    }
}

/// Makes the allocator return the memory that has been free for its delay. It does so by itself only while memory is allocated.
pub(crate) fn release_idle_memory() {
    collect_memory(false);
}

/// Makes the allocator return free memory to the system; with `is_forced` also that which it would keep for a while.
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
