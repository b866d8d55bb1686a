//! The sign that a member has started, for both formats of a member.
use quorate_proto::etcdserverpb as pb;

use crate::ClusterMember;

/// A member as it is stored, or as clients see it.
pub trait HasStarted {
    /// Returns the client URLs that the member has published.
    fn published_urls(&self) -> &[String];

    /// Returns true if the member has ever started: it publishes its client URLs then.
    fn has_started(&self) -> bool {
        !self.published_urls().is_empty()
    }
}

impl HasStarted for ClusterMember {
    fn published_urls(&self) -> &[String] {
        &self.client_urls
    }
}

impl HasStarted for pb::Member {
    fn published_urls(&self) -> &[String] {
        &self.client_ur_ls
    }
}
