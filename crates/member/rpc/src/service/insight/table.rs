//! The rules for each method of `quorate.Insight` and `quorate.v1.Operator`. [`InsightMethod`] has the paths.
use bytes::Bytes;
use prost::Message as _;
use quorate_frontend::InsightMethod;
use quorate_insight::audit::{KEY_BYTES_MAX, Level};
use quorate_insight::operator::{DeletedKeysRequest, ShadowPromoteRequest};
use quorate_insight::text::escape_start;

/// The rules of one method.
pub(super) struct Rules {
    pub(super) access: Access,
    /// Memory that a call reserves once it is authorized, in multiples of the largest value.
    pub(super) reserved_values: usize,
    /// Lowest audit level that logs a call.
    pub(super) audit_level: Level,
    /// Returns the target of a request in the audit log.
    pub(super) audit_target: fn(Bytes) -> String,
}

/// Permission that a method needs if authentication is enabled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Root,
    /// Reading the requested keys. The handler checks this, and then reserves the memory.
    Keys,
}

/// Returns the rules of a method. The columns of each row are the fields of [`Rules`].
pub(super) fn rules(method: InsightMethod) -> Rules {
    use InsightMethod as M;
    let row = |access, reserved_values, audit_level, audit_target| Rules {
        access,
        reserved_values,
        audit_level,
        audit_target,
    };
    match method {
        M::Space | M::Activity | M::Backups => row(Access::Root, 3, Level::All, json),
        M::History => row(Access::Keys, 8, Level::All, json),
        M::Events | M::LastDay => row(Access::Root, 3, Level::All, none),
        M::DeletedKeys => row(Access::Keys, 4, Level::All, prefix),
        M::ShadowStatus => row(Access::Root, 0, Level::All, none),
        M::ShadowPromote => row(Access::Root, 0, Level::Admin, force),
    }
}

fn none(_: Bytes) -> String {
    String::new()
}

fn json(body: Bytes) -> String {
    escape_start(&Bytes::decode(body).unwrap_or_default(), KEY_BYTES_MAX)
}

fn prefix(body: Bytes) -> String {
    let request = DeletedKeysRequest::decode(body).unwrap_or_default();
    escape_start(&request.prefix, KEY_BYTES_MAX)
}

fn force(body: Bytes) -> String {
    let request = ShadowPromoteRequest::decode(body).unwrap_or_default();
    format!("force={}", request.force)
}
