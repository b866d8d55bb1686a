//! The version of the source. The copy has the same one, so that its snapshots restore into that etcd.
use quorate_core::COPY_VERSION_MAX;
use quorate_proto::Version;
use quorate_proto::etcdserverpb::StatusResponse;

/// Oldest supported source. It is also the last one without a storage version.
const OLDEST: Version = Version { major: 3, minor: 5 };

/// Checks that a shadow can follow a source with this status.
///
/// # Errors
/// The reason why it cannot.
pub fn check_version(status: &StatusResponse) -> Result<(), String> {
    match Version::parse(&status.version) {
        Some(version) if version < OLDEST => Err(format!(
            "the source runs etcd {}, but a shadow requires 3.5 or later",
            status.version
        )),
        _ => Ok(()),
    }
}

/// Returns the cluster version that the copy should have, if the status shows it.
pub(crate) fn cluster_version(status: &StatusResponse) -> Option<Version> {
    let version = match Version::parse(&status.storage_version) {
        Some(storage_version) => storage_version,
        // Only the oldest supported source has no storage version.
        None => Version::parse(&status.version).filter(|version| *version == OLDEST)?,
    };
    Some(version.min(COPY_VERSION_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_follows_the_storage_of_a_supported_source() {
        for (server, storage, minor) in [
            ("3.4.23", "", None),
            ("3.5.36", "", Some(5)),
            ("3.7.1", "3.6.0", Some(6)),
            ("3.7.1", "", None),
            ("3.8.0", "3.8.0", Some(7)),
        ] {
            let status = StatusResponse {
                version: server.into(),
                storage_version: storage.into(),
                ..Default::default()
            };
            assert_eq!(cluster_version(&status).map(|version| version.minor), minor);
            assert_eq!(check_version(&status).is_err(), server == "3.4.23");
        }
    }
}
