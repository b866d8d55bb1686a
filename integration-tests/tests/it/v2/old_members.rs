//! The v2 API beside members of etcd 3.5, and in a cluster whose version is not decided.

use quorate_integration_tests::http1::Request;
use quorate_integration_tests::{Binary, ServerSetup};

use crate::launch::{cluster_of, new_member, quorate};

const CREATE: &str = "PUT /v2/keys/leader?prevExist=false";

#[test]
#[ignore = "needs a real etcd"]
fn only_members_of_3_5_grant_a_lock_while_they_are_in_the_cluster() {
    let _machine_share = crate::machine::share_machine();
    let old = Binary::etcd_3_5().unwrap();
    let new = quorate();
    let cluster = cluster_of(vec![old, new.clone(), new], &["--enable-v2"]);
    let endpoint = |place| cluster.member(place).endpoint();
    let call = |place, line: &str| Request::new(line).send(&endpoint(place)).unwrap();
    assert_eq!(
        [1, 0, 2].map(|place| call(place, CREATE).status),
        [503, 201, 503]
    );
    super::wait_until("only the old member is listed", || {
        call(1, "GET /v2/machines").body == format!("http://{}", endpoint(0))
    });
}

#[test]
fn cluster_serves_while_one_founder_has_never_started() {
    let _machine_share = crate::machine::share_machine();
    let setups = [(); 3].map(|()| new_member(&[]));
    let founder =
        |(at, setup): (usize, &ServerSetup)| format!("m{at}=http://{}", setup.peer_endpoint());
    let founders: Vec<String> = setups.iter().enumerate().map(founder).collect();
    let founders = format!("--initial-cluster={}", founders.join(","));
    let mut servers = Vec::new();
    for (at, setup) in setups.into_iter().enumerate().take(2) {
        let setup = setup.with_args(&["--enable-v2", &format!("--name=m{at}"), &founders]);
        servers.push((setup.spawn().unwrap(), setup));
    }
    for ((server, setup), status) in servers.iter_mut().zip([201, 412]) {
        server.wait_ready().unwrap();
        let created = Request::new(CREATE).send(&setup.endpoint()).unwrap();
        assert_eq!(created.status, status, "{}", created.body);
    }
}
