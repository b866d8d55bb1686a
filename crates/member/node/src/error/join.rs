//! Reasons why a member without data may neither found its cluster nor join it.
use quorate_proto::{ClusterId, MemberId};

/// Reason why a member without data does not start. The texts are those of etcd.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The member has run before, and has lost its data.
    #[error("member {member_id} has already been bootstrapped")]
    AlreadyBootstrapped {
        /// Its id in the running cluster.
        member_id: MemberId,
        /// Id of that cluster.
        cluster_id: ClusterId,
    },
    /// No other member has responded with its members.
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"
    )]
    Unreachable,
    /// The running cluster has other members than the initial cluster, as the text says.
    #[error("error validating peerURLs {0}")]
    OtherMembers(String),
    /// This member cannot join a cluster of that version.
    #[error("incompatible with current running cluster")]
    Incompatible,
    /// The cluster has more learners than this member allows.
    #[error("number of learners ({learners}) exceeds --max-learners ({limit})")]
    TooManyLearners {
        /// Number of learners.
        learners: usize,
        /// This member's limit.
        limit: usize,
    },
}
