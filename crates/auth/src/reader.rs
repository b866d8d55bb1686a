//! Checks of tokens, passwords and permissions from any thread, against the published auth state.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_proto::LeaseId;

use crate::jwt::AcceptedKeys;
use crate::state::{ROOT, Secret, State};
use crate::token::{TOKEN_LETTERS, TokenTable, token_index, token_letters};
use crate::{
    Access, Error, Identity, JwtKeys, KeyRange, Operation, Options, Stage, TokenProvider,
    authorize, password,
};

/// A handle for any thread that authenticates and authorizes callers with the published state of an
/// [`AuthStore`](crate::AuthStore).
///
/// Each call uses one immutable version of the store. If authentication is off, a check costs one atomic load.
#[derive(Clone)]
pub struct AuthReader {
    shared: Arc<Shared>,
}

/// Data shared by the store and its readers.
pub(crate) struct Shared {
    published: RwLock<Arc<State>>,
    /// Copy of the published state's field. It is updated shortly after `published`.
    enabled: AtomicBool,
    /// Copy of the published state's field. It is updated shortly after `published`.
    revision: AtomicU64,
    tokens: Tokens,
    bcrypt_cost: u32,
}

/// Tokens that a member accepts.
enum Tokens {
    Simple(TokenTable),
    Jwt(AcceptedKeys),
    Noop,
}

impl Shared {
    pub(crate) fn new(state: Arc<State>, options: Options) -> Self {
        let tokens = match options.token_provider {
            TokenProvider::Simple { ttl_ms, tokens_max } => {
                Tokens::Simple(TokenTable::new(ttl_ms, tokens_max))
            }
            TokenProvider::Jwt => Tokens::Jwt(AcceptedKeys::default()),
            TokenProvider::Noop => Tokens::Noop,
        };
        Self {
            enabled: AtomicBool::new(state.enabled),
            revision: AtomicU64::new(state.revision),
            published: RwLock::new(state),
            tokens,
            bcrypt_cost: password::effective_cost(options.bcrypt_cost),
        }
    }

    /// Makes a version of the auth state visible to all readers.
    pub(crate) fn publish(&self, state: &Arc<State>) {
        {
            let mut published = self.published.write();
            if Arc::ptr_eq(&published, state) {
                return;
            }
            *published = Arc::clone(state);
        }
        // The state is published first, so that a reader that sees authentication enabled also sees the users.
        self.revision.store(state.revision, Ordering::Release);
        self.enabled.store(state.enabled, Ordering::Release);
    }

    /// Returns the published version of the auth state.
    pub(crate) fn snapshot(&self) -> Arc<State> {
        Arc::clone(&self.published.read())
    }

    /// Stores and returns the simple token `letters.index` for a user. Returns an empty token if this member uses JWT.
    ///
    /// Fails if `letters` is empty, since anyone could guess such a token. That happens if a member with another kind of tokens
    /// has proposed the login. Always fails if tokens are turned off.
    pub(crate) fn assign_token(
        &self,
        letters: &str,
        index: u64,
        user: &str,
        now_ms: u64,
    ) -> Result<String, Error> {
        match &self.tokens {
            Tokens::Simple(tokens) if !letters.is_empty() => {
                let token = format!("{letters}.{index}");
                tokens.assign(&token, user, now_ms);
                Ok(token)
            }
            Tokens::Jwt(_) => Ok(String::new()),
            Tokens::Simple(_) | Tokens::Noop => Err(Error::AuthFailed),
        }
    }

    /// Returns the table of simple tokens, or `None` if this member uses another kind of tokens.
    fn simple_tokens(&self) -> Option<&TokenTable> {
        match &self.tokens {
            Tokens::Simple(tokens) => Some(tokens),
            Tokens::Jwt(_) | Tokens::Noop => None,
        }
    }

    /// Returns the keys for JWT tokens, or `None` if this member uses another kind of tokens.
    fn jwt_keys(&self) -> Option<&AcceptedKeys> {
        match &self.tokens {
            Tokens::Jwt(keys) => Some(keys),
            Tokens::Simple(_) | Tokens::Noop => None,
        }
    }

    /// Removes the simple tokens of a user. JWT tokens are not affected.
    pub(crate) fn invalidate_user(&self, user: &str) {
        if let Some(tokens) = self.simple_tokens() {
            tokens.invalidate_user(user);
        }
    }

    /// Removes all simple tokens. JWT tokens are not affected.
    pub(crate) fn invalidate_all(&self) {
        if let Some(tokens) = self.simple_tokens() {
            tokens.invalidate_all();
        }
    }
}

