//! Checks before the first start on a data directory, for places where the platform expects something else.
#![expect(
    clippy::disallowed_methods,
    reason = "this check changes nothing, and comes before the directories are opened"
)]
use std::io::ErrorKind;
use std::path::Path;

use crate::config::Config;
use crate::data_dir::bootstrap::etcd_files::has_database;

/// Working directories of the image `quorate`, and of etcd's.
const OUR_WORK_DIR: &str = "/var/lib/quorate";
const ETCD_WORK_DIR: &str = "/var/lib/etcd";

/// Checks that the member may start here.
///
/// # Errors
/// The reason why it must not.
pub fn check(config: &Config) -> Result<(), String> {
    let dir = &config.data_dir;
    if quorate_core::backend_path(dir).exists() {
        return Ok(());
    }
    if is_of_rke2(dir) && !config.platform().allows_rke2 {
        return Err(format!(
            "{} belongs to RKE2 or k3s, which open etcd's database directly and may fail to start after a conversion; run Quorate \
             as their external datastore (--allow-rke2 skips this check)",
            dir.display()
        ));
    }
    match std::env::current_dir() {
        Ok(current) if current == Path::new(OUR_WORK_DIR) => {
            check_no_other_data(dir, ETCD_WORK_DIR.as_ref())
        }
        _ => Ok(()),
    }
}

/// They keep the name of the member in a file, wherever their own directory is.
fn is_of_rke2(dir: &Path) -> bool {
    dir.ends_with("rke2/server/db/etcd")
        || dir.ends_with("server/db/etcd") && dir.join("name").is_file()
}

/// Fails if the relative `dir` has no data, while it has some below `etcd_work_dir`, or may have.
fn check_no_other_data(dir: &Path, etcd_work_dir: &Path) -> Result<(), String> {
    let other = etcd_work_dir.join(dir);
    let may_have_data = match other.join("member").metadata() {
        Ok(_) => true,
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    };
    if dir.is_absolute()
        || dir.join("member/wal").exists()
        || has_database(&quorate_disk::RealDisk, dir)
        || !may_have_data
    {
        return Ok(());
    }
    Err(format!(
        "{} is empty, but etcd's image keeps its data in {other}; set --data-dir={other} and run as that directory's owner",
        dir.display(),
        other = other.display()
    ))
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

    #[test]
    fn only_a_relative_directory_with_data_in_the_place_of_etcd_is_refused() {
        let etcd = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(etcd.path().join("m1.etcd/member")).unwrap();
        let check = |dir: &Path| check_no_other_data(dir, etcd.path());
        assert!(
            check("m1.etcd".as_ref())
                .unwrap_err()
                .contains("--data-dir=")
        );
        assert_eq!(check("m2.etcd".as_ref()), Ok(()));
        assert_eq!(check(&etcd.path().join("m1.etcd")), Ok(()));
    }
}
