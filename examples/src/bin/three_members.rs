//! Three members inside one process. The leader is stopped, and the other two go on with all data.
#![expect(clippy::print_stdout, reason = "it tells what happens")]

use std::time::Duration;

use etcd_client::Client;
use quorate_server::Server;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut servers = quorate_server::start_cluster(3, &[])?;
    for server in &servers {
        server.wait_until_ready(Duration::from_secs(30))?;
    }
    let mut client = Client::connect(servers[0].client_urls(), None).await?;
    client.put("greeting", "hello", None).await?;

    let leader = servers.remove(find_leader(&servers).await?);
    println!("stopping the leader at {}", leader.client_urls()[0]);
    leader.stop()?;

    let leader = &servers[find_leader(&servers).await?];
    println!("the new leader is at {}", leader.client_urls()[0]);
    let mut client = Client::connect(leader.client_urls(), None).await?;
    client.put("farewell", "goodbye", None).await?;
    for key in ["greeting", "farewell"] {
        for found in client.get(key, None).await?.kvs() {
            println!("{key} is {}", found.value_str()?);
        }
    }
    Ok(())
}

/// Waits until one of the members leads, and returns its position.
async fn find_leader(servers: &[Server]) -> Result<usize> {
    for _ in 0..300 {
        for (position, server) in servers.iter().enumerate() {
            let mut client = Client::connect(server.client_urls(), None).await?;
            let status = client.status().await?;
            if status
                .header()
                .is_some_and(|header| header.member_id() == status.leader())
            {
                return Ok(position);
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err("no member leads after 30 seconds".into())
}
