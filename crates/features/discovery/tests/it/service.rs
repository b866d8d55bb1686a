//! Discovery through a service.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_discovery::{Error, ServiceOptions, join_cluster};
use tokio::task::spawn_blocking;

use crate::mock_service::{State, start};

fn member(name: &str) -> (String, String) {
    (
        format!("/_etcd/registry/t/members/{name}"),
        format!("{name}=http://{name}:1"),
    )
}

fn with_size(size: &str, members: &[&str]) -> State {
    let mut keys = vec![("/_etcd/registry/t/_config/size".to_owned(), size.to_owned())];
    keys.extend(members.iter().copied().map(member));
    State {
        keys,
        ..State::default()
    }
}

async fn service(state: State) -> (ServiceOptions, Arc<Mutex<State>>) {
    let state = Arc::new(Mutex::new(state));
    let options = ServiceOptions {
        endpoints: vec![start(state.clone()).await],
        token: "t".into(),
        dial_timeout: Duration::from_secs(30),
        first_backoff: Duration::from_millis(1),
        ..ServiceOptions::default()
    };
    (options, state)
}

/// Joins as the member `b`.
async fn join(options: ServiceOptions) -> Result<String, Error> {
    spawn_blocking(move || join_cluster(&options, 0xb, "b=http://b:1"))
        .await
        .unwrap()
}

#[tokio::test]
async fn oldest_members_form_the_cluster() {
    let mut state = with_size("3", &["c"]);
    state.keys.push((member("f").0, "no pair".into()));
    state.during_watch = vec![member("d"), member("a")];
    let (options, state) = service(state).await;
    let expected = Ok("c=http://c:1,b=http://b:1,d=http://d:1".to_owned());
    assert_eq!(join(options.clone()).await, expected);
    assert!(state.lock().unwrap().keys.contains(&member("b")));
    // A member that starts again before it has data gets the same result.
    assert_eq!(join(options).await, expected);
}

#[tokio::test]
async fn failed_requests_and_watches_are_retried() {
    let mut state = with_size("2", &[]);
    state.failures = ["Range", "Range", "Put", "Range", "Watch"].into();
    state.during_watch = vec![member("a")];
    let (options, state) = service(state).await;
    assert_eq!(join(options).await.unwrap(), "b=http://b:1,a=http://a:1");
    assert!(state.lock().unwrap().failures.is_empty());
}

#[tokio::test]
async fn full_cluster_is_refused_before_and_after_the_registration() {
    let (options, state) = service(with_size("1", &["a"])).await;
    assert_eq!(join(options).await, Err(Error::FullCluster));
    assert!(!state.lock().unwrap().keys.contains(&member("b")));
    let mut state = with_size("1", &[]);
    state.before_put = vec![member("c")];
    assert_eq!(join(service(state).await.0).await, Err(Error::FullCluster));
}

#[tokio::test]
async fn invalid_contents_are_errors() {
    for (state, error) in [
        (State::default(), Error::SizeNotFound),
        (with_size("0", &[]), Error::BadSize),
        (with_size("3\n", &[]), Error::BadSize),
        (with_size("2", &["a/path"]), Error::InvalidUrl),
    ] {
        assert_eq!(join(service(state).await.0).await, Err(error));
    }
}

#[tokio::test]
async fn user_logs_in_and_the_password_stays_out_of_debug_output() {
    let (mut options, _) = service(State {
        has_auth: true,
        ..with_size("1", &[])
    })
    .await;
    options.user = "u".into();
    options.password = "secret".into();
    assert!(!format!("{options:?}").contains("secret"));
    let error = join(options.clone()).await.unwrap_err().to_string();
    assert_eq!(
        error,
        "etcdserver: authentication failed, invalid user ID or password"
    );
    options.password = "p".into();
    assert_eq!(join(options).await.unwrap(), "b=http://b:1");
}
