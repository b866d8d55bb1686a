//! Flags of the v2 API, which etcd 3.7.1 does not have.

use super::{Flag, FlagSupport, Kind, flag};

#[rustfmt::skip]
pub(super) const FLAGS: &[Flag] = &[
    flag("enable-v2", Kind::Bool, "false", FlagSupport::Supported,
        "Enables the v2 API of etcd 3.5 and older, backed by the v3 store."),
    flag("v2-prefix", Kind::Text, "/v2store", FlagSupport::Supported,
        "The v3 key prefix under which v2 data is stored. Use the same prefix on all members."),
];
