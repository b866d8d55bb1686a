//! Checks before the first start on a data directory, for places where the platform expects something else.
#![expect(clippy::disallowed_methods, reason = "it only looks")]
use std::path::Path;

use crate::config::Config;

/// Refuses the first start on the etcd directory of RKE2 or k3s, unless `--allow-rke2` is set. A directory that already
/// has Quorate's database always passes.
///
/// # Errors
/// The reason why it must not.
pub fn check(config: &Config) -> Result<(), String> {
    let dir = &config.data_dir;
    if quorate_core::backend_path(dir).exists() {
        return Ok(());
    }
    if is_of_rke2(dir) && !config.platform.allows_rke2 {
        return Err(format!(
            "{} belongs to RKE2 or k3s, which open etcd's database directly and may fail to start after a conversion; run Quorate \
             as their external datastore (--allow-rke2 skips this check)",
            dir.display()
        ));
    }
    Ok(())
}

/// Returns true if `dir` is etcd's directory in RKE2 or k3s. Both keep the member's name in the file `name`.
fn is_of_rke2(dir: &Path) -> bool {
    dir.ends_with("rke2/server/db/etcd")
        || (dir.ends_with("server/db/etcd") && dir.join("name").is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_of_rke2_is_known_by_its_path_or_its_name_file() {
        assert!(is_of_rke2("/var/lib/rancher/rke2/server/db/etcd/".as_ref()));
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("server/db/etcd");
        std::fs::create_dir_all(&dir).unwrap();
        assert!(!is_of_rke2(&dir));
        quorate_disk::replace_atomic(&quorate_disk::RealDisk, &dir.join("name"), b"node-1")
            .unwrap();
        assert!(is_of_rke2(&dir));
    }
}
