//! Invocation of one command: arguments, flags, and a client once it is connected.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use prost::Message;
use quorate_client::Security;
use quorate_client::{CallError, Client, Credentials, Deadline, RetryPolicy, Settings};
use quorate_discovery::client_endpoints;
use quorate_dns::Resolver;
use tokio::time::Instant;

use crate::cli::command::Chosen;
use crate::cli::env;
use crate::cli::flags::{Flag, FlagSet, Flags};
use crate::cli::global_flags::{
    AUTH_JWT_TOKEN, CACERT, CERT, COMMAND_TIMEOUT, DEBUG, DIAL_TIMEOUT, DISCOVERY_SRV,
    DISCOVERY_SRV_NAME, ENDPOINTS, HEX, INSECURE_DISCOVERY, INSECURE_SKIP_TLS_VERIFY,
    INSECURE_TRANSPORT, KEEPALIVE_TIME, KEEPALIVE_TIMEOUT, KEY, MAX_RECV_BYTES, MAX_REQUEST_BYTES,
    PASSWORD, USER, WRITE_OUT,
};
use crate::cli::programs::is_quoratectl;
use crate::failure::{Failure, Outcome, exit_status};
use crate::log;
use crate::print::Printer;
use crate::terminal::{ask_secret, print_error};

/// Arguments and flags of a command.
#[derive(Debug)]
pub(crate) struct Invocation {
    /// Name under which the program runs.
    pub(crate) program: &'static str,
    pub(crate) chosen: Chosen,
    pub(crate) flags: Flags,
    /// Arguments that are not flags.
    pub(crate) args: Vec<Vec<u8>>,
}

/// Invocation with a connected client.
#[derive(Debug)]
pub(crate) struct Connected {
    pub(crate) flags: Flags,
    pub(crate) args: Vec<Vec<u8>>,
    pub(crate) client: Client,
    pub(crate) printer: Printer,
    pub(crate) settings: Settings,
}

impl Invocation {
    /// Returns false if the program runs under the name of one of etcd's.
    pub(crate) fn is_quoratectl(&self) -> bool {
        is_quoratectl(&self.chosen)
    }

    /// Fails with cobra's text unless there is exactly one argument.
    pub(crate) fn check_one_argument(&self) -> Result<(), String> {
        match self.args.len() {
            1 => Ok(()),
            count => Err(format!("accepts 1 arg(s), received {count}")),
        }
    }

    /// Fails with cobra's text unless all of these flags are given.
    pub(crate) fn check_required(&self, required: &dyn FlagSet) -> Result<(), String> {
        let names = required.list().into_iter().map(|flag| flag.name);
        match &Vec::from_iter(names.filter(|name| !self.flags.0.is_given(name)))[..] {
            [] => Ok(()),
            missing => Err(format!(
                "required flag(s) \"{}\" not set",
                missing.join("\", \"")
            )),
        }
    }

    /// Reads flags from the environment, selects the output format and creates a client.
    pub(crate) async fn connect(mut self) -> Outcome<Connected> {
        let (settings, printer) = self.prepare().await?;
        self.connect_with(settings, printer).await
    }

    /// Creates a client from the results of [`Self::prepare`].
    pub(crate) async fn connect_with(
        self,
        settings: Settings,
        printer: Printer,
    ) -> Outcome<Connected> {
        let client = Client::new(settings.clone()).await;
        Ok(Connected {
            client: client.map_err(|e| Failure::new(exit_status::BAD_CONNECTION, e.to_string()))?,
            flags: self.flags,
            args: self.args,
            printer,
            settings,
        })
    }

    /// Does the steps of [`Self::connect`] that need no server.
    pub(crate) async fn prepare(&mut self) -> Outcome<(Settings, Printer)> {
        self.check_names()?;
        self.read_environment();
        let settings = self.settings(&Resolver::default()).await?;
        let printer = Printer::new(&self.flags.get(&WRITE_OUT), self.flags.get(&HEX))?;
        Ok((settings, printer))
    }

