//! Errors of the configuration.

use std::fmt;

use quorate_log::without_credentials;

/// Error of the configuration. The member does not start, and has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The command line breaks the grammar of the flags. The usage is printed. Exit code 2.
    Usage(String),
    /// A value breaks a rule, or two values contradict each other. Exit code 1.
    Invalid(String),
    /// An environment variable is set, and its flag is on the command line too. Exit code 1.
    Shadowed {
        /// Name of the variable.
        variable: String,
    },
    /// A flag is set to a value that is not supported. Exit code 1. No flag of etcd 3.7.1 causes it.
    NotBuilt {
        /// Name of the flag, or of the feature gates.
        flag: String,
        /// Value of the flag.
        value: String,
        /// Supported values; empty if there are none.
        built: &'static str,
    },
}

impl Error {
    /// Returns the exit code of a process that stops because of this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Error::Usage(_) => 2,
            Error::Invalid(_) | Error::Shadowed { .. } | Error::NotBuilt { .. } => 1,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Usage(message) | Error::Invalid(message) => {
                f.write_str(&without_credentials(message))
            }
            Error::Shadowed { variable } => {
                write!(f, "{variable} is shadowed by its command-line flag")
            }
            Error::NotBuilt { flag, value, built } => {
                write!(f, "{flag} is set to {value:?}, which is not implemented")?;
                if !built.is_empty() {
                    write!(f, " (built: {built})")?;
                }
                Ok(())
            }
        }
    }
}

impl std::error::Error for Error {}
