//! Model of etcd's rules for identities and permissions. It shares no code with the server.
use quorate_frontend::Method;

use super::requests::Request;

/// Key ranges for which alice may have a permission. The end `\0` means that there is none.
pub(super) const REGIONS: [(&str, &str); 3] = [("a", "b"), ("b", "c"), ("c", "\0")];

/// Permission of alice in one of the [`REGIONS`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    pub(super) may_read: bool,
    pub(super) may_write: bool,
    /// False if it is only for the first key of the region.
    pub(super) is_whole_region: bool,
}

/// Sender of a call, as the server must see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    Nobody,
    InvalidToken,
    /// Client of the gateway that has a certificate with a common name, and no token.
    NamedAtGateway,
    /// Only root and alice exist.
    User(&'static str),
}

/// Condition for a request. Keys come with the end of their range, which is empty for a single key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Need {
    NoInvalidToken,
    AnyUser,
    Admin,
    /// Being an admin, or alice.
    AdminOrAlice,
    Read(&'static str, &'static str),
    Write(&'static str, &'static str),
}

/// Result of a call, as far as it depends on the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The call succeeds, or fails for another reason.
    Allowed,
    Rejected(&'static str),
    /// `Observe` ends without a reason.
    Silent,
}

const INVALID_TOKEN: &str = "etcdserver: invalid auth token";
const USER_EMPTY: &str = "etcdserver: user name is empty";
const USER_NOT_FOUND: &str = "etcdserver: user name not found";
const DENIED: &str = "etcdserver: permission denied";
const OLD_REVISION: &str = "etcdserver: revision of auth store is old";
const NAME_IGNORED: &str = "CommonName of client sending a request against gateway";

impl Outcome {
    /// Returns the outcome of a call with this response or error.
    pub(super) fn of(request: &Request, text: &str) -> Self {
        let reasons = [
            INVALID_TOKEN,
            USER_EMPTY,
            USER_NOT_FOUND,
            DENIED,
            OLD_REVISION,
            NAME_IGNORED,
        ];
        match reasons.into_iter().find(|reason| text.contains(reason)) {
            Some(reason) => Self::Rejected(reason),
            None if request.method == Method::ElectionObserve && text.is_empty() => Self::Silent,
            None => Self::Allowed,
        }
    }
}

/// Returns the outcome that a call must have.
pub(super) fn expected(caller: Caller, grants: &[Grant; 3], request: &Request) -> Outcome {
    if caller == Caller::NamedAtGateway && request.method != Method::AuthAuthenticate {
        return Outcome::Rejected(NAME_IGNORED);
    }
    match request
        .needs
        .iter()
        .find_map(|need| reason(caller, grants, *need))
    {
        None => Outcome::Allowed,
        Some(_) if request.method == Method::ElectionObserve => Outcome::Silent,
        Some(reason) => Outcome::Rejected(reason),
    }
}

/// Returns the reason for which a caller does not meet a condition.
fn reason(caller: Caller, grants: &[Grant; 3], need: Need) -> Option<&'static str> {
    let name = match (caller, need) {
        (Caller::InvalidToken, _) => return Some(INVALID_TOKEN),
        (_, Need::NoInvalidToken) => return None,
        (Caller::User(name), _) => name,
        _ => return Some(USER_EMPTY),
    };
    match (name, need) {
        ("root", _) | (_, Need::AnyUser) | ("alice", Need::AdminOrAlice) => None,
        ("alice", Need::Read(key, end)) if covers(grants, |grant| grant.may_read, key, end) => None,
        ("alice", Need::Write(key, end)) if covers(grants, |grant| grant.may_write, key, end) => {
            None
        }
        ("alice", _) | (_, Need::Read(..) | Need::Write(..)) => Some(DENIED),
        ("", _) => Some(USER_EMPTY),
        _ => Some(USER_NOT_FOUND),
    }
}

/// Returns true if alice has a permission for all keys of a range.
fn covers(grants: &[Grant; 3], allows: fn(&Grant) -> bool, key: &str, end: &str) -> bool {
    let contains = |(first, end): (&str, &str), key: &str| match end {
        "" => key == first,
        _ => first <= key && (end == "\0" || key < end),
    };
    // Permissions can only change at the first two keys of a region.
    let samples = [key, "a", "a\0", "b", "b\0", "c", "c\0"];
    let mut samples = samples
        .into_iter()
        .filter(|sample| contains((key, end), sample));
    samples.all(|sample| {
        grants.iter().zip(REGIONS).any(|(grant, (first, end))| {
            allows(grant)
                && contains(
                    (first, if grant.is_whole_region { end } else { "" }),
                    sample,
                )
        })
    })
}
