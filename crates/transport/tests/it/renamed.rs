//! Former names of public items.
#![expect(deprecated, reason = "former names are tested")]
use quorate_proto::MemberId;
use quorate_transport::{Answer, BoxFuture, Refusal, RejectReason, SnapshotForm, SnapshotFormat};

use crate::member::{TestMember, config, link, runtime, wait};

/// A service that was written with the former names.
fn renew(ttl_s: Option<i64>) -> Answer<Result<i64, Refusal>> {
    Box::pin(async move { ttl_s.ok_or(Refusal::LeaseNotFound) })
}

#[test]
fn former_names_are_the_same_types() {
    let runtime = runtime();
    let future: BoxFuture<Result<i64, RejectReason>> = renew(None);
    assert_eq!(runtime.block_on(future), Err(RejectReason::LeaseNotFound));
    assert_eq!(runtime.block_on(renew(Some(3))), Ok(3));
    assert_eq!(SnapshotForm::Rows, SnapshotFormat::Rows);
}

#[test]
fn the_former_name_tells_quorate_members_too() {
    let runtime = runtime();
    let one = TestMember::start(&runtime, config(1));
    let two = TestMember::start(&runtime, config(2));
    link(&runtime, &one, &two);
    let is_kindred = |id| one.transport.is_kindred(MemberId(id));
    wait(&runtime, "the peer counts as Quorate", || is_kindred(2));
    assert!(!is_kindred(3));
}
