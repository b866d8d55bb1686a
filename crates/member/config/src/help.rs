//! Texts for `--help` and for a wrong command line.

use std::fmt::Write;

use crate::feature_gates::FeatureGates;
use crate::flag::FlagSupport;
use crate::{flag_table, old_flags};

/// Text for the standard error, for help and for a wrong command line.
pub(crate) const USAGE: &str = "\
Usage:

  quorate [flags]
    Start a member.

  quorate --cert-file FILE --key-file FILE --trusted-ca-file FILE --client-cert-auth \\
          --listen-client-urls https://ADDRESS:2379 --advertise-client-urls https://HOST:2379
    Start a member with TLS and client certificate authentication. To secure peer traffic, use https
    peer URLs with --peer-cert-file, --peer-key-file and --peer-trusted-ca-file.
    Without these flags, anyone who can reach a port can read and write all data.

  quorate --version
    Show the version.

  quorate -h | --help
    Show all flags.

  quorate --config-file PATH
    Start a member from a YAML file; other flags and environment variables are ignored.
    Durations in the file are integers in nanoseconds.

  quorate gateway start [flags]
    Forward TCP connections to the members of a cluster. Add --help for its flags.

  quorate grpc-proxy start [flags]
    Run a gRPC proxy with shared watches and a cache. Add --help for its flags.

Member flags can also be set as environment variables, such as ETCD_DATA_DIR for --data-dir.
";

/// Returns the help text for all flags.
pub(crate) fn flags() -> String {
    let mut out = String::new();
    for section in flag_table::SECTIONS {
        write!(out, "\n{}:\n", section.title).expect("a string takes all");
        for flag in section.flags {
            let note = match flag.support {
                FlagSupport::Supported => String::new(),
                FlagSupport::Ignored(reason) => format!(" (No effect in Quorate: {reason}.)"),
            };
            write!(
                out,
                "  --{} '{}'\n    {}{note}\n",
                flag.name, flag.default, flag.help
            )
            .expect("a string takes all");
            if flag.name == "feature-gates" {
                for line in FeatureGates::help_lines() {
                    writeln!(out, "    {line}").expect("a string takes all");
                }
            }
        }
    }
    out.push_str("\nDeprecated flags from etcd 3.4 to 3.6 (accepted with a warning):\n");
    for old in old_flags::FLAGS {
        write!(out, "  --{}\n    {}\n", old.flag.name, old.help()).expect("a string takes all");
    }
    out
}
