//! Options with which members look after themselves. etcd has no such flags.

use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;
use crate::member_config::Config;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("leader-priority", Kind::Int, "0", FlagSupport::Supported,
        "Leadership moves to the healthy voter with the highest priority, which may be negative."),
];

/// Options with which members look after themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct HealingOptions {
    pub leader_priority: i64,
}

impl HealingOptions {
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        Self {
            leader_priority: flags.int("leader-priority"),
        }
    }
}

impl Config {
    /// Returns the options with which the member looks after itself.
    #[doc(hidden)]
    pub fn healing(&self) -> &HealingOptions {
        &self.observability.healing
    }
}
