//! An application that uses the crate `etcd-client`, and its tests. Each test has a member of its own.

use std::time::Duration;

use etcd_client::{Client, Compare, CompareOp, Txn, TxnOp};
use quorate_server::Server;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The application: it hands out each number once, however many callers there are.
async fn next_number(client: &mut Client) -> Result<u64> {
    loop {
        let (last, revision) = match client.get("number", None).await?.kvs() {
            [found] => (found.value_str()?.parse()?, found.mod_revision()),
            _ => (0_u64, 0),
        };
        let swap = Txn::new()
            .when([Compare::mod_revision("number", CompareOp::Equal, revision)])
            .and_then([TxnOp::put("number", (last + 1).to_string(), None)]);
        if client.txn(swap).await?.succeeded() {
            return Ok(last + 1);
        }
    }
}

/// Starts an empty member. It stops, and its directory is removed, when the `Server` is dropped.
async fn start() -> Result<(Server, Client)> {
    let server = quorate_server::start(&[])?;
    server.wait_until_ready(Duration::from_secs(30))?;
    let client = Client::connect(server.client_urls(), None).await?;
    Ok((server, client))
}

#[tokio::test]
async fn concurrent_callers_get_different_numbers() -> Result<()> {
    let (_server, mut one) = start().await?;
    let mut other = one.clone();
    let mut numbers = Vec::new();
    for _ in 0..10 {
        let pair = tokio::try_join!(next_number(&mut one), next_number(&mut other))?;
        numbers.extend([pair.0, pair.1]);
    }
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=20));
    Ok(())
}

#[tokio::test]
async fn value_that_is_no_number_is_an_error() -> Result<()> {
    let (_server, mut client) = start().await?;
    client.put("number", "seven", None).await?;
    assert!(next_number(&mut client).await.is_err());
    Ok(())
}
