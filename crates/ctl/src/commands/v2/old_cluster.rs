//! The v2 tree of a running cluster, read over HTTP.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_client::{HttpResponse, Security, Settings, http_get_response};
use quorate_core::quorate_auth::password;
use quorate_go_std::path::escape_path;
use quorate_v2::Dump;

use super::{FROM_CACERT, FROM_CERT, FROM_KEY, FROM_USER, HIDDEN};
use crate::cli::flags::Flags;
use crate::terminal::{ask_secret, print_error};

/// Maximum size of a response, in bytes.
const RESPONSE_BYTES_MAX: u64 = 4 << 30;

/// Time limit of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum number of attempts to read the root and the hidden nodes at the same index.
const ATTEMPTS_MAX: usize = 5;

struct Source<'a> {
    url: &'a str,
    settings: Settings,
    /// The name and the password of `--from-user`, with a colon between them.
    login: Option<String>,
}

/// Reads the v2 tree of the cluster at `url`: all nodes that it lists, and the hidden ones that `--hidden` names. Fails
/// if the tree changes between these reads in each of a few attempts. Prints warnings about data that HTTP cannot
/// deliver: other hidden nodes, bytes that are not UTF-8, and users.
pub(super) async fn read(url: &str, flags: &Flags) -> Result<Dump, String> {
    let source = Source::new(url, flags)?;
    let mut paths = flags.get(&HIDDEN);
    // The empty path is the root.
    paths.push(String::new());
    for _ in 0..ATTEMPTS_MAX {
        let Some(mut dump) = source.read_at_one_index(&paths).await? else {
            continue;
        };
        warn_of_replaced_bytes(&dump);
        if paths.len() == 1 {
            print_error(
                "Warning: nodes whose names begin with _ cannot be listed; specify them with --hidden, or import the data directory",
            );
        }
        if source.is_auth_enabled().await? {
            source.copy_protection(&mut dump).await?;
            print_error(
                "Warning: passwords cannot be read, so root is the only imported user; add the others again, or import the data directory",
            );
        }
        return Ok(dump);
    }
    Err("the old cluster changed during the import; stop its writers and retry".to_owned())
}

/// Warns if a node has the character that the old cluster sends in place of bytes that are not UTF-8.
fn warn_of_replaced_bytes(dump: &Dump) {
    let is_marked =
        |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(char::REPLACEMENT_CHARACTER);
    let first_marked = dump.nodes.values().find(|node| {
        is_marked(node.path.as_bytes()) || node.value.as_deref().is_some_and(is_marked)
    });
    if let Some(node) = first_marked {
        print_error(&format!(
            "Warning: the old cluster may have replaced bytes that are not UTF-8, first in {:?}; import the data directory to preserve them",
            node.path
        ));
    }
}

impl<'a> Source<'a> {
    /// Prepares the requests to `url` from the `--from-*` flags. Prompts for the password if `--from-user` has none.
    fn new(url: &'a str, flags: &Flags) -> Result<Self, String> {
        if url.contains('@') {
            return Err("the URL must not contain a username; use --from-user".to_owned());
        }
        let security = Security {
            cacert: flags.path(&FROM_CACERT),
            cert: flags.path(&FROM_CERT),
            key: flags.path(&FROM_KEY),
            ..Security::default()
        };
        let mut settings = Settings::default();
        settings.tls = security.load().map_err(|error| error.to_string())?;
        let mut user = flags.get(&FROM_USER);
        if !user.is_empty() && !user.contains(':') {
            let password = ask_secret("Password of the v2 user: ");
            user = format!(
                "{user}:{}",
                password.map_err(|failure| failure.message.unwrap_or_default())?
            );
        }
        Ok(Self {
            url: url.trim_end_matches('/'),
            settings,
            login: (!user.is_empty()).then_some(user),
        })
    }

    /// Reads the subtrees at `paths` into one dump. Returns `None` if the tree changed between two of the reads.
    async fn read_at_one_index(&self, paths: &[String]) -> Result<Option<Dump>, String> {
        let mut dump = Dump::default();
        let mut first_index = None;
        for path in paths {
            let path = escape_path(path.trim_start_matches('/'));
            let response = self
                .get(&format!("/v2/keys/{path}?recursive=true&quorum=true"))
                .await?;
            let index = response
                .header("X-Etcd-Index")
                .and_then(|index| index.parse().ok());
            dump.index = index.ok_or_else(|| format!("{} does not serve the v2 API", self.url))?;
            let first_index = *first_index.get_or_insert(dump.index);
            if dump.index != first_index {
                return Ok(None);
            }
            dump.add_response(&response.body)
                .map_err(|error| error.to_string())?;
        }
        Ok(Some(dump))
    }

    /// Returns true if the old cluster has authentication on. One that does not tell has none, unless a login was given for it.
    async fn is_auth_enabled(&self) -> Result<bool, String> {
        match self.get("/v2/auth/enable").await {
            Ok(response) => Ok(response.body.trim_ascii() == br#"{"enabled":true}"#),
            Err(_) if self.login.is_none() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Gives a dump the roles of the old cluster and its user `root`, and turns authentication on.
    async fn copy_protection(&self, dump: &mut Dump) -> Result<(), String> {
        let login = self.login.as_deref().unwrap_or_default();
        let root_password = login.strip_prefix("root:").ok_or(
            "the old cluster has authentication enabled; to keep its data protected, add --from-user root, or import the data directory",
        )?;
        let roles = self.get("/v2/auth/roles").await?;
        let mut salt = [0; password::SALT_BYTES];
        getrandom::fill(&mut salt).map_err(|error| error.to_string())?;
        let hash = password::hash(root_password, password::COST_DEFAULT, salt);
        dump.protect(hash.map_err(|error| error.to_string())?, &roles.body)
            .map_err(|error| error.to_string())
    }

    /// Returns the response to `GET path` from the old cluster. Any status but 200 is an error.
    async fn get(&self, path: &str) -> Result<HttpResponse, String> {
        let basic = |login| format!("Basic {}", STANDARD.encode(login));
        let authorization = self.login.as_ref().map(basic);
        let request = http_get_response(
            &self.settings,
            self.url,
            path,
            authorization.as_deref(),
            RESPONSE_BYTES_MAX,
        );
        let reason = match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
            Ok(Ok(response)) if response.status == 200 => return Ok(response),
            Ok(Ok(response)) => format!(
                "status {}: {}",
                response.status,
                String::from_utf8_lossy(response.body.trim_ascii())
            ),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the request timed out".to_owned(),
        };
        Err(format!("cannot get {}{path}: {reason}", self.url))
    }
}
