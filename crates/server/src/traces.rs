//! Starts the export of traces.
use std::env;

use quorate_frontend::{Service, TracedService};
pub(crate) use quorate_trace::{Exporter, Tracer};

use crate::config::Config;
use crate::error::StartError;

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

/// Wraps a service so that it traces its calls, if there is a tracer. `address` has the host and the port of the member.
pub(crate) fn wrap<S: Service>(
    service: S,
    tracer: Option<Tracer>,
    address: &str,
) -> TracedService<S> {
    TracedService::new(service, tracer, address)
}
