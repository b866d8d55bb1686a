//! Builds the configuration from the command line, the environment and the configuration file.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::ExitCode;

use quorate_disk::explain;
use quorate_log::{self as log, Level, Logger, Record};

use crate::error::Error;
use crate::flag::Value;
use crate::flag_set::{FlagSet, Parsed};
use crate::member_config::{self, Config};
use crate::url::Url;
use crate::version;
use crate::{
    help, ignored_flags, log_options, old_flags, own_variables, peer_connections, platform, redact,
    validate, yaml,
};

/// Result of loading the configuration.
#[derive(Debug)]
pub enum Loaded {
    /// The process starts a member.
    Start {
        /// Its configuration.
        config: Box<Config>,
        /// Log lines that come before all others, in this order.
        notices: Vec<Record>,
    },
    /// The process exits: see [`Exit::run`].
    Exit(Exit),
}

/// Output, log lines and exit code of a process that starts no member.
#[derive(Debug)]
pub struct Exit {
    /// Exit code of the process.
    pub code: u8,
    /// Text for the standard output.
    pub stdout: String,
    /// Text for the standard error.
    pub stderr: String,
    /// Options of the log.
    pub log: log::Options,
    /// Lines to log.
    pub notices: Vec<Record>,
}

impl Exit {
    fn with_output(code: u8, stdout: impl Into<String>, stderr: impl Into<String>) -> Exit {
        let stdout = stdout.into();
        let stderr = stderr.into();
        Exit {
            code,
            stdout,
            stderr,
            log: log::Options::default(),
            notices: Vec::new(),
        }
    }

    /// Prints the texts, logs the lines and returns the exit code.
    pub fn run(&self) -> ExitCode {
        // There is nowhere to report an error of these writes.
        let _ = io::stderr().write_all(self.stderr.as_bytes());
        let _ = io::stdout()
            .write_all(self.stdout.as_bytes())
            .and_then(|()| io::stdout().flush());
        if !self.notices.is_empty() {
            Logger::write_once(&self.log, &self.notices);
        }
        ExitCode::from(self.code)
    }
}