    /// Sets flags from `ETCDCTL_*` variables and warns of unknown ones. With `--debug`, prints the inherited flags.
    fn read_environment(&mut self) {
        let environment: Vec<(Vec<u8>, Vec<u8>)> = std::env::vars_os()
            .map(|(name, value)| (OsString::into_vec(name), OsString::into_vec(value)))
            .collect();
        let own = self.chosen.command().variables;
        let inherited = self.chosen.inherited();
        for variable in env::apply(&mut self.flags.0, &inherited, &environment, own) {
            log::write(
                "warn",
                "unrecognized environment variable",
                &[("environment-variable", &variable)],
            );
        }
        if self.flags.get(&DEBUG) {
            for flag in inherited {
                let variable = env::variable(flag.name);
                print_error(&format!(
                    "{variable}={}",
                    redacted_value(&self.flags, flag.name)
                ));
            }
        }
    }

    fn check_names(&self) -> Outcome {
        let names = self.args.iter().take(self.chosen.command().names);
        names.map(Vec::as_slice).try_for_each(check_is_text)
    }

    /// Builds the client's settings from the flags. May query DNS, read certificates and prompt for a password.
    async fn settings(&self, resolver: &Resolver) -> Outcome<Settings> {
        let mut settings = Settings::default();
        settings.endpoints = self.endpoints(resolver).await?;
        let security = self.security()?;
        settings.credentials = self.credentials()?;
        settings.tls = security
            .load()
            .map_err(|error| Failure::bad_args(error.to_string()))?;
        settings.dial_timeout = self.flags.get(&DIAL_TIMEOUT);
        settings.keepalive_time = self.flags.get(&KEEPALIVE_TIME);
        settings.keepalive_timeout = self.flags.get(&KEEPALIVE_TIMEOUT);
        let limit = |flag: &Flag<i64>| {
            usize::try_from(self.flags.get(flag))
                .ok()
                .filter(|limit| *limit > 0)
        };
        settings.max_request_bytes =
            limit(&MAX_REQUEST_BYTES).unwrap_or(settings.max_request_bytes);
        settings.max_response_bytes = limit(&MAX_RECV_BYTES).unwrap_or(settings.max_response_bytes);
        settings.warn = match self.chosen.command().is_quiet {
            true => |_| {},
            false => |warning| log::write("warn", warning.message, warning.fields),
        };
        Ok(settings)
    }

    /// Returns the endpoints in the SRV records of `--discovery-srv`, or those of `--endpoints` if that yields none.
    /// Discovered `http://` endpoints are dropped unless `--insecure-discovery` is set.
    ///
    /// Source: etcd v3.7.1 etcdctl/ctlv3/command/global.go `endpointsFromCmd`.
    async fn endpoints(&self, resolver: &Resolver) -> Outcome<Vec<String>> {
        let domain = self.flags.get(&DISCOVERY_SRV);
        let mut discovered = Vec::new();
        if !domain.is_empty() {
            let name = self.flags.get(&DISCOVERY_SRV_NAME);
            let lookup = client_endpoints(resolver, &domain, &name).await;
            discovered = lookup.map_err(|error| Failure::error(error.to_string()))?;
        }
        let mut endpoints = Vec::new();
        for endpoint in discovered {
            if endpoint.starts_with("http://") && !self.flags.get(&INSECURE_DISCOVERY) {
                print_error(&format!(
                    "ignoring discovered insecure endpoint {endpoint:?}"
                ));
            } else {
                endpoints.push(endpoint);
            }
        }
        if endpoints.is_empty() {
            for endpoint in self.flags.get(&ENDPOINTS) {
                endpoints.push(strip_credentials(endpoint.trim()));
            }
        }
        Ok(endpoints)
    }

