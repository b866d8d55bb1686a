//! Permissions of v2 requests: those of the v2 API itself in the v3 store, and those of its own users.
//!
//! While v3 authentication is on, the v2 API acts as the v3 user [`V3_USER`], and serves nothing but statistics without it.
//! Differs from etcd, whose v2 API ignores v3 authentication, even for changes of members.
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::AUTHORIZATION;
use quorate_auth::{Access, Identity, KeyRange, password};
use quorate_frontend::connection_info::CallOrigin;
use quorate_v2::{Error, ErrorCode, Tree, User};
use sha1::{Digest as _, Sha1};

use super::{Api, Exchange, cluster_error};

/// Name of the v3 user whose permissions the v2 API has.
const V3_USER: &str = "v2-api";

/// Maximum number of users whose verified passwords one thread remembers.
const VERIFIED_USERS_MAX: usize = 1_024;

/// Interval at which the settings of both kinds of authentication are checked.
const SETTINGS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Permission that a request needs while v2 authentication is on.
#[derive(Clone, Copy)]
pub(super) enum Need<'a> {
    Nothing,
    /// The role `root`.
    Root,
    /// Access to a path as the client has sent it.
    Key {
        path: &'a [u8],
        is_write: bool,
        is_recursive: bool,
    },
}

/// The keys that a watch reads, and its v2 user.
pub(super) struct WatchAccess {
    /// Name of the user; empty for a guest.
    pub(super) user: String,
    pub(super) path: Vec<u8>,
    pub(super) is_recursive: bool,
}

impl WatchAccess {
    /// Returns true if v2 authentication is off, or if the user may still read the keys.
    pub(super) fn is_allowed(&self, tree: &Tree<'_>) -> Result<bool, Error> {
        if !tree.is_auth_enabled()? {
            return Ok(true);
        }
        let user = match self.user.as_str() {
            "" => None,
            name => Some(tree.user(name)?.ok_or_else(denied)?),
        };
        tree.allows(user.as_ref(), &self.path, false, self.is_recursive)
    }
}

/// For each user a digest of the stored hash and the password that matched it. Each request has the password, and bcrypt would
/// allow only a few requests per second.
#[derive(Default)]
pub(super) struct VerifiedPasswords(BTreeMap<String, [u8; 20]>);

/// Returns the error for a request that the v3 user of the v2 API may not make.
pub(super) fn denied_by_v3() -> Error {
    let cause =
        format!("v3 authentication is enabled, and the v3 user {V3_USER} lacks the permission");
    Error::key(ErrorCode::Unauthorized, cause)
}

/// Returns the error for a request whose v2 credentials are wrong or lack the permission.
fn denied() -> Error {
    Error::key(ErrorCode::Unauthorized, "Insufficient credentials")
}

/// Converts an error to the form that endpoints other than `/v2/keys` use: only an HTTP status and a message.
pub(super) fn to_message(error: Error) -> Error {
    match &error {
        Error::Key { cause, .. } => Error::message(error.status(), String::from_utf8_lossy(cause)),
        Error::Message { .. } => error,
        _ => Error::message(500, error.to_string()),
    }
}

impl Api {
    /// Returns the identity of the v2 API in the v3 store.
    pub(super) fn v3_identity(&self) -> Identity {
        self.context.auth().identity_of_common_name(V3_USER)
    }

    /// Checks that `V3_USER` may read the v3 key ranges in which the v2 tree is stored. Writes are checked when they
    /// are applied.
    pub(super) fn check_v3_permission(&self) -> Result<(), Error> {
        let auth = self.context.auth();
        if !auth.is_enabled() {
            return Ok(());
        }
        let ranges = self.shared.layout.ranges();
        let accesses = ranges
            .each_ref()
            .map(|(key, range_end)| Access::Read(KeyRange { key, range_end }));
        let checked = auth.authorize_accesses(&self.v3_identity(), &accesses, |_| Vec::new());
        checked.map_err(|_| denied_by_v3())
    }