/// Reads the configuration of this process. Source: etcd v3.7.1 server/etcdmain/config.go `parse`.
///
/// `args` begins with the program's name, and `variables` is the environment. For `--help`, `--version` and any error,
/// it returns the output and the exit code instead of a configuration.
pub fn load(
    args: impl IntoIterator<Item = OsString>,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Loaded {
    let mut notices = Vec::new();
    let Ok(args) = args
        .into_iter()
        .map(OsString::into_string)
        .collect::<Result<Vec<_>, _>>()
    else {
        return Loaded::Exit(Exit::with_output(
            2,
            "",
            format!("an argument is not valid UTF-8\n{}", help::USAGE),
        ));
    };
    let mut flags = FlagSet::new();
    let variables = match to_text(&flags, variables) {
        Ok(variables) => variables,
        Err(name) => {
            let text = format!("the variable {name} is not valid UTF-8\n");
            return Loaded::Exit(Exit::with_output(2, "", text));
        }
    };
    match read(&args, variables, &mut flags, &mut notices) {
        Ok(Outcome::Start { from_file }) => build_config(&args, &mut flags, from_file, notices),
        Ok(Outcome::Help) => Loaded::Exit(Exit::with_output(0, help::flags(), help::USAGE)),
        Ok(Outcome::Version) => Loaded::Exit(Exit::with_output(0, version::text(), "")),
        Err(error) => Loaded::Exit(exit_for_error(
            &args,
            &error,
            log::Options::default(),
            notices,
        )),
    }
}

/// Returns the variables as text. Fails with the name of a variable that sets a flag, if its value is not valid UTF-8.
///
/// Other values are converted lossily. That includes the variables that etcd lacks and that switch no feature on,
/// because another program may use the same names.
fn to_text(
    flags: &FlagSet,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Vec<(String, String)>, String> {
    let mut texts = Vec::new();
    for (name, value) in variables {
        let name = name.to_string_lossy().into_owned();
        if value.to_str().is_none()
            && name != VERSION_VARIABLE
            && flags.has_variable(&name)
            && !own_variables::is_optional(&name)
        {
            return Err(name);
        }
        texts.push((name, value.to_string_lossy().into_owned()));
    }
    Ok(texts)
}

/// Variable that does not set its flag, `--version`.
const VERSION_VARIABLE: &str = "ETCD_VERSION";

enum Outcome {
    Start { from_file: bool },
    Help,
    Version,
}

/// Sets the flags from the configuration file if there is one, and otherwise from the command line and the environment.
/// Returns early for `--help` and `--version`, and fails on an unsupported architecture. `args` begins with the
/// program's name.
fn read(
    args: &[String],
    mut variables: Vec<(String, String)>,
    flags: &mut FlagSet,
    notices: &mut Vec<Record>,
) -> Result<Outcome, Error> {
    let args = args.get(1..).unwrap_or(&[]);
    check_architecture(&variables)?;
    if flags.parse_args(args)? == Parsed::Help {
        return Ok(Outcome::Help);
    }
    if flags.bool("version") {
        return Ok(Outcome::Version);
    }
    // `ETCD_CHECK` may be meant for another program. It must not turn on `--check`, which would exit instead of
    // starting.
    variables.retain(|(key, _)| key != "ETCD_CHECK");
    let path = config_file_path(flags, &variables);
    if !path.is_empty() {
        read_config_file(path, flags, notices)?;
        if platform::has_root_password(flags) {
            platform::require_auth_by_default(flags);
        }
        return Ok(Outcome::Start { from_file: true });
    }
    // etcd ignores the variables of the root password, so they may be set on a cluster whose clients do not log in.
    let has_password_flag = platform::has_root_password(flags);
    read_variables(variables, flags, notices)?;
    if has_password_flag {
        platform::require_auth_by_default(flags);
    }
    Ok(Outcome::Start { from_file: false })
}

/// Returns the value of `--config-file`, or else of its variable. It is empty if neither is set.
fn config_file_path(flags: &FlagSet, variables: &[(String, String)]) -> String {
    let from_flag = flags.text("config-file");
    if !from_flag.is_empty() {
        return from_flag.to_owned();
    }
    let variable = variables.iter().find(|(key, _)| key == "ETCD_CONFIG_FILE");
    variable.map(|(_, path)| path.clone()).unwrap_or_default()
}

/// Replaces the flags by the settings of a configuration file. Of the command line, only `--check` and the Raft timeouts remain.
fn read_config_file(
    path: String,
    flags: &mut FlagSet,
    notices: &mut Vec<Record>,
) -> Result<(), Error> {
    let command_line = std::mem::replace(flags, FlagSet::new());
    peer_connections::copy_from_args(&command_line, flags);
    flags.put("check", Value::Bool(command_line.bool("check")));
    let bytes =
        read_file(&path).map_err(|error| Error::Invalid(format!("open {path}: {error}")))?;
    yaml::read(&bytes, flags, notices)?;
    notices.push(
        Record::new(
            Level::Info,
            "loaded server configuration, other configuration command line flags and environment variables will \
             be ignored if provided",
        )
        .text("path", path),
    );
    Ok(())
}

/// Adds the environment variables to the flags of the command line. With discovery, clears the default initial cluster.
///
/// `ETCD_VERSION`, and unusable variables of flags that etcd lacks, are ignored with a warning in `notices`.
fn read_variables(
    mut variables: Vec<(String, String)>,
    flags: &mut FlagSet,
    notices: &mut Vec<Record>,
) -> Result<(), Error> {
    let version_position = variables
        .iter()
        .position(|(key, text)| key == VERSION_VARIABLE && !text.is_empty());
    if let Some(position) = version_position {
        let (key, text) = variables.remove(position);
        notices.push(
            Record::new(Level::Warn, "cannot set special environment variable")
                .text("key", key)
                .text("value", text),
        );
    }
    own_variables::remove_unusable(&mut variables, flags, notices);
    flags.read_environment(&variables, notices)?;
    old_flags::clear_empty_allowed_names(flags, notices);
    let discovers = ["discovery", "discovery-srv", "discovery-srv-name"]
        .iter()
        .any(|name| !flags.text(name).is_empty())
        || !flags.list("discovery-endpoints").is_empty();
    // With DNS or v3 discovery, the default initial cluster would otherwise be rejected as a second way to find the
    // cluster.
    if discovers && !flags.is_given("initial-cluster") {
        flags.put("initial-cluster", Value::Text(String::new()));
    }
    Ok(())
}

/// Reads the configuration file. Fails if it is larger than `yaml::FILE_BYTES_MAX`.
fn read_file(path: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let limit = yaml::FILE_BYTES_MAX;
    let read = File::open(path)
        .map_err(|error| explain(Path::new(path), error))?
        .take(limit + 1)
        .read_to_end(&mut bytes)?;
    if read as u64 > limit {
        return Err(io::Error::other(format!("larger than {limit} bytes")));
    }
    Ok(bytes)
}

/// Rejects processor architectures that etcd does not support, unless `ETCD_UNSUPPORTED_ARCH` names them. Source: etcd
/// v3.7.1 server/etcdmain/etcd.go `checkSupportArch`.
fn check_architecture(variables: &[(String, String)]) -> Result<(), Error> {
    let arch = version::arch();
    let allowed = variables
        .iter()
        .any(|(key, value)| key == "ETCD_UNSUPPORTED_ARCH" && value == arch);
    if allowed || matches!(arch, "amd64" | "arm64" | "ppc64le" | "s390x") {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "Refusing to run etcd on unsupported architecture since ETCD_UNSUPPORTED_ARCH is not set: {arch}"
    )))
}

