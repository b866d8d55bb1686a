//! Tests of members that the cluster has twice.
use quorate_core::{
    ChangeError, Error, LogEvent, MemberChange, Request, Settings, Submission, SubmitResult, Token,
};
use quorate_proto::MemberId;
use quorate_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};

use crate::harness::{Harness, MEMBER, config};

/// Creates the only member of a cluster. It has the peer URL `http://p:1`, and has published its name and `http://c:1`.
fn member() -> Harness {
    Harness::started()
}

/// Requests a member change. Returns whether it was rejected, and the ids of the members that already use a URL.
fn propose_change(harness: &mut Harness, change: MemberChange) -> (bool, Vec<u64>) {
    let change = Submission::ChangeMembers {
        token: Token(77),
        change,
    };
    harness.member.handle_submissions(vec![change]);
    let actions = harness.member.take_output();
    let is_refused = actions.replies.iter().any(|(_, outcome)| {
        matches!(
            outcome,
            SubmitResult::Failed(Error::Membership(ChangeError::PeerUrlExists))
        )
    });
    assert_eq!(
        is_refused,
        actions.persist.is_empty(),
        "nothing is proposed"
    );
    let duplicate_id = |notice: &LogEvent| match notice {
        LogEvent::PeerUrlTaken { id, .. } => Some(*id),
        _ => None,
    };
    (
        is_refused,
        actions.notices.iter().filter_map(duplicate_id).collect(),
    )
}

fn add(urls: &[&str], is_learner: bool) -> MemberChange {
    MemberChange::Add {
        peer_urls: urls.iter().map(|url| (*url).to_owned()).collect(),
        is_learner,
    }
}

#[test]
fn duplicate_peer_url_in_other_spelling_is_rejected_before_proposal() {
    for urls in [
        &["http://p:1"][..],
        &["http://P:01"],
        &["http://q:1", "http://p.:1"],
    ] {
        for is_learner in [false, true] {
            let result = propose_change(&mut member(), add(urls, is_learner));
            assert_eq!(result, (true, vec![MEMBER]), "{urls:?}");
        }
    }
    assert_eq!(
        propose_change(&mut member(), add(&["http://p:2"], false)),
        (false, vec![])
    );
    let own = MemberChange::Update {
        id: MemberId(MEMBER),
        peer_urls: vec!["http://P:1".to_owned()],
    };
    assert_eq!(propose_change(&mut member(), own), (false, vec![]));
    // This one fails when it is applied, because the member is not found.
    let unknown = MemberChange::Update {
        id: MemberId(MEMBER + 1),
        peer_urls: vec!["http://p:1".to_owned()],
    };
    assert_eq!(propose_change(&mut member(), unknown), (false, vec![]));
}

/// Lets a member publish itself in a cluster with another published one. Returns its log events.
fn publish(name: &str, url: &str) -> Vec<LogEvent> {
    let mut harness = Harness::with(Settings {
        name: name.to_owned(),
        client_urls: vec![url.to_owned()],
        ..config()
    });
    harness.sync();
    let change = add(&["http://other:1"], true);
    let token = harness.send(|token| Submission::ChangeMembers { token, change });
    harness.sync();
    let Some(SubmitResult::Members { id, .. }) = harness.reply(token) else {
        panic!("no learner");
    };
    let attributes = Attributes {
        name: "twin".to_owned(),
        client_urls: vec!["http://C2:1".to_owned()],
    };
    harness.call(Request::ClusterMemberAttrSet(ClusterMemberAttrSetRequest {
        member_id: id.0,
        member_attributes: Some(attributes),
    }));
    harness.run_ms(300);
    assert!(harness.ready);
    harness.notices
}

#[test]
fn member_logs_duplicate_name_or_client_url() {
    let is_name = |n: &LogEvent| matches!(n, LogEvent::NameTaken { .. });
    let is_url =
        |n: &LogEvent| matches!(n, LogEvent::ClientUrlTaken { name, .. } if name == "twin");
    let notices = publish("m", "http://c:1");
    assert!(!notices.iter().any(|n| is_name(n) || is_url(n)));
    assert!(publish("twin", "http://c:1").iter().any(is_name));
    assert!(publish("m", "http://c2:1").iter().any(is_url));
}
