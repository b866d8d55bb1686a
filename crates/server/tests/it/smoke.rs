//! The program as real processes. `integration-tests` has the full set of such tests.
use quorate_integration_tests::cluster::{Cluster, ClusterSetup, Place};
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Binary, replay_group};
use quorate_proto::etcdserverpb::{PutRequest, PutResponse, RangeRequest, RangeResponse};

fn quorate() -> Binary {
    Binary::at(env!("CARGO_BIN_EXE_quorate").as_ref()).unwrap()
}

#[test]
fn responses_match_recordings_of_etcd() {
    for kind in ["kv", "txn", "watch"] {
        let compared = replay_group(&quorate(), &format!("{kind}-001")).unwrap();
        assert!(compared > 0, "nothing was compared for {kind}");
    }
}

fn put(cluster: &Cluster, place: Place, key: &'static str) {
    let request = PutRequest {
        key: key.into(),
        ..PutRequest::default()
    };
    eventually("a put", || {
        Ok(cluster.call::<_, PutResponse>(place, "KV/Put", request.clone())?)
    });
}

#[test]
fn three_members_keep_their_writes_when_the_leader_is_killed() {
    let setup = ClusterSetup::three_members(vec![quorate()], &[]);
    let mut cluster = Cluster::start(&setup).unwrap();
    let killed = cluster.wait_leader().unwrap();
    put(&cluster, killed, "before");
    cluster.kill(killed).unwrap();
    let successor = cluster.wait_leader().unwrap();
    assert_ne!(successor, killed);
    put(&cluster, successor, "during");
    cluster.begin_start(killed).unwrap();
    cluster.end_start(killed).unwrap();
    cluster.converge().unwrap();
    let request = RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        serializable: true,
        ..RangeRequest::default()
    };
    for place in cluster.places() {
        let found: RangeResponse = cluster.call(place, "KV/Range", request.clone()).unwrap();
        let keys = Vec::from_iter(found.kvs.into_iter().map(|kv| kv.key));
        assert_eq!(keys, ["before", "during"]);
    }
}