/// Checks the flags and builds the configuration. On an error, returns the exit that logs it. `from_file` is true if
/// the flags come from a configuration file. `args` is the command line, which is only logged.
fn build_config(
    args: &[String],
    flags: &mut FlagSet,
    from_file: bool,
    mut notices: Vec<Record>,
) -> Loaded {
    let mut log = log::Options::default();
    match check(flags, from_file, &mut log, &mut notices) {
        Ok(config) => {
            notices.push(args_record(args));
            if flags.text("data-dir").is_empty() {
                notices.push(
                    Record::new(Level::Warn, "'data-dir' was empty; using default")
                        .text("data-dir", config.data_dir.to_string_lossy()),
                );
            }
            Loaded::Start {
                config: Box::new(config),
                notices,
            }
        }
        Err(error) => Loaded::Exit(exit_for_error(args, &error, log, notices)),
    }
}

/// Validates the flags, fills in derived defaults, and converts them to a `Config`. Sets `log` early, so that the
/// caller can log a later error with these options. `from_file` is true if the flags come from a configuration file.
fn check(
    flags: &mut FlagSet,
    from_file: bool,
    log: &mut log::Options,
    notices: &mut Vec<Record>,
) -> Result<Config, Error> {
    // Flags of older etcd versions are first translated to their successors, so that the checks see the final values.
    old_flags::translate(flags, notices)?;
    *log = log_options::read(flags)?;
    validate::check(flags, from_file, notices)?;
    ignored_flags::warn_about_deprecated(flags, notices);
    ignored_flags::warn_about_ignored(flags, notices);
    advertise_default_host(flags, notices);
    crate::healing::check(flags)?;
    peer_connections::raise_timeouts_and_log(flags, from_file, notices);
    lower_request_limit(flags, notices);
    warn_about_unusual_values(flags, notices);
    Config::from_flags(flags, log.clone())
}

/// Replaces a default advertised URL by this machine's address if the first listener is on `0.0.0.0`. If the member has
/// a name of its own, replaces a default initial cluster by this member alone.
///
/// Source: etcd v3.7.1 server/embed/config.go `UpdateDefaultClusterFromName`.
fn advertise_default_host(flags: &mut FlagSet, notices: &mut Vec<Record>) {
    let mut detected_host = None;
    for (listen, advertise) in [
        ("listen-peer-urls", "initial-advertise-peer-urls"),
        ("listen-client-urls", "advertise-client-urls"),
    ] {
        let listener = &flags.urls(listen)[0];
        if !flags.is_default(advertise) || listener.host() != "0.0.0.0" {
            continue;
        }
        let detected = default_host().and_then(|host| {
            let url = flags.urls(advertise)[0]
                .with_host(&host, listener.port())
                .map_err(io::Error::other)?;
            Ok((host, url))
        });
        match detected {
            Ok((host, url)) => {
                flags.put(advertise, Value::Urls(vec![url]));
                detected_host = Some(host);
            }
            Err(error) => {
                notices
                    .push(Record::new(Level::Info, "failed to detect default host").error(&error));
            }
        }
    }
    if let Some(host) = detected_host {
        notices.push(
            Record::new(Level::Info, "detected default host for advertise").text("host", host),
        );
    }
    if !flags.is_default("name") && flags.is_default("initial-cluster") {
        let name = match flags.text("name") {
            "" => "default",
            name => name,
        };
        let pair = |url: &Url| format!("{name}={url}");
        let cluster = flags
            .urls("initial-advertise-peer-urls")
            .iter()
            .map(pair)
            .collect::<Vec<_>>()
            .join(",");
        flags.put("initial-cluster", Value::Text(cluster));
    }
}

