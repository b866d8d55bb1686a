//! The error type of this crate.

/// Error of an operation of the auth store.
///
/// The messages are those in etcd's log. Clients get other texts for most of them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The user name is empty, or the request has no identity and needs one.
    #[error("auth: user name is empty")]
    UserEmpty,
    /// The role name is empty.
    #[error("auth: role name is empty")]
    RoleEmpty,
    /// The request to grant a permission contains none.
    #[error("auth: permission not given")]
    PermissionNotGiven,
    /// The request would delete root or its role while authentication is on, or the range of a permission is invalid.
    #[error("auth: invalid auth management")]
    InvalidAuthMgmt,
    /// The password is longer than bcrypt accepts.
    #[error("bcrypt: password length exceeds 72 bytes")]
    PasswordTooLong,
    /// The user was created without a password, or the hash is not Base64.
    #[error("auth: authentication failed, password was given for no password user")]
    NoPasswordUser,
    /// The user is unknown or the password is wrong.
    #[error("auth: authentication failed, invalid user ID or password")]
    AuthFailed,
    /// Authentication is off.
    #[error("auth: authentication is not enabled")]
    AuthNotEnabled,
    /// The token is malformed, unknown or too old.
    #[error("auth: invalid auth token")]
    InvalidAuthToken,
    /// The JWT token is not valid. Clients get the text of [`Error::InvalidAuthToken`].
    #[error("{message}{}{reason}", if .reason.is_empty() { "" } else { ": " })]
    InvalidJwt {
        /// Message for the log.
        message: &'static str,
        /// Reason, as Go's library names it. Empty if the message says all.
        reason: String,
    },
    /// The signing method for JWT tokens is unknown.
    #[error("auth: invalid auth signature method")]
    InvalidAuthMethod,
    /// The signing method for JWT tokens needs a key, and none is given.
    #[error("auth: missing key data")]
    MissingKey,
    /// The public and the private key for JWT tokens do not belong together.
    #[error("auth: public and private keys don't match")]
    KeyMismatch,
    /// A key for JWT tokens cannot be used, for this reason.
    #[error("{0}")]
    InvalidKey(String),
    /// The member has only the public key for JWT tokens, so nobody can log in there.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    /// The auth store has changed since the caller was authenticated. The caller must authenticate again and retry.
    #[error("auth: revision in header is old")]
    AuthOldRevision,
    /// The caller has no permission for the request.
    #[error("auth: permission denied")]
    PermissionDenied,
    /// The user root does not exist.
    #[error("auth: root user does not exist")]
    RootUserNotExist,
    /// The user root lacks the role root.
    #[error("auth: root user does not have root role")]
    RootRoleNotExist,
    /// A user with this name exists.
    #[error("auth: user already exists")]
    UserAlreadyExist,
    /// The user does not exist.
    #[error("auth: user not found")]
    UserNotFound,
    /// A role with this name exists.
    #[error("auth: role already exists")]
    RoleAlreadyExist,
    /// The role does not exist.
    #[error("auth: role not found")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("auth: role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("auth: permission is not granted to the role")]
    PermissionNotGranted,
    /// A row of one of the auth tables is damaged.
    #[error("row {} of auth table {table:?} is corrupt: {what}", .key.escape_ascii())]
    Corrupt {
        /// The table.
        table: quorate_backend::Table,
        /// The row's key.
        key: Vec<u8>,
        /// Description of the damage.
        what: &'static str,
    },
    /// The backend cannot be read or written.
    #[error("auth store: {0}")]
    Backend(#[from] quorate_backend::Error),
    /// A transaction was dropped after it had changed the store. [Restore](crate::AuthStore::restore) the store to recover.
    #[error("auth store: a transaction was dropped after it had changed the store")]
    Poisoned,
}
