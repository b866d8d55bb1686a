//! A full store, lagging members, and requests that would need much time or memory.
use crate::harness::{Member, write};

#[test]
fn removal_without_puts_is_one_event() {
    let mut member = Member::new();
    member.call("PUT /d/e/f?ttl=5").unwrap();
    let watcher = member
        .watch("GET /?wait=true&stream=true&recursive=true")
        .unwrap();
    let (mut txn, plan) = member.plan(&write("DELETE /d?recursive=true")).unwrap();
    plan.omit_puts_of_removal(&mut txn);
    assert!(!format!("{txn:?}").contains("RequestPut"));
    let event = member.finish((txn, plan)).unwrap();
    assert_eq!(member.events(watcher).0, [event.to_json()]);
}
