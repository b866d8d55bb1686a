//! Cases of the comparison, as arguments of the load generator.

use quorate_benches::RATE;

use super::own_loads::{self, OwnLoad};
use crate::tool::ONE_KEY;

/// Generator of a load.
pub(crate) enum Load {
    /// etcd's `benchmark` with these arguments; `{n}` is the number of operations.
    Tool(&'static str),
    /// A load that this tool cannot make.
    Own(OwnLoad),
    /// Such a load in alternating periods with and without stalled connections. The operations are those of one period.
    WithAndWithoutStalled(OwnLoad),
}

/// One benchmark case.
pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) load: Load,
    /// Arguments of a load that runs first and is not measured; may be empty.
    pub(crate) before: &'static str,
    pub(crate) operations: u64,
    /// Number of operations that each operation of the load counts as in the CPU time per operation.
    pub(crate) per: u64,
}

impl Case {
    /// Returns true if a figure of its load describes the server.
    pub(crate) fn shows(&self, figure: &str) -> bool {
        match figure {
            // A fixed rate is in the name.
            RATE => !self.name.contains("/s"),
            // The tool's `watch` starts its clock after it has received a response.
            "p50 ms" | "p99 ms" => {
                !matches!(self.load, Load::Tool(args) if args.contains(" watch "))
            }
            _ => true,
        }
    }
}

/// All cases, in the order of the tables.
pub(crate) const CASES: &[Case] = &[
    Case {
        name: "put, 1 client, 256 B",
        load: Load::Tool(
            "--clients 1 --conns 1 put --key-size 32 --val-size 256 --key-space-size 100000 --total {n}",
        ),
        before: "",
        operations: 4_000,
        per: 1,
    },
    Case {
        name: "put, 1,000 clients, 256 B",
        load: Load::Tool(
            "--clients 1000 --conns 100 put --key-size 32 --val-size 256 --key-space-size 100000 --total {n}",
        ),
        before: "",
        operations: 100_000,
        per: 1,
    },
    Case {
        name: "put, 64 clients, 1 KiB",
        load: Load::Tool(
            "--clients 64 --conns 16 put --key-size 32 --val-size 1024 --key-space-size 100000 --total {n}",
        ),
        before: "",
        operations: 40_000,
        per: 1,
    },
    Case {
        name: "put, 64 clients, 10 KiB",
        load: Load::Tool(
            "--clients 64 --conns 16 put --key-size 32 --val-size 10240 --key-space-size 100000 --total {n}",
        ),
        before: "",
        operations: 15_000,
        per: 1,
    },
    Case {
        name: "put, 16 clients, 100 KiB",
        load: Load::Tool(
            "--clients 16 --conns 16 put --key-size 32 --val-size 102400 --key-space-size 1000 --total {n}",
        ),
        before: "",
        operations: 2_000,
        per: 1,
    },
    Case {
        name: "txn of 16 puts, 100 clients",
        load: Load::Tool(
            "--clients 100 --conns 10 txn-put --key-size 32 --val-size 256 --key-space-size 100000 --txn-ops 16 --total {n}",
        ),
        before: "",
        operations: 10_000,
        per: 1,
    },
    Case {
        name: "serializable reads, 1,000 clients",
        load: Load::Tool("--clients 1000 --conns 100 range {key} --consistency s --total {n}"),
        before: ONE_KEY,
        operations: 150_000,
        per: 1,
    },
    Case {
        name: "linearizable reads, 1,000 clients",
        load: Load::Tool("--clients 1000 --conns 100 range {key} --consistency l --total {n}"),
        before: ONE_KEY,
        operations: 150_000,
        per: 1,
    },
    Case {
        name: "linearizable reads, 1 client",
        load: Load::Tool("--clients 1 --conns 1 range {key} --consistency l --total {n}"),
        before: ONE_KEY,
        operations: 10_000,
        per: 1,
    },
    Case {
        name: "new connections, 32 clients",
        load: Load::Own(own_loads::new_connections),
        before: "",
        operations: 6_000,
        per: 1,
    },
    Case {
        name: "put by the JSON gateway, 64 clients",
        load: Load::Own(own_loads::gateway_puts),
        before: "",
        operations: 40_000,
        per: 1,
    },
    Case {
        name: "put, 1,000/s",
        load: Load::WithAndWithoutStalled(own_loads::paced_puts),
        before: "",
        operations: 1_500,
        per: 1,
    },
    Case {
        name: "list 10,000 keys of 1 KiB, 2 clients",
        load: Load::Tool(
            "--clients 2 --conns 2 range {empty} --prefix --consistency s --total {n}",
        ),
        before: "--clients 64 --conns 16 put --key-size 32 --val-size 1024 --key-space-size 10500 --total 32000",
        operations: 60,
        per: 1,
    },
    Case {
        name: "1,000 watchers of one key",
        load: Load::Tool(
            "--clients 16 --conns 16 watch --streams 10 --watch-per-stream 100 --watched-key-total 1 --put-total {n}",
        ),
        before: "",
        operations: 3_000,
        per: 1_000,
    },
    Case {
        name: "watch latency, 500 puts/s",
        load: Load::Tool("--clients 1 --conns 1 watch-latency --put-rate 500 --put-total {n}"),
        before: "",
        operations: 3_000,
        per: 1,
    },
    Case {
        name: "lease renewals, 1,000 clients",
        load: Load::Tool("--clients 1000 --conns 100 lease-keepalive --total {n}"),
        before: "",
        operations: 100_000,
        per: 1,
    },
    Case {
        name: "put, 2,000/s, compacted every 2 s",
        load: Load::Tool(
            "--clients 20 --conns 20 put --key-size 32 --val-size 256 --key-space-size 20000 --rate 2000 --compact-interval 2s --compact-index-delta 1000 --total {n}",
        ),
        before: "--clients 100 --conns 20 put --key-size 32 --val-size 256 --key-space-size 20000 --total 300000",
        operations: 16_000,
        per: 1,
    },
    Case {
        name: "put, many keys, 500 clients, 256 B",
        load: Load::Tool(
            "--clients 500 --conns 100 put --key-size 32 --val-size 256 --key-space-size 1000000 --sequential-keys --total {n}",
        ),
        before: "",
        operations: 1_000_000,
        per: 1,
    },
];
