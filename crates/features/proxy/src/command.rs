//! The command line of a proxy, and its start.
use std::convert::Infallible;

use quorate_go_std::pflag::ParseError;
use quorate_log::{Level, Logger, Record};

use crate::flags::{self, Flags};
use crate::{gateway, grpc};

/// Command that starts a proxy.
#[derive(Debug)]
pub struct Command {
    kind: Kind,
    args: Vec<String>,
}

#[derive(Debug)]
enum Kind {
    Gateway(gateway::Options),
    Grpc(Box<grpc::Options>),
}

/// Valid command line of a proxy.
#[derive(Debug)]
pub enum Parsed {
    /// The proxy is to be started.
    Start(Command),
    /// This text is to be printed.
    Help(String),
}

impl Command {
    /// Parses the arguments after the name of the program. Returns `None` if they name no proxy, and the reason if they are
    /// invalid.
    #[must_use]
    pub fn parse(args: &[String]) -> Option<Result<Parsed, String>> {
        let (name, rest) = args.split_first()?;
        let table = match name.as_str() {
            "gateway" => gateway::FLAGS,
            "grpc-proxy" => grpc::FLAGS,
            _ => return None,
        };
        let parse_kind = |flags: &Flags| match name.as_str() {
            "gateway" => gateway::Options::new(flags).map(Kind::Gateway),
            _ => grpc::Options::new(flags).map(|options| Kind::Grpc(Box::new(options))),
        };
        let help = || Ok(Parsed::Help(flags::help(name, table)));
        let flags = match Flags::parse(table, rest) {
            Ok(flags) => flags,
            Err(ParseError::Help) => return Some(help()),
            Err(ParseError::Bad(reason)) => return Some(Err(reason)),
        };
        Some(match flags.subcommand() {
            None => help(),
            Some("start") => parse_kind(&flags).map(|kind| {
                Parsed::Start(Self {
                    kind,
                    args: args.to_vec(),
                })
            }),
            Some(word) => Err(format!("unknown command {word:?} for \"quorate {name}\"")),
        })
    }

    /// Returns the lowest level that is to be logged.
    #[must_use]
    pub fn log_level(&self) -> Level {
        match &self.kind {
            Kind::Grpc(options) if options.is_debug => Level::Debug,
            _ => Level::Info,
        }
    }

    /// Logs the command line, without credentials, and serves until the process ends. Calls `on_ready` when clients can
    /// connect.
    ///
    /// # Errors
    /// If a certificate, an address or DNS cannot be used, or if the system cannot start a thread.
    pub fn run(self, logger: &Logger, on_ready: impl FnOnce()) -> Result<Infallible, String> {
        let args = self
            .args
            .iter()
            .map(|arg| quorate_log::without_credentials(arg).to_string());
        let args: Vec<String> = args.collect();
        logger.write(&Record::new(Level::Info, "Running: ").list("args", args.clone()));
        match self.kind {
            Kind::Gateway(options) => gateway::run(&options, logger, on_ready),
            Kind::Grpc(options) => grpc::run(*options, args, logger, on_ready),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Option<Result<Parsed, String>> {
        Command::parse(&line.split(' ').map(String::from).collect::<Vec<_>>())
    }

    #[test]
    fn flags_may_precede_start_and_lists_add_up() {
        let parsed =
            parse("gateway --endpoints a:1,http://b:2 start --endpoints=c:3 --insecure-discovery");
        let Some(Ok(Parsed::Start(Command {
            kind: Kind::Gateway(options),
            ..
        }))) = parsed
        else {
            panic!("{parsed:?}");
        };
        assert_eq!(options.endpoints.fixed, ["a:1", "http://b:2", "c:3"]);
        assert!(options.endpoints.accepts_insecure);
        assert!(parse("--name=gateway").is_none());
        for line in ["grpc-proxy", "grpc-proxy start -h"] {
            assert!(
                matches!(parse(line), Some(Ok(Parsed::Help(text))) if text.contains("--namespace"))
            );
        }
    }

    #[test]
    fn numbers_may_be_hexadecimal_as_in_etcd() {
        let parsed = parse("grpc-proxy start --resolver-prefix=p --resolver-ttl=-0x10");
        assert_eq!(parsed.unwrap().unwrap_err(), "invalid resolver-ttl -16");
    }

    #[test]
    fn invalid_command_lines_are_rejected_with_their_reason() {
        #[rustfmt::skip]
        let cases = [
            ("gateway stop", "unknown command \"stop\""),
            ("gateway start --namespace=a", "unknown flag: --namespace"),
            ("gateway start -x", "unknown shorthand flag"),
            ("gateway start --endpoints", "flag needs an argument: --endpoints"),
            ("gateway start --retry-delay=5", "invalid argument \"5\" for \"--retry-delay\" flag"),
            ("grpc-proxy start --debug=maybe", "invalid argument \"maybe\""),
            ("grpc-proxy start --max-concurrent-streams=-1", "invalid argument \"-1\""),
            ("grpc-proxy start --resolver-prefix=p", "invalid resolver-ttl 0"),
            ("grpc-proxy start --resolver-ttl=5", "invalid resolver-prefix \"\""),
            ("grpc-proxy start --resolver-ttl=5 --resolver-prefix=p --advertise-client-url=", "invalid advertise-client-url"),
            ("grpc-proxy start --tls-min-version=TLS1.1", "tls-min-version is invalid"),
            ("grpc-proxy start --tls-min-version=TLS1.3 --tls-max-version=TLS1.2", "is greater than max version"),
            ("grpc-proxy start --tls-min-version=TLS1.3 --listen-cipher-suites=A", "cipher suites cannot be configured"),
        ];
        for (line, reason) in cases {
            let error = parse(line).unwrap().unwrap_err();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }
}