    /// Checks that the v2 API may read its keys in the v3 store, and, if v2 authentication is enabled, that the
    /// request's v2 user has the permission `need`. Records that user in `exchange` for the audit log.
    ///
    /// Source: etcd v3.4.16 etcdserver/api/v2http/client_auth.go `hasRootAccess`, `hasKeyPrefixAccess`.
    pub(super) async fn authorize(
        &self,
        exchange: &Exchange<'_>,
        need: Need<'_>,
    ) -> Result<(), Error> {
        self.check_v3_permission()?;
        let origin = exchange.call.origin();
        if matches!(need, Need::Nothing) {
            return Ok(());
        }
        let has_v2_auth = self.read(origin, |tree| tree.is_auth_enabled()).await?;
        if !has_v2_auth {
            return Ok(());
        }
        let user = Box::pin(self.identify(exchange)).await?;
        if let Some(user) = &user {
            exchange.user.replace(user.name.clone());
        }
        let is_allowed = match need {
            Need::Key {
                path,
                is_write,
                is_recursive,
            } => {
                let path = path.to_vec();
                let allows = move |tree: &Tree<'_>| {
                    tree.allows(user.as_ref(), &path, is_write, is_recursive)
                };
                self.read(origin, allows).await?
            }
            Need::Root | Need::Nothing => user.is_some_and(|user| user.is_root()),
        };
        is_allowed.then_some(()).ok_or_else(denied)
    }

    /// Returns the v2 user of a request by basic authentication, or else by its client certificate. Returns `None` for
    /// a guest, and fails if the header `Authorization` is malformed or has a wrong name or password.
    async fn identify(&self, exchange: &Exchange<'_>) -> Result<Option<User>, Error> {
        let find = |name: String| self.read(exchange.call.origin(), move |tree| tree.user(&name));
        let header = exchange.head.headers.get(AUTHORIZATION);
        let Some(header) = header.filter(|header| !header.is_empty()) else {
            return match self.context.certificate(&exchange.call) {
                Some(certificate) => find(certificate.common_name.to_string()).await,
                None => Ok(None),
            };
        };
        let (name, password) = basic_credentials(header.as_bytes()).ok_or_else(denied)?;
        let user = find(name.clone()).await?.ok_or_else(denied)?;
        // bcrypt is slow, so a password that has matched is remembered as a digest. The digest includes the stored
        // hash, which salts it with a value that no client knows, and invalidates it when the password changes.
        let digest = Sha1::new()
            .chain_update(&user.password)
            .chain_update(&password);
        let digest: [u8; 20] = digest.finalize().into();
        if self.passwords.borrow().0.get(&name) == Some(&digest) {
            return Ok(Some(user));
        }
        let hash = user.password.clone();
        let pool = self.context.pool(&exchange.call);
        let is_right = pool.hash_password(move || password::verify(&password, hash.as_bytes()));
        if !is_right.await.map_err(cluster_error)? {
            tracing::warn!("user-name" = name, "incorrect password for a v2 user");
            return Err(denied());
        }
        let verified = &mut self.passwords.borrow_mut().0;
        if verified.len() >= VERIFIED_USERS_MAX {
            verified.pop_first();
        }
        verified.insert(name, digest);
        Ok(Some(user))
    }
}

/// Returns the name and the password in the header `Authorization`, or `None` if it is not valid basic authentication.
pub(super) fn basic_credentials(header: &[u8]) -> Option<(String, String)> {
    let (scheme, encoded) = header.split_at_checked("Basic ".len())?;
    if !scheme.eq_ignore_ascii_case(b"Basic ") {
        return None;
    }
    let decoded = STANDARD.decode(encoded).ok()?;
    let (name, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Logs a warning if only one of v2 and v3 authentication is on, or if the v2 API may not read its keys. Checks
/// periodically until the member stops, and warns again only after a change.
pub(super) async fn warn_of_weak_settings(api: Rc<Api>) {
    let mut last_warning = None;
    while api.context.is_serving() {
        let has_v2_auth = api.read(CallOrigin::UNKNOWN, |tree| tree.is_auth_enabled());
        let has_v2_auth = has_v2_auth.await.unwrap_or(false);
        let has_v3_auth = api.context.auth().is_enabled();
        let warning = if has_v2_auth && !has_v3_auth {
            Some(
                "v2 authentication is enabled, but v3 authentication is disabled; v3 requests that include the v2 keys are refused, and so are snapshots",
            )
        } else if has_v3_auth && api.check_v3_permission().is_err() {
            Some(
                "v3 authentication is enabled, and the v3 user v2-api may not read the v2 keys; the v2 API rejects all requests",
            )
        } else if has_v3_auth && !has_v2_auth {
            Some(
                "v3 authentication is enabled, but v2 authentication is disabled; every v2 client can use all v2 keys",
            )
        } else {
            None
        };
        if warning != last_warning
            && let Some(warning) = warning
        {
            tracing::warn!("{warning}");
        }
        last_warning = warning;
        tokio::time::sleep(SETTINGS_CHECK_INTERVAL).await;
    }
}
