//! Options of the exporter.
use quorate_go_std::url_escape::unescape_lossy;
use std::collections::BTreeMap;

use crate::otlp::{KeyValue, Resource, Value};

/// Options of the exporter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Address of the collector: `host:port`, `dns:///host:port`, `http://host:port`, `unix:path` or `unix:///path`.
    pub address: String,
    /// Attribute `service.name` of all spans.
    pub service_name: String,
    /// Attribute `service.instance.id` of all spans; left out if it is empty.
    pub instance_id: String,
    /// Further attributes of all spans, as in `OTEL_RESOURCE_ATTRIBUTES`: `key=value,...` with percent-encoded values.
    pub resource_attributes: String,
    /// Number of traced requests among a million that come without a trace context.
    pub samples_per_million: u32,
}

impl Options {
    /// Returns options with a sampling rate of 0: a request is traced only if its caller traces it.
    pub fn new(address: &str, service_name: &str) -> Self {
        Self {
            address: address.to_owned(),
            service_name: service_name.to_owned(),
            instance_id: String::new(),
            resource_attributes: String::new(),
            samples_per_million: 0,
        }
    }

    /// Returns the attributes of all spans, ordered by key. The service name and a non-empty instance id override those
    /// in `resource_attributes`, whose malformed pairs are skipped.
    ///
    /// Source: etcd v3.7.1 server/embed/config_tracing.go `newTracingExporter`.
    pub(crate) fn resource(&self) -> Resource {
        let pairs = self
            .resource_attributes
            .split(',')
            .filter_map(|pair| pair.split_once('='));
        let mut attributes: BTreeMap<&str, String> = pairs
            .map(|(key, value)| (key.trim(), unescape_lossy(value.trim().as_bytes())))
            .collect();
        attributes.remove("");
        attributes.insert("service.name", self.service_name.clone());
        if !self.instance_id.is_empty() {
            attributes.insert("service.instance.id", self.instance_id.clone());
        }
        let attribute = |(key, value)| KeyValue::new(key, Value::Text(value));
        Resource {
            attributes: attributes.into_iter().map(attribute).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_name_wins_over_further_attributes() {
        let mut options = Options::new("", "etcd");
        options.resource_attributes = "zone = a%20b%,service.name=x,broken,=1,p=%+1%ä".to_owned();
        let expected = [("p", "%+1%ä"), ("service.name", "etcd"), ("zone", "a b%")];
        let expected = expected.map(|(key, text)| KeyValue::new(key, Value::Text(text.to_owned())));
        assert_eq!(options.resource().attributes, expected);
    }
}
