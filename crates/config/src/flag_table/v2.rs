//! Flags of the v2 API, which etcd 3.7.1 does not have.

use super::{Flag, FlagSupport, Kind, flag};

#[rustfmt::skip]
pub(super) const FLAGS: &[Flag] = &[
    flag("enable-v2", Kind::Bool, "false", FlagSupport::Supported,
        "Serves the v2 API of etcd 3.5 and older, from the v3 store."),
    flag("v2-prefix", Kind::Text, "/v2store", FlagSupport::Supported,
        "Prefix of the v3 keys that hold the v2 tree; the same on all members."),
];
