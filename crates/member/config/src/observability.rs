//! Options for traces, profiles and the outputs of the log.

use quorate_log::OutputOptions;

use crate::error::Error;
use crate::flag_set::FlagSet;
use crate::log_options;

/// Options for traces, profiles and the outputs of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observability {
    /// Options of the traces; `None` if requests are not traced.
    pub tracing: Option<TracingOptions>,
    /// True if profiles are served: with `enable-pprof`, or at the log level `debug`.
    pub has_profiles: bool,
    /// True if `enable-pprof` is set.
    pub asks_for_profiles: bool,
    /// The journal, and the treatment of rotated files.
    pub log_outputs: OutputOptions,
}

/// Options of the traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracingOptions {
    /// Address of the collector.
    pub address: String,
    /// Name of the service, the same for all members.
    pub service_name: String,
    /// Name of this member; empty if it has none.
    pub instance_id: String,
    /// Number of traced requests among a million. **Invariant:** at most a million.
    pub samples_per_million: u32,
}

impl Observability {
    /// Reads the flags for traces, profiles and the outputs of the log.
    ///
    /// Source: etcd v3.7.1 server/embed/etcd.go `StartEtcd`, `configureClientListeners`.
    pub(crate) fn from_flags(flags: &FlagSet) -> Result<Self, Error> {
        let text = |name| flags.text(name).to_owned();
        let rate = flags.int("distributed-tracing-sampling-rate");
        let tracing = || TracingOptions {
            address: text("distributed-tracing-address"),
            service_name: text("distributed-tracing-service-name"),
            instance_id: text("distributed-tracing-instance-id"),
            samples_per_million: u32::try_from(rate).unwrap_or(0),
        };
        Ok(Self {
            tracing: flags.bool("enable-distributed-tracing").then(tracing),
            has_profiles: flags.bool("enable-pprof") || flags.text("log-level") == "debug",
            asks_for_profiles: flags.bool("enable-pprof"),
            log_outputs: log_options::read_output_options(flags)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use quorate_log::{JOURNAL_SOCKET, Output};

    use super::*;
    use crate::{Config, Gate, Loaded, load};

    fn config(args: &[&str], variables: &[(&str, &str)]) -> Result<Config, String> {
        let args = ["quorate"].iter().chain(args).map(Into::into);
        match load(
            args,
            variables
                .iter()
                .map(|(name, value)| (name.into(), value.into())),
        ) {
            Loaded::Start { config, .. } => Ok(*config),
            Loaded::Exit(exit) => Err(format!("{:?}", exit.notices)),
        }
    }

    #[test]
    fn flags_variables_and_file_set_same_options() {
        let settings = [
            ("enable-distributed-tracing", "true"),
            ("distributed-tracing-address", "collector:1"),
            ("distributed-tracing-service-name", "store"),
            ("distributed-tracing-instance-id", "m1"),
            ("distributed-tracing-sampling-rate", "7"),
            ("enable-pprof", "true"),
            ("memory-mlock", "true"),
            ("feature-gates", "PriorityRequest=true"),
        ];
        let flags = settings.map(|(name, value)| format!("--{name}={value}"));
        let names =
            settings.map(|(name, _)| format!("ETCD_{}", name.to_uppercase().replace('-', "_")));
        let variables: Vec<_> = names
            .iter()
            .zip(settings)
            .map(|(name, (_, value))| (name.as_str(), value))
            .collect();
        let mut file = tempfile::NamedTempFile::new().unwrap();
        for (name, value) in settings {
            writeln!(file, "{name}: {value}").unwrap();
        }
        let expected = TracingOptions {
            address: "collector:1".to_owned(),
            service_name: "store".to_owned(),
            instance_id: "m1".to_owned(),
            samples_per_million: 7,
        };
        for config in [
            config(&flags.each_ref().map(String::as_str), &[]),
            config(&[], &variables),
            config(&[&format!("--config-file={}", file.path().display())], &[]),
        ] {
            let config = config.unwrap();
            assert_eq!(config.observability.tracing.as_ref(), Some(&expected));
            assert!(config.observability.has_profiles && config.memory_mlock);
            assert!(config.feature_gates.is_enabled(Gate::PriorityRequest));
        }
    }

    #[test]
    fn all_is_off_by_default_and_debug_level_enables_profiles() {
        let options = config(&["--distributed-tracing-sampling-rate=7"], &[])
            .unwrap()
            .observability;
        assert_eq!((options.tracing, options.has_profiles), (None, false));
        assert_eq!(options.log_outputs, OutputOptions::default());
        assert!(
            config(&["--log-level=debug"], &[])
                .unwrap()
                .observability
                .has_profiles
        );
    }

    #[test]
    fn journal_is_only_output_and_falls_back_to_standard_error() {
        let journal = config(&["--log-outputs=systemd/journal"], &[]).unwrap();
        assert_eq!(
            journal.observability.log_outputs.journal,
            Some(JOURNAL_SOCKET.into())
        );
        assert_eq!(journal.log.outputs, [Output::Stderr]);
        let error = config(&["--log-outputs=systemd/journal,stderr"], &[]).unwrap_err();
        assert!(
            error.contains("running with systemd/journal but other"),
            "{error}"
        );
    }

    #[test]
    fn keys_of_rotation_settings_may_have_any_case() {
        let settings = r#"--log-rotation-config-json={"LocalTime":true,"compress":true}"#;
        let config = config(&["--enable-log-rotation", "--log-outputs=a", settings], &[]);
        let outputs = config.unwrap().observability.log_outputs;
        assert!(outputs.compresses_backups && outputs.uses_local_time);
    }
}