    /// Returns the TLS options that the flags select.
    ///
    /// Source: etcd v3.7.1 etcdctl/ctlv3/command/global.go `secureCfgFromCmd`.
    fn security(&self) -> Outcome<Security> {
        let file = |flag: &Flag<String>| match self.flags.path(flag) {
            None if self.flags.is_given(flag) => Err(Failure::bad_args(format!(
                "empty string is passed to --{} option",
                flag.name()
            ))),
            file => Ok(file),
        };
        let mut security = Security {
            cert: file(&CERT)?,
            key: file(&KEY)?,
            cacert: file(&CACERT)?,
            insecure_transport: self.flags.get(&INSECURE_TRANSPORT),
            insecure_skip_tls_verify: self.flags.get(&INSECURE_SKIP_TLS_VERIFY),
            ..Security::default()
        };
        // A forged SRV record can name any host with a valid certificate. So the certificate must name the domain itself.
        let domain = self.flags.get(&DISCOVERY_SRV);
        if !self.flags.get(&INSECURE_DISCOVERY) && !domain.is_empty() {
            security.server_name = Some(domain);
        }
        Ok(security)
    }

    /// Returns the token of `--auth-jwt-token`, or else the user and password; `None` if neither is given. Prompts for
    /// a missing password.
    fn credentials(&self) -> Outcome<Option<Credentials>> {
        let token = self.flags.get(&AUTH_JWT_TOKEN);
        if !token.is_empty() {
            return Ok(Some(Credentials::Token(token)));
        }
        password_credentials(
            self.flags.get(&USER),
            self.flags.get(&PASSWORD),
            "Password: ",
        )
    }
}

impl Connected {
    /// Creates the client again without warnings, for a command that expects refusals and reports them itself.
    pub(crate) async fn silence(&mut self) -> Outcome {
        self.settings.warn = |_| {};
        let client = Client::new(self.settings.clone()).await;
        self.client = client?;
        Ok(())
    }

    /// Returns the time that is `--command-timeout` from now.
    pub(crate) fn deadline(&self) -> Deadline {
        Instant::now().checked_add(self.flags.get(&COMMAND_TIMEOUT))
    }

    /// Calls a unary method that may be repeated, such as `KV/Range`.
    pub(crate) async fn read<A: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + Clone + 'static,
        deadline: Deadline,
    ) -> Result<A, CallError> {
        self.client
            .call(method, &request, deadline, RetryPolicy::Repeatable)
            .await
    }

    /// Calls a unary method that must not be executed twice.
    pub(crate) async fn write<A: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + Clone + 'static,
        deadline: Deadline,
    ) -> Result<A, CallError> {
        self.client
            .call(method, &request, deadline, RetryPolicy::NonRepeatable)
            .await
    }

    /// Returns the argument with index `at` as text.
    pub(crate) fn text(&self, at: usize) -> String {
        String::from_utf8_lossy(&self.args[at]).into_owned()
    }
}

/// Returns the credentials for `user`, which is `name[:password]`, or `None` if it is empty. `given` is the value of
/// the password flag. Asks with `prompt` if neither has a password.
pub(crate) fn password_credentials(
    user: String,
    given: String,
    prompt: &str,
) -> Outcome<Option<Credentials>> {
    if user.is_empty() {
        return Ok(None);
    }
    let (name, password) = if !given.is_empty() {
        (user, given)
    } else if let Some((name, password)) = user.split_once(':') {
        (name.to_owned(), password.to_owned())
    } else {
        (user, ask_secret(prompt)?)
    };
    Ok(Some(Credentials::Password { name, password }))
}

/// Fails if a name or a new password is not UTF-8. The API cannot carry it, and with replacement characters it would stand for
/// another one.
pub(crate) fn check_is_text(bytes: &[u8]) -> Outcome {
    let text = str::from_utf8(bytes).map(drop);
    text.map_err(|_| Failure::bad_args("names and passwords must be UTF-8"))
}

/// Returns an endpoint without the user name and password of its URL. They have no effect, and must not appear in logs.
pub(crate) fn strip_credentials(endpoint: &str) -> String {
    // In the path of a Unix socket, `@` is an ordinary character.
    if !endpoint.starts_with("unix")
        && let Some((scheme, after_scheme)) = endpoint.split_once("//")
        && let Some((_, address)) = after_scheme.rsplit_once('@')
    {
        return format!("{scheme}//{address}");
    }
    endpoint.to_owned()
}

