//! A full store, lagging members, and requests that would need much time or memory.
use quorate_v2::{
    AuthCall, AuthRequest, AuthTarget, Call, Error, ErrorCode, ExpiryQueue, HistorySearch, Tree,
};

use crate::harness::{Member, SECOND, path, request, write};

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
    let event = member.finish(txn, plan).unwrap();
    assert_eq!(member.events(watcher).0, [event.to_json()]);
}

/// Runs a request to `/v2/auth`, and returns the body of the response.
fn auth(
    member: &mut Member,
    call: AuthCall,
    target: AuthTarget,
    body: &str,
) -> Result<String, Error> {
    let request = AuthRequest::parse(call, target, body.as_bytes())?;
    let plan = member.read(|tree| tree.plan_auth(&request))?;
    assert!(plan.txn.is_none_or(|txn| member.apply(&txn).succeeded));
    Ok(plan.body)
}

fn put_user(member: &mut Member, name: &str, roles: &[String]) -> Result<String, Error> {
    let body = format!(r#"{{"user":"{name}","password":"HASH","roles":{roles:?}}}"#);
    auth(
        member,
        AuthCall::Put,
        AuthTarget::User(name.to_owned()),
        &body,
    )
}

#[test]
fn roles_of_a_user_are_distinct_and_limited() {
    let mut member = Member::new();
    let body = put_user(&mut member, "ann", &vec!["dev".to_owned(); 5_000]).unwrap();
    assert_eq!(body, "{\"user\":\"ann\",\"roles\":[\"dev\"]}\n");
    let roles: Vec<String> = (0..=1_000).map(|number| number.to_string()).collect();
    assert_eq!(
        put_user(&mut member, "bob", &roles).unwrap_err().status(),
        400
    );
    put_user(&mut member, "bob", &roles[1..]).unwrap();
    let bob = AuthTarget::User("bob".to_owned());
    let grant = r#"{"user":"bob","grant":["0"]}"#;
    assert_eq!(
        auth(&mut member, AuthCall::Put, bob, grant)
            .unwrap_err()
            .status(),
        400
    );
}

#[test]
fn roles_in_the_list_of_users_share_one_limit() {
    let mut member = Member::new();
    let role = format!(r#"{{"role":"big","other":"{}"}}"#, "x".repeat(1 << 20));
    member.put_v3("/v2store/003/k//2/roles/big", &role);
    for name in 0..17 {
        put_user(&mut member, &name.to_string(), &["big".to_owned()]).unwrap();
    }
    let user = AuthTarget::User("0".to_owned());
    assert!(
        auth(&mut member, AuthCall::Get, user, "")
            .unwrap()
            .contains("big")
    );
    let error = auth(&mut member, AuthCall::Get, AuthTarget::Users, "").unwrap_err();
    assert!(
        error.to_string().contains("roles in the response exceed"),
        "{error}"
    );
}

#[test]
fn directory_that_can_be_created_can_be_removed_in_one_request() {
    for (name_bytes, levels) in [(15 * 1024, 8), (4_000, 32), (400, 172)] {
        let mut member = Member::new();
        let top = format!("/{}", "n".repeat(name_bytes));
        let deepest = format!("PUT {top}{}?dir=true", "/d".repeat(levels - 1));
        member.call(&deepest).unwrap();
        let error = member.call(&deepest.replace('?', "/d/d/d/d?")).unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::InvalidField));
        let (txn, _) = member
            .plan(&write(&format!("DELETE {top}?recursive=true")))
            .unwrap();
        assert!(
            format!("{txn:?}").len() < 1_536 * 1024,
            "the text is longer than the encoding"
        );
    }
}

fn load(queue: &mut ExpiryQueue, member: &Member, now_ns: i64) {
    while queue
        .advance(now_ns, &member.layout, &member.reader)
        .expect("the store works")
    {}
}

#[test]
fn postponed_node_lets_later_ones_expire() {
    let mut member = Member::new();
    let mut queue = ExpiryQueue::new(true);
    member.call("PUT /a?ttl=1").unwrap();
    member.call("PUT /b?ttl=2").unwrap();
    load(&mut queue, &member, member.now_ns);
    queue.postpone(&path("/a"), member.now_ns + 4 * SECOND);
    let due = |seconds: i64| Vec::from_iter(queue.due(member.now_ns + seconds * SECOND).cloned());
    assert_eq!(due(3), [path("/b")]);
    assert_eq!(due(4), [path("/b"), path("/a")]);
}