impl AuthReader {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Returns true if authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.shared.enabled.load(Ordering::Acquire)
    }

    /// Returns the auth revision.
    pub fn revision(&self) -> u64 {
        self.shared.revision.load(Ordering::Acquire)
    }

    /// Returns the bcrypt cost for new passwords.
    pub fn bcrypt_cost(&self) -> u32 {
        self.shared.bcrypt_cost
    }

    /// Converts random numbers to the letters of a new simple token, on the member that proposes a login. Returns an empty
    /// string if this member does not use simple tokens.
    pub fn token_prefix(&self, random: &[u32; TOKEN_LETTERS]) -> String {
        self.shared
            .simple_tokens()
            .map_or_else(String::new, |_| token_letters(random))
    }

    /// Replaces the keys for JWT tokens. Tokens that were signed with the previous keys stay valid until they expire. Does nothing
    /// if the tokens are of another kind.
    pub fn set_jwt_keys(&self, keys: JwtKeys, now_ms: u64) {
        if let Some(accepted) = self.shared.jwt_keys() {
            accepted.replace(keys, now_ms);
        }
    }

    /// Accepts for some seconds the JWT tokens of keys that [`set_jwt_keys`](Self::set_jwt_keys) will get soon. Another member may
    /// begin to sign with them first.
    pub fn accept_jwt_keys(&self, keys: JwtKeys, now_ms: u64) {
        if let Some(accepted) = self.shared.jwt_keys() {
            accepted.announce(keys, now_ms);
        }
    }

    /// Sets the Unix time that belongs to the time `now_ms`, for the times in JWT tokens. Until the first call, `now_ms` itself
    /// counts as the Unix time. With any other clock, call it before the first token and then about once a second, since the clock
    /// of the system may be changed. Otherwise the tokens of other issuers do not expire on time.
    pub fn set_unix_time(&self, now_ms: u64, unix_ms: u64) {
        if let Some(accepted) = self.shared.jwt_keys() {
            accepted.set_unix_time(now_ms, unix_ms);
        }
    }

    /// Returns true if tokens are signed, so that [`sign_token`](Self::sign_token) completes a login.
    pub fn signs_tokens(&self) -> bool {
        self.shared.jwt_keys().is_some()
    }

    /// Creates the JWT token of a user who was authenticated at this auth revision. Takes up to some milliseconds.
    ///
    /// # Errors
    /// [`Error::VerifyOnly`] without a private key; `Error::MissingKey` before keys are set; [`Error::AuthFailed`] if the
    /// tokens are of another kind.
    pub fn sign_token(&self, user: &str, revision: u64, now_ms: u64) -> Result<String, Error> {
        let keys = self.shared.jwt_keys().ok_or(Error::AuthFailed)?;
        keys.sign(user, revision, now_ms)
    }

    /// Returns the log index that this member must have applied before it can call
    /// [`identity_of_token`](Self::identity_of_token) with the token. `None` if authentication is off, this member does not use
    /// simple tokens, or the token has no index.
    pub fn token_waits_for(&self, token: &str) -> Option<u64> {
        self.shared.simple_tokens().filter(|_| self.is_enabled())?;
        token_index(token)
    }

    /// Returns the identity of the user to whom the token belongs, and renews the token if it is a simple one.
    ///
    /// Returns [`Identity::NONE`] without a token, and always while authentication is off. The caller must first remove a leading
    /// `Bearer `, and wait for the log index that [`token_waits_for`](Self::token_waits_for) returns.
    ///
    /// # Errors
    /// [`Error::InvalidAuthToken`], [`Error::InvalidJwt`]; `Error::MissingKey` before the keys for JWT tokens are set.
    pub fn identity_of_token(&self, token: Option<&str>, now_ms: u64) -> Result<Identity, Error> {
        if !self.is_enabled() {
            return Ok(Identity::NONE);
        }
        let Some(token) = token else {
            return Ok(Identity::NONE);
        };
        // The revision is read first. If the user changes in the meantime, the identity is out of date and gets rejected.
        let revision = self.revision();
        let user = match &self.shared.tokens {
            Tokens::Simple(tokens) => tokens.user_of(token, now_ms),
            Tokens::Jwt(keys) => return keys.verify(token, now_ms),
            Tokens::Noop => None,
        };
        let user = user.ok_or(Error::InvalidAuthToken)?;
        Ok(Identity {
            username: user.to_string(),
            revision,
        })
    }

    /// Returns the identity of a caller with this common name in its verified certificate, or `Identity::NONE` if
    /// authentication is off. Does not check that the user exists.
    pub fn identity_of_common_name(&self, name: &str) -> Identity {
        if !self.is_enabled() {
            return Identity::NONE;
        }
        Identity {
            username: name.to_owned(),
            revision: self.revision(),
        }
    }

    /// Returns the identity of the user root, for requests of the member itself, such as revoking expired leases. Returns
    /// `Identity::NONE` if authentication is off.
    pub fn root_identity(&self) -> Identity {
        self.identity_of_common_name(ROOT)
    }

    /// Returns the data to check a password of this user. [`PasswordCheck::verify`] does the slow part, without the store.
    ///
    /// # Errors
    /// [`Error::AuthNotEnabled`], [`Error::AuthFailed`] for an unknown user, [`Error::NoPasswordUser`].
    pub fn password_check(&self, name: &str) -> Result<PasswordCheck, Error> {
        let state = self.shared.snapshot();
        if !state.enabled {
            return Err(Error::AuthNotEnabled);
        }
        let user = state.users.get(name).ok_or(Error::AuthFailed)?;
        if user.has_no_password() {
            return Err(Error::NoPasswordUser);
        }
        Ok(PasswordCheck {
            hash: user.password.clone(),
            revision: state.revision,
        })
    }

    /// Returns the key of the user `root`. If that has no password, it is the key of the first user with the role `root` that has one.
    /// Returns `None` if authentication is off.
    pub fn root_key(&self) -> Option<crate::RootKey> {
        let state = self.shared.snapshot();
        let users = state
            .users
            .get("root")
            .into_iter()
            .chain(state.users.values());
        let mut admins = users.filter(|user| state.enabled && user.is_root());
        admins.find_map(|user| crate::RootKey::of_hash(&user.password.0))
    }

    /// Returns true if a user exists.
    pub fn has_user(&self, name: &str) -> bool {
        self.shared.snapshot().users.contains_key(name)
    }

    /// Checks a password, and returns the auth revision at which it was correct. If the auth revision has changed when the login
    /// is applied, the caller must check again. Takes as long as bcrypt.
    ///
    /// # Errors
    /// Those of [`password_check`](Self::password_check); [`Error::AuthFailed`] for a wrong password.
    pub fn check_password(&self, name: &str, password: &str) -> Result<u64, Error> {
        self.password_check(name)?.verify(password)
    }

    /// Checks that the caller may do the operation, as [`AuthStore::authorize`](crate::AuthStore::authorize) does.
    ///
    /// # Errors
    /// Those of [`AuthStore::authorize`](crate::AuthStore::authorize).
    pub fn authorize(
        &self,
        identity: &Identity,
        stage: Stage,
        operation: &Operation<'_>,
        keys_of_lease: impl Fn(LeaseId) -> Vec<Bytes>,
    ) -> Result<(), Error> {
        self.authorize_borrowed(identity, stage, operation, keys_of_lease)
    }

    /// Checks that the caller has the listed accesses.
    ///
    /// # Errors
    /// Those of [`authorize`](Self::authorize).
    pub fn authorize_accesses(
        &self,
        identity: &Identity,
        accesses: &[Access<'_>],
        keys_of_lease: impl Fn(LeaseId) -> Vec<Bytes>,
    ) -> Result<(), Error> {
        if !self.is_enabled() {
            return Ok(());
        }
        authorize::authorize_accesses(&self.shared.snapshot(), identity, accesses, keys_of_lease)
    }

    /// Checks an operation like [`authorize`](Self::authorize), with keys that are borrowed and in any order.
    ///
    /// # Errors
    /// Those of [`authorize`](Self::authorize).
    pub fn authorize_borrowed<K: IntoIterator<Item: AsRef<[u8]>>>(
        &self,
        identity: &Identity,
        stage: Stage,
        operation: &Operation<'_>,
        keys_of_lease: impl Fn(LeaseId) -> K,
    ) -> Result<(), Error> {
        if !self.is_enabled() {
            return Ok(());
        }
        authorize::authorize(
            &self.shared.snapshot(),
            identity,
            stage,
            operation,
            keys_of_lease,
        )
    }

    /// Returns true if a caller that was identified earlier may read a range now. Its token need not be valid any more.
    pub fn may_still_read(&self, identity: &Identity, range: KeyRange<'_>) -> bool {
        authorize::may_still_read(&self.shared.snapshot(), identity, range)
    }

    /// Returns true if authentication is off, or if a user may write some key. If `is_write` is false, a permission to
    /// read some key is enough too.
    pub fn has_any_permission(&self, name: &str, is_write: bool) -> bool {
        !self.is_enabled() || self.shared.snapshot().has_any_permission(name, is_write)
    }

    /// Checks after a read that the auth revision is still that of the identity. Always passes for a caller without an
    /// identity.
    ///
    /// # Errors
    /// [`Error::AuthOldRevision`] if the revisions differ. The result must then not be sent.
    pub fn recheck(&self, identity: &Identity) -> Result<(), Error> {
        if identity.is_none() || identity.revision == self.revision() {
            return Ok(());
        }
        Err(Error::AuthOldRevision)
    }

    /// Removes expired simple tokens, and returns their number. An expired token is refused in any case, so this only frees memory.
    pub fn sweep_tokens(&self, now_ms: u64) -> usize {
        self.shared
            .simple_tokens()
            .map_or(0, |tokens| tokens.sweep(now_ms))
    }
}

/// Readers are equal if they read the same store.
impl PartialEq for AuthReader {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }
}

impl Eq for AuthReader {}

impl fmt::Debug for AuthReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthReader")
            .field("enabled", &self.is_enabled())
            .field("revision", &self.revision())
            .finish_non_exhaustive()
    }
}

/// Password hash of a user, and the auth revision at which it was read.
#[derive(Clone, Debug)]
pub struct PasswordCheck {
    hash: Secret,
    revision: u64,
}

impl PasswordCheck {
    /// Checks the password, and returns the auth revision at which it was correct. Takes as long as bcrypt.
    ///
    /// # Errors
    /// [`Error::AuthFailed`] if the password is wrong.
    pub fn verify(&self, password: &str) -> Result<u64, Error> {
        if password::verify(password, &self.hash.0) {
            Ok(self.revision)
        } else {
            Err(Error::AuthFailed)
        }
    }
}
