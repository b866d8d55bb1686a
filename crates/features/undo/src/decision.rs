//! The decisions of an undo about each key, and its warnings, with their texts.
use quorate_kubernetes::{Encoding, Origin};

/// The effect of an undo on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It is created with its old value.
    Create,
    /// It gets its old value.
    Change,
    /// It is deleted.
    Delete,
    /// It stays as it is, because it has a lease: locks and registrations are not data.
    SkipLeased,
    /// It stays as it is, because its old lease no longer exists.
    SkipExpired,
    /// It stays as it is, because a controller of Kubernetes derives it from other objects.
    SkipDerived,
    /// It stays as it is, so a part of the mistake is not undone.
    Leave(Reason),
}

impl Decision {
    /// Returns the decision about a key that cannot be written. Nothing is lost if a controller makes a substitute.
    pub(crate) fn leave(origin: Origin, reason: Reason) -> Self {
        match origin {
            Origin::Data => Self::Leave(reason),
            Origin::Substitutable | Origin::Derived => Self::SkipDerived,
        }
    }

    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Create | Self::Change | Self::Delete)
    }
}

/// The reason why a key is left, with the next step. Names in it are escaped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// A write after the mistake would be lost.
    #[error(
        "it was changed later; to overwrite that, undo this key with --exact and only --to-revision"
    )]
    ChangedLater,
    /// A write after the plan would be lost.
    #[error("another client changed it; rerun the command to compare it again")]
    ChangedMeanwhile,
    /// It was written, and is gone again.
    #[error("it was deleted again; bring back its owner if that is missing, and rerun the command")]
    DeletedAgain,
    /// It had no lease, and has one now.
    #[error("it now has a lease; to overwrite it, add --with-leases")]
    HasLease,
    /// The API server never changes the UID of an object.
    #[error(
        "another object has its name; to get the old one, delete that with kubectl and rerun the command, or apply its manifest"
    )]
    Displaced,
    /// The same holds for a claim. A StatefulSet creates it again as long as it wants the pod.
    #[error(
        "a new claim has its name, and may hold data; to get the old one, scale its workload to zero, delete the new claim with kubectl, rerun the command, and scale up again"
    )]
    ClaimIsDisplaced,
    /// The UID of an encrypted object cannot be read, and its key was created again. An earlier undo does that too.
    #[error(
        "it exists with another value, and may be another object; if you want the old value instead, delete it with kubectl, and rerun the command"
    )]
    MayBeDisplaced,
    /// A kubelet ends a pod even if its mark is removed.
    #[error("Kubernetes is still ending it; rerun the command once it is gone")]
    IsEnding,
    /// The pod of a Job has ended with a deletion that the undo stops. The number is the target revision.
    #[error(
        "its Job takes its end for a failure; to run the Job again, delete that with kubectl, and rerun the command with --only-deleted --to-revision {0}"
    )]
    JobHasFailed(i64),
    /// The garbage collector would delete it.
    #[error("its owner does not come back; bring that back first")]
    OwnerIsLeft,
    /// A deletion in the store would bypass its finalizers.
    #[error("Kubernetes may have to clean up after it; delete it with kubectl")]
    HasFinalizers,
    /// One object that the API server cannot read makes all lists of its resource fail.
    #[error(
        "it is {0}, and no current object of its resource is; if the API server can still read it, add --with-unreadable"
    )]
    UnknownEncoding(Encoding),
    /// The same holds for a version that the definition has dropped.
    #[error(
        "its definition no longer has the version {0}; add that version again and rerun the command, or adapt its manifest"
    )]
    UnknownVersion(String),
    /// Another object has its address.
    #[error("its {address} now belongs to {holder}; apply its manifest, which lacks that")]
    AddressIsTaken {
        /// The address, with its kind.
        address: String,
        /// Key of the other object.
        holder: String,
    },
    /// A claim would be lost, or would show a volume as bound that is about to be erased.
    #[error(
        "its volume {0} belongs to another claim or is being deleted; create a new claim, and restore its data"
    )]
    VolumeIsTaken(String),
    /// The store has refused the write.
    #[error("{0}")]
    Refused(String),
}

impl Reason {
    /// Returns true if the API server can still take the old object as a manifest.
    #[must_use]
    pub fn leaves_manifest(&self) -> bool {
        matches!(
            self,
            Self::Displaced
                | Self::OwnerIsLeft
                | Self::UnknownEncoding(Encoding::Plain)
                | Self::UnknownVersion(_)
                | Self::AddressIsTaken { .. }
                | Self::VolumeIsTaken(_)
        )
    }
}

/// Something that an operator must know before the undo. Keys and names in it are escaped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Warning {
    /// The number of keys that did not exist at the target, and that revision.
    #[error(
        "{0} of these keys were created after revision {1}; if they were deleted on purpose, select fewer keys"
    )]
    YoungKeys(u64, i64),
    /// The kind and the name of a container, and the arguments that select it.
    #[error("the {0} {1} does not exist; `quoratectl undo {2}` brings it back with its objects")]
    MissingContainer(&'static str, String, String),
    /// The key of a claim, and the name of its volume.
    #[error(
        "the volume {1} of {0} was deleted; unless its reclaim policy was Retain, its data is gone"
    )]
    MissingVolume(String, String),
    /// A prefix or a key that the user may not read.
    #[error("{0} cannot be read, so conflicts with it are not detected")]
    Hidden(String),
    /// The key of an object.
    #[error(
        "{0} was already being deleted at that revision, so Kubernetes deletes it again; choose an earlier revision"
    )]
    Terminating(String),
    /// The key of an object whose metadata is unreadable, and the revision before its last change.
    #[error(
        "{0} may already have been marked for deletion, which cannot be seen in its value; its previous version is at revision {1}"
    )]
    MayBeTerminating(String, i64),
    /// The key of a claim, and the name of its volume.
    #[error("the volume {1} of {0} was released, and its provisioner may be erasing it")]
    ReleasedVolume(String, String),
    /// The key of an object that was changed between the target and its deletion.
    #[error(
        "{0} comes back without the changes between that revision and its deletion; `quoratectl history` shows them"
    )]
    Rewound(String),
    /// The key of a Service.
    #[error("{0} gets a new load balancer, which may have another address")]
    LoadBalancer(String),
    /// The key of a Service, and its port.
    #[error(
        "the API server may give the node port {1} of {0} to another Service during the next three minutes"
    )]
    NodePort(String, u64),
    /// The key of a Job.
    #[error("{0} has not finished at that revision, so it runs again")]
    JobRuns(String),
    /// The key of a CronJob.
    #[error("{0} runs at once if it was scheduled since that revision, even if it has run then")]
    CronJobRuns(String),
}
