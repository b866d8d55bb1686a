//! Takes the place of the module `traces` in a build without that feature. No value of its types exists.
use crate::config::Config;
use crate::error::StartError;

pub(crate) enum Exporter {}

#[derive(Clone)]
pub(crate) enum Tracer {}

impl Exporter {
    pub(crate) fn tracer(&self) -> &Tracer {
        match *self {}
    }
}

pub(crate) fn start_exporter(_: &Config) -> Result<Option<Exporter>, StartError> {
    Ok(None)
}

pub(crate) fn wrap<S>(service: S, _: Option<Tracer>, _: &str) -> S {
    service
}