#[test]
fn second_load_keeps_the_due_times_of_a_follower() {
    let mut member = Member::new();
    let mut queue = ExpiryQueue::new(false);
    member.call("PUT /a?ttl=10").unwrap();
    load(&mut queue, &member, member.now_ns);
    (0..20).for_each(|_| member.put_v3("other", &"x".repeat(4_096)));
    load(&mut queue, &member, member.now_ns + 9 * SECOND);
    assert_eq!(queue.due(member.now_ns + 11 * SECOND).count(), 1);
}

#[test]
fn lagging_member_does_not_repeat_a_deleted_name() {
    let mut member = Member::new();
    // The first round has no last name yet.
    for _ in 0..2 {
        member.call("PUT /q?dir=true").unwrap();
        let (request, late) = member.plan(&write("POST /q")).unwrap();
        member.call("POST /q").unwrap();
        member.call("DELETE /q?recursive=true").unwrap();
        member.call("PUT /q?dir=true").unwrap();
        assert_eq!(member.finish(request, late), None);
        member.call("DELETE /q?dir=true").unwrap();
    }
}

#[test]
fn names_in_order_ignore_a_high_name_and_skip_an_existing_one() {
    let mut member = Member::new();
    member.call("PUT /q/00000009000000000000").unwrap();
    member.call("PUT /q/00000000000000000003").unwrap();
    for name in ["/q/00000000000000000004", "/q/00000000000000000005"] {
        assert_eq!(member.call("POST /q").unwrap().node.path, path(name));
    }
}

#[test]
fn search_in_steps_has_each_change_once() {
    let mut member = Member::new();
    let put = |member: &mut Member| member.call("PUT /a").unwrap().to_json();
    let mut written: Vec<_> = (0..600).map(|_| put(&mut member)).collect();
    let Call::Watch(watch) = request("GET /a?wait=true&stream=true&waitIndex=1").call else {
        panic!("it is a watch");
    };
    let mut search = HistorySearch::new(&watch);
    while member.read(|tree| search.advance(tree)).unwrap() {
        written.push(put(&mut member));
    }
    assert!(written.len() > 601, "there were several steps");
    let watcher = Tree::read(&member.layout, &member.reader, |tree| {
        member.hub.add_searched(tree, &mut search)
    });
    written.push(put(&mut member));
    assert_eq!(member.events(watcher.unwrap()).0, written);
}

#[test]
fn stream_with_long_past_paths_ends_without_a_gap() {
    let mut member = Member::new();
    let put = format!("PUT /{}", "n".repeat(15 * 1024));
    let written: Vec<_> = (0..30)
        .map(|_| member.call(&put).unwrap().to_json())
        .collect();
    let watcher = member.watch("GET /?wait=true&stream=true&recursive=true&waitIndex=1");
    let (events, has_ended) = member.events(watcher.unwrap());
    assert!(has_ended && events == written[..events.len()]);
    assert!((16..20).contains(&events.len()));
}

#[test]
fn compacted_put_of_a_v3_client_clears_the_history() {
    let mut member = Member::new();
    member.put_v3("/v2store/002/k//1/a", "1");
    member.put_v3("/v2store/002/k//1/b", "1");
    member.compact();
    for target in [
        "/a?waitIndex=1",
        "/b?waitIndex=2",
        "/?recursive=true&waitIndex=2",
    ] {
        let error = member
            .watch(&format!("GET {target}&wait=true"))
            .unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::EventIndexCleared));
    }
    assert!(member.watch("GET /a?wait=true&waitIndex=2").is_ok());
}

#[test]
fn root_keeps_its_role_although_its_record_has_none() {
    let mut member = Member::new();
    put_user(&mut member, "root", &[]).unwrap();
    let root = AuthTarget::User("root".to_owned());
    let revoke = r#"{"user":"root","revoke":["root"]}"#;
    auth(&mut member, AuthCall::Put, root, revoke).unwrap();
    let user = member.read(|tree| tree.user("root")).unwrap().unwrap();
    assert!(user.is_root());
    assert!(
        member
            .read(|tree| tree.allows(Some(&user), b"/a", true, true))
            .unwrap()
    );
    let users = auth(&mut member, AuthCall::Get, AuthTarget::Users, "").unwrap();
    assert!(users.contains(r#""role":"root""#), "{users}");
}
