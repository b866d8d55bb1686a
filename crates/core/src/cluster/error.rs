//! Errors of configuration changes, and of restoring the cluster's tables.

/// Rule that a configuration change breaks, so that it has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The id belongs to a removed member.
    #[error("membership: ID removed")]
    IdRemoved,
    /// The id belongs to a current member.
    #[error("membership: ID exists")]
    IdExists,
    /// There is no member with this id.
    #[error("membership: ID not found")]
    IdNotFound,
    /// Another member uses one of the peer URLs.
    #[error("membership: peerURL exists")]
    PeerUrlExists,
    /// The member to promote is not a learner.
    #[error("membership: can only promote a learner member")]
    NotLearner,
    /// The cluster already has the maximum number of learners.
    #[error("membership: too many learner members in cluster")]
    TooManyLearners,
    /// The context is not a valid member, or is for another member id.
    #[error("membership: malformed configuration change")]
    BadContext,
    /// This version does not know the type of the change.
    #[error("membership: unknown configuration change")]
    UnknownType,
}

/// Error of restoring the cluster's tables.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The backend cannot be read.
    #[error("{0}")]
    Backend(quorate_backend::Error),
    /// A row is damaged. Contains a description of the row.
    #[error("corrupt row: {0}")]
    Corrupt(String),
}

impl From<quorate_backend::Error> for RestoreError {
    fn from(e: quorate_backend::Error) -> Self {
        Self::Backend(e)
    }
}
