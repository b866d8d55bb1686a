//! Identity of the caller of a request.

/// The caller of a request: a user, and the auth revision at which the user was authenticated.
///
/// A log entry contains the identity of its caller, so that every member checks the same one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Identity {
    /// Name of the user. Empty if there is none.
    pub username: String,
    /// Auth revision at which the user was authenticated. 0 if there is no user.
    pub revision: u64,
}

impl Identity {
    /// Identity of a caller that is not authenticated.
    pub const NONE: Identity = Identity {
        username: String::new(),
        revision: 0,
    };

    /// Returns true if the caller is not authenticated.
    pub fn is_none(&self) -> bool {
        self.revision == 0
    }
}
