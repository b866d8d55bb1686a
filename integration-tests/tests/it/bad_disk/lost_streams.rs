//! Tests of the streams at a cluster member whose files are gone.

use std::fs;

use quorate_integration_tests::http1::{Connection, Request};

use crate::assertions::assert_has;
use crate::launch::start_cluster;

const REFUSAL: &str = "there is no connection available";

#[test]
fn member_without_files_sends_streams_to_the_others_even_if_they_require_a_leader() {
    let cluster = start_cluster(&[]);
    let member = cluster.member(0);
    let watch = Request::new("POST /v3/watch").body(r#"{"create_request":{"key":"YQ=="}}"#);
    let mut connection = Connection::open(&member.endpoint()).unwrap();
    connection.begin(&watch).unwrap();
    let mut next_message = || String::from_utf8(connection.next_chunk().unwrap().unwrap()).unwrap();
    assert_has(&next_message(), &["created"]);

    fs::rename(member.data_dir(), member.data_dir().with_extension("moved")).unwrap();
    assert_has(&next_message(), &[REFUSAL]);
    let renewal = Request::new("POST /v3/lease/keepalive").body(r#"{"ID":"1"}"#);
    let put = Request::new("POST /v3/kv/put").body(r#"{"key":"YQ=="}"#);
    for request in [watch, renewal, put] {
        let request = request.header("Grpc-Metadata-Hasleader", "true");
        assert_has(&request.send(&member.endpoint()).unwrap().body, &[REFUSAL]);
    }
}
