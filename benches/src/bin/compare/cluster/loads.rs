//! Measures speed and CPU time of three members with mutual TLS, under etcd's own `benchmark` tool.
use quorate_benches::{Outcome, Results, Server, ServerOptions, Settings, Usage, runtime};
use quorate_integration_tests::{Authority, Client};
use quorate_proto::etcdserverpb::StatusResponse;

use crate::tool::{ONE_KEY, Tool};

pub(crate) const TABLE: &str = "Load on three members";

struct Load {
    name: &'static str,
    /// True if the tool connects to the leader alone, and not to all members.
    is_for_leader: bool,
    /// Arguments of the tool.
    args: &'static str,
    operations: u64,
}

const LOADS: [Load; 6] = [
    Load {
        name: "puts of 256 B, 500 clients",
        is_for_leader: false,
        args: "--clients 500 --conns 100 put --key-size 32 --val-size 256 --key-space-size 100000 --total {n}",
        operations: 100_000,
    },
    Load {
        name: "linearizable reads, 500 clients",
        is_for_leader: false,
        args: "--clients 500 --conns 100 range {key} --consistency l --total {n}",
        operations: 150_000,
    },
    Load {
        name: "puts of 10 KiB, 64 clients",
        is_for_leader: false,
        args: "--clients 64 --conns 16 put --key-size 32 --val-size 10240 --key-space-size 100000 --total {n}",
        operations: 30_000,
    },
    Load {
        name: "puts of 100 KiB, 16 clients",
        is_for_leader: false,
        args: "--clients 16 --conns 16 put --key-size 32 --val-size 102400 --key-space-size 100000 --total {n}",
        operations: 4_000,
    },
    Load {
        name: "puts of 256 B, 1 client",
        is_for_leader: true,
        args: "--clients 1 --conns 1 put --key-size 32 --val-size 256 --key-space-size 100000 --total {n}",
        operations: 4_000,
    },
    Load {
        name: "linearizable reads, 1 client",
        is_for_leader: true,
        args: "--clients 1 --conns 1 range {key} --consistency l --total {n}",
        operations: 10_000,
    },
];

pub(super) fn measure(settings: &Settings, results: &mut Results) -> Outcome<()> {
    let dir = tempfile::tempdir()?;
    let tls = Authority::create(dir.path())?.issue("member")?;
    for load in &LOADS {
        settings.measure_rounds(results, TABLE, load.name, |binary| {
            let options = ServerOptions {
                tls: Some(tls.clone()),
                ..ServerOptions::new(binary.path(), &settings.data_parent())?
            };
            measure_once(settings, load, &Server::start_cluster(&options, 3)?)
        })?;
    }
    Ok(())
}

fn measure_once(
    settings: &Settings,
    load: &Load,
    members: &[Server],
) -> Outcome<Vec<(&'static str, f64)>> {
    let mut endpoints = Vec::new();
    for member in members {
        if !load.is_for_leader || is_leader(member)? {
            endpoints.push(member.endpoint());
        }
    }
    let tool = Tool {
        settings,
        endpoints: &endpoints.join(","),
        tls: members[0].tls(),
    };
    tool.run(ONE_KEY, 0)?;
    let operations = settings.scaled(load.operations);
    let before = Usage::of_all(members)?;
    let speed = tool.run(load.args, operations)?;
    let used = Usage::of_all_since(members, &before)?;
    let sum = |figure: fn(&Usage) -> f64| used.iter().map(figure).sum::<f64>();
    let operations = operations as f64;
    let count = members.len() as f64;
    // The members share one device.
    let written_bytes = used[0].device_written_bytes / count;
    let [rate, _, p99] = speed.figures();
    Ok(vec![
        rate,
        p99,
        ("CPU of all µs/op", sum(|usage| usage.cpu_us) / operations),
        (
            "Anonymous memory MB",
            sum(|usage| usage.anonymous_bytes) / count / 1e6,
        ),
        ("Written KiB/op", written_bytes / 1024.0 / operations),
    ])
}

fn is_leader(member: &Server) -> Outcome<bool> {
    runtime()?.block_on(async {
        let client = Client::connect_tls(&member.endpoint(), member.tls().ok_or("no TLS")?).await?;
        let status: StatusResponse = client.call("Maintenance/Status", ()).await?;
        Ok(status.leader == status.header.unwrap_or_default().member_id)
    })
}
