//! Follows the manual's page on undo under a real control plane of Kubernetes.

use std::path;

use crate::workspace::{cargo, run_command};
use crate::{Outcome, build_server};

/// Filter for the tests that need Kubernetes.
pub(crate) const TESTS: &str = "manual::kubernetes::";
const USAGE: &str = "usage: kubernetes DIR --etcd PATH";

/// Runs the tests. The directory has `kube-apiserver`, `kube-controller-manager` and `kubectl`.
pub(crate) fn run(args: &[String]) -> Outcome {
    let (dir, etcd) = match args {
        [dir, flag, etcd] if flag == "--etcd" => (dir, etcd),
        _ => return Err(USAGE.into()),
    };
    build_server("dev")?;
    let mut test = cargo();
    test.args(["test", "--package=quorate-integration-tests", "--test=it"]);
    test.args(["--", "--ignored", TESTS]);
    test.env("QUORATE_KUBERNETES", path::absolute(dir)?);
    run_command(test.env("QUORATE_REFERENCE_ETCD", path::absolute(etcd)?))
}
