//! The members of the cluster: the checks of their changes, this member's attributes, and the cluster version.
use self::cluster_version::VersionMonitor;
use self::publish_attributes::PublishState;
use crate::parts::context::Context;

mod applied_changes;
mod cluster_version;
mod duplicate_members;
mod member_changes;
mod publish_attributes;

pub(crate) use self::applied_changes::{
    add_peers, log_applied_change, result_of_change, update_connections,
};
pub(crate) use self::cluster_version::{check_cluster_version, downgrade, downgrade_now};
pub(crate) use self::member_changes::{prepare_change, step_before_change};
pub(crate) use self::publish_attributes::Publication;

pub(crate) struct Membership {
    publish_state: PublishState,
    version_monitor: VersionMonitor,
}

impl Membership {
    pub(crate) fn new(cx: &Context) -> Self {
        Self {
            publish_state: PublishState::NotYet,
            version_monitor: VersionMonitor::new(cx.now_ms + cx.settings.downgrade_check_ms),
        }
    }
}