/// Returns the local address from which this machine connects to other machines.
fn default_host() -> io::Result<String> {
    /// Address that is reserved for documentation. Connecting a datagram socket chooses a route and sends nothing.
    const ELSEWHERE: (Ipv4Addr, u16) = (Ipv4Addr::new(192, 0, 2, 1), 9);
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect(ELSEWHERE)?;
    Ok(socket.local_addr()?.ip().to_string())
}

/// Lowers `max-request-bytes` to the largest request that a member can replicate, with a warning.
///
/// Differs from etcd, which has no such limit.
fn lower_request_limit(flags: &mut FlagSet, notices: &mut Vec<Record>) {
    const REQUEST_BYTES_MAX: u64 = 256 << 20;
    let given = flags.uint("max-request-bytes");
    if given > REQUEST_BYTES_MAX {
        flags.put("max-request-bytes", Value::Uint(REQUEST_BYTES_MAX));
        notices.push(
            Record::new(Level::Warn, "lowered --max-request-bytes to its maximum")
                .uint("given-max-request-bytes", given)
                .uint("max-request-bytes", REQUEST_BYTES_MAX),
        );
    }
}

/// Adds log lines to `notices` for a very large request limit, and for values that are replaced by their defaults.
/// Source: etcd v3.7.1 bootstrap.go, auth/store.go.
fn warn_about_unusual_values(flags: &FlagSet, notices: &mut Vec<Record>) {
    const RECOMMENDED_REQUEST_BYTES: u64 = 10 << 20;
    let request_bytes = flags.uint("max-request-bytes");
    if request_bytes > RECOMMENDED_REQUEST_BYTES {
        notices.push(
            Record::new(Level::Warn, "exceeded recommended request limit")
                .uint("max-request-bytes", request_bytes)
                .uint("recommended-request-bytes", RECOMMENDED_REQUEST_BYTES),
        );
    }
    // Each row has a flag for which 0 means the default, and the message and field names of its log line.
    for (name, message, given_key, updated_key, default) in member_config::ZERO_IS_DEFAULT {
        if flags.uint(name) == 0 {
            notices.push(
                Record::new(Level::Info, message)
                    .uint(given_key, 0)
                    .uint(updated_key, default),
            );
        }
    }
    if member_config::bcrypt_cost(flags).is_none() {
        notices.push(
            Record::new(
                Level::Warn,
                "use default bcrypt cost instead of the invalid given cost",
            )
            .uint("min-cost", 4)
            .uint("max-cost", 31)
            .uint("given-cost", flags.uint("bcrypt-cost")),
        );
    }
}

/// Returns the log line with the command line, without its secrets.
fn args_record(args: &[String]) -> Record {
    Record::new(Level::Info, "Running: ").list("args", redact::redact_args(args))
}

/// Returns the log line about a variable whose flag is on the command line too. Source: etcd v3.7.1 pkg/flags/flag.go
/// `verifyEnv`, including the additional closing parenthesis.
fn shadowed_record(variable: &str) -> Record {
    Record::new(
        Level::Fatal,
        "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable \
         or disable flag))",
    )
    .text("environment-variable", variable)
}

/// Returns the exit for a configuration error: the usage text for a wrong command line, otherwise log lines.
fn exit_for_error(
    args: &[String],
    error: &Error,
    log: log::Options,
    mut notices: Vec<Record>,
) -> Exit {
    if let Error::Usage(_) = error {
        return Exit::with_output(error.exit_code(), "", format!("{error}\n{}", help::USAGE));
    }
    if let Error::Shadowed { variable } = error {
        notices.push(shadowed_record(variable));
    } else {
        notices.push(args_record(args));
        notices.push(Record::new(Level::Warn, "failed to verify flags").error(error));
    }
    let text = error.to_string();
    // etcd logs an additional line for this error.
    if text == validate::UNSET_ADVERTISE_CLIENT_URLS {
        notices.push(
            Record::new(Level::Warn, "advertise client URLs are not set").text("error", text),
        );
    }
    Exit {
        log,
        notices,
        ..Exit::with_output(error.exit_code(), "", "")
    }
}