/// Returns the value of a flag. One that leads to the archive's server loses its user and password, also if it has no scheme.
pub(crate) fn without_password(flag: &str, value: &str) -> String {
    let is_url = matches!(
        flag,
        "backup-endpoint" | "backup-proxy" | "backup-url" | "url"
    );
    if !is_url || value.starts_with("file:") {
        return value.to_owned();
    }
    match value.rsplit_once('@') {
        Some((_, address)) if !value.contains("://") => address.to_owned(),
        _ => strip_credentials(value),
    }
}

/// Returns a flag's value for `--debug`, without its secrets.
fn redacted_value(flags: &Flags, name: &str) -> String {
    const HIDDEN: &str = "***";
    let value = flags.text_of(name);
    match name {
        "password" | "auth-jwt-token" if !value.is_empty() => HIDDEN.to_owned(),
        "user" => match value.split_once(':') {
            Some((user, _)) => format!("{user}:{HIDDEN}"),
            None => value,
        },
        "endpoints" => {
            let endpoints = flags.0.list(name);
            let endpoints: Vec<String> = endpoints.iter().map(|e| strip_credentials(e)).collect();
            format!("[{}]", endpoints.join(","))
        }
        _ => without_password(name, &value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command::choose;
    use crate::cli::global_flags::GLOBAL;
    use crate::cli::programs::ETCDCTL;

    fn invocation(line: &str) -> Invocation {
        let args: Vec<Vec<u8>> = line.split(' ').map(|word| word.into()).collect();
        let chosen = choose(&ETCDCTL, "etcdctl", &args).unwrap();
        let (flags, args) = Flags::parse(chosen.flags(), &chosen.args).unwrap();
        Invocation {
            program: "etcdctl",
            chosen,
            flags,
            args,
        }
    }

    #[tokio::test]
    async fn endpoints_come_from_srv_records() {
        let zone = "_etcd-client._tcp.test SRV 0 0 1 a.test
            _etcd-client-ssl._tcp.test SRV 0 0 2 b.test
            _etcd-client-old._tcp.test SRV 0 0 3 c.test";
        let server = quorate_dns::MockServer::parse(zone)
            .unwrap()
            .start()
            .await
            .unwrap();
        let resolver = Resolver::new(server, "");
        for (flags, endpoints, server_name) in [
            ("-d test", "https://b.test.:2,http://a.test.:1", None),
            (
                "-d test --insecure-discovery=false",
                "https://b.test.:2",
                Some("test"),
            ),
            ("-d test --discovery-srv-name old", "http://c.test.:3", None),
            (
                "-d test --discovery-srv-name old --insecure-discovery=false --endpoints x:4",
                "x:4",
                Some("test"),
            ),
        ] {
            let invocation = invocation(&format!("get k {flags}"));
            assert_eq!(
                invocation.endpoints(&resolver).await.unwrap().join(","),
                endpoints
            );
            assert_eq!(
                invocation.security().unwrap().server_name.as_deref(),
                server_name
            );
        }
        let failure = invocation("get k -d other")
            .endpoints(&resolver)
            .await
            .unwrap_err();
        assert_eq!(failure.status, 1);
        assert!(
            failure
                .message
                .unwrap()
                .starts_with("dns lookup errors: lookup _etcd-client-ssl._tcp.other on ")
        );
    }

    #[test]
    fn debug_output_hides_passwords() {
        let (mut flags, _) = Flags::parse(GLOBAL.list(), &[]).unwrap();
        for (name, given, expected) in [
            ("user", "root:p1", "root:***"),
            ("user", "root", "root"),
            ("password", "p2", "***"),
            ("auth-jwt-token", "p3", "***"),
            ("endpoints", "http://u:p4@a:1,b:2", "[http://a:1,b:2]"),
            ("write-out", "json", "json"),
        ] {
            flags.0.set(name, given.as_bytes());
            assert_eq!(redacted_value(&flags, name), expected, "{name}");
        }
    }
}
