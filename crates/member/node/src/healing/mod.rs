//! The tasks of a running member that detect faults, and that help other members to recover.
pub(crate) mod comparison;
pub(crate) mod digests;
pub(crate) mod hash_checks;
pub(crate) mod lag;
pub(crate) mod learners;
pub mod moves;
pub mod rejoin;
pub mod repair;
pub(crate) mod scrub;
pub(crate) mod states;
pub(crate) mod survivor;
