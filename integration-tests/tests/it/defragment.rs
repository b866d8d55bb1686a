//! Tests of defragmentation from the view of clients and operators.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_integration_tests::requests::{delete_between, physical_compaction, range_between};
use quorate_integration_tests::{Client, ServerSetup, runtime};
use quorate_proto::etcdserverpb::{
    CompactionResponse, DefragmentRequest, DefragmentResponse, DeleteRangeResponse, RangeRequest,
    RangeResponse, StatusRequest, StatusResponse,
};
use quorate_proto::grpc::health::v1::health_check_response::ServingStatus;
use quorate_proto::grpc::health::v1::{HealthCheckRequest, HealthCheckResponse};
use tonic::metadata::MetadataMap;
use tonic_prost::ProstCodec;

use crate::assertions::assert_has;
use crate::launch::{quorate, start_member};

/// Number and size of values that are written and deleted again: 20 MB.
const VALUES: u64 = 200;
const VALUE_BYTES: usize = 100_000;

async fn put(client: &Client, key: String, value: Vec<u8>) {
    client.put(key, value).await.unwrap();
}

async fn status(client: &Client) -> StatusResponse {
    let status = client
        .call("Maintenance/Status", StatusRequest::default())
        .await;
    status.unwrap()
}

/// Writes its own keys until `stop` is set. Each write must be acknowledged.
async fn write_until_stopped(client: Client, stop: Arc<AtomicBool>, written: Arc<AtomicU64>) {
    while !stop.load(Ordering::Relaxed) {
        let number = written.load(Ordering::Relaxed);
        put(&client, format!("on{number:06}"), b"x".to_vec()).await;
        written.store(number + 1, Ordering::Relaxed);
    }
}

async fn fill_and_delete(client: &Client) {
    for key in 0..VALUES {
        put(client, format!("big{key}"), vec![7; VALUE_BYTES]).await;
    }
    let request = delete_between("big", "bih");
    let deleted: DeleteRangeResponse = client.call("KV/DeleteRange", request).await.unwrap();
    assert_eq!(deleted.deleted, i64::try_from(VALUES).unwrap());
    let request = physical_compaction(deleted.header.unwrap().revision);
    let _: CompactionResponse = client.call("KV/Compact", request).await.unwrap();
}

#[test]
fn defragmentation_shrinks_database_while_writes_continue() {
    let (setup, mut server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let runtime = runtime().unwrap();
    let file = setup.data_dir().join("member/snap/quorate.db");
    let written = runtime.block_on(async {
        let client = Client::connect(&endpoint).await.unwrap();
        fill_and_delete(&client).await;
        let before = status(&client).await;
        let file_before = fs::metadata(&file).unwrap().len();
        assert!(before.db_size > 20_000_000, "{}", before.db_size);
        assert!(before.db_size_in_use < 2_000_000);

        let stop = Arc::new(AtomicBool::new(false));
        let written = Arc::default();
        let writer = Client::connect(&endpoint).await.unwrap();
        let writing = tokio::spawn(write_until_stopped(
            writer,
            stop.clone(),
            Arc::clone(&written),
        ));
        for _ in 0..3 {
            let until = written.load(Ordering::Relaxed) + 20;
            let defragmented: DefragmentResponse = client
                .call("Maintenance/Defragment", DefragmentRequest {})
                .await
                .unwrap();
            assert_eq!(defragmented.header, None);
            while written.load(Ordering::Relaxed) < until {
                tokio::task::yield_now().await;
            }
        }
        stop.store(true, Ordering::Relaxed);
        writing.await.unwrap();
        let after = status(&client).await;
        assert!(after.db_size < before.db_size / 5, "{}", after.db_size);
        let file_after = fs::metadata(&file).unwrap().len();
        assert!(
            file_after < file_before / 2,
            "{file_before} bytes, then {file_after}"
        );
        written.load(Ordering::Relaxed)
    });
    // The file with the final name has all the data.
    server.terminate().unwrap();
    let _server = setup.start().unwrap();
    let counted: RangeResponse = runtime.block_on(async {
        let client = Client::connect(&endpoint).await.unwrap();
        let request = RangeRequest {
            count_only: true,
            ..range_between("on", "oo")
        };
        client.call("KV/Range", request).await.unwrap()
    });
    assert_eq!(counted.count, i64::try_from(written).unwrap());
}

#[tokio::test]
async fn reported_size_leaves_the_quota_with_the_size_in_use() {
    let (setup, _server) = start_member(&["--quota-backend-bytes", "21200000"]);
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    fill_and_delete(&client).await;
    for _ in 0..600 {
        if status(&client).await.db_size < 1_000_000 {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("{:?}", status(&client).await);
}

#[test]
fn bootstrap_defragmentation_runs_only_above_threshold() {
    let binary = quorate();
    let site = ServerSetup::new(&binary).unwrap();
    let site = site.with_args(&["--bootstrap-defrag-threshold-megabytes=5"]);
    let mut server = site.start().unwrap();
    assert_has(&server.log_since_start(), &["Skipping defragmentation"]);
    let runtime = runtime().unwrap();
    let endpoint = site.endpoint();
    runtime.block_on(async {
        let client = Client::connect(&endpoint).await.unwrap();
        fill_and_delete(&client).await;
    });
    server.terminate().unwrap();
    let server = site.start().unwrap();
    let log = server.log_since_start();
    assert!(log.contains("finished defragmenting directory"), "{log}");
    let after = runtime.block_on(async {
        let client = Client::connect(&endpoint).await.unwrap();
        status(&client).await
    });
    assert!(after.db_size < 2_000_000, "{}", after.db_size);
}

/// Defragments the database up to `times` times. Returns true if the health service reported NOT_SERVING during one of them.
fn defragment_and_check_health(args: &[&str], times: usize) -> bool {
    let (site, _server) = start_member(args);
    let endpoint = site.endpoint();
    let runtime = runtime().unwrap();
    runtime.block_on(async {
        let client = Client::connect(&endpoint).await.unwrap();
        for key in 0..VALUES {
            put(&client, format!("kept{key}"), vec![7; VALUE_BYTES]).await;
        }
        let health = async || -> i32 {
            let codec = ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
            let path = "/grpc.health.v1.Health/Check";
            let nothing = MetadataMap::new();
            let asked = client.unary(path, HealthCheckRequest::default(), codec, nothing);
            asked.await.unwrap().status
        };
        let mut stopped = false;
        for _ in 0..times {
            assert_eq!(health().await, ServingStatus::Serving as i32);
            let other = Client::connect(&endpoint).await.unwrap();
            let working = tokio::spawn(async move {
                let _: DefragmentResponse = other
                    .call("Maintenance/Defragment", DefragmentRequest {})
                    .await
                    .unwrap();
            });
            while !working.is_finished() {
                stopped |= health().await == ServingStatus::NotServing as i32;
                put(&client, "served".to_owned(), b"all along".to_vec()).await;
            }
            working.await.unwrap();
            if stopped {
                break;
            }
        }
        assert_eq!(health().await, ServingStatus::Serving as i32);
        stopped
    })
}

#[test]
fn health_is_not_serving_during_defragmentation_only_if_configured() {
    let gate = "--feature-gates=StopGRPCServiceOnDefrag=true";
    assert!(defragment_and_check_health(&[gate], 50));
    assert!(!defragment_and_check_health(&[], 3));
}
