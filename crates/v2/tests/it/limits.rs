//! A full store, lagging members, and requests that would need much time or memory.
use quorate_v2::{AuthCall, AuthRequest, AuthTarget, Error};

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
    let (bob, grant) = (
        AuthTarget::User("bob".to_owned()),
        r#"{"user":"bob","grant":["0"]}"#,
    );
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
