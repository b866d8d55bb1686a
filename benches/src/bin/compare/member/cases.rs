//! Cases of the comparison, as arguments of the load generator.

use super::own_loads::{self, OwnLoad};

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
    /// True if the last summary in the tool's output counts, and not the first.
    pub(crate) last_summary: bool,
    /// Number of operations that each operation of the load counts as in the CPU time per operation.
    pub(crate) per: u64,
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
        last_summary: false,
        per: 1,
    },
    Case {
        name: "put, 1000 clients on 100 connections, 256 B",
        load: Load::Tool(
            "--clients 1000 --conns 100 put --key-size 32 --val-size 256 --key-space-size 100000 --total {n}",
        ),
        before: "",
        operations: 100_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "put, 64 clients, 1 KiB",
        load: Load::Tool(
            "--clients 64 --conns 16 put --key-size 32 --val-size 1024 --key-space-size 100000 --total {n}",
        ),
        before: "",
        operations: 40_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "put, 64 clients, 10 KiB",
        load: Load::Tool(
            "--clients 64 --conns 16 put --key-size 32 --val-size 10240 --key-space-size 100000 --total {n}",
        ),
        before: "",
        operations: 15_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "put, 16 clients, 100 KiB",
        load: Load::Tool(
            "--clients 16 --conns 16 put --key-size 32 --val-size 102400 --key-space-size 1000 --total {n}",
        ),
        before: "",
        operations: 2_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "txn of 16 puts, 100 clients",
        load: Load::Tool(
            "--clients 100 --conns 10 txn-put --key-size 32 --val-size 256 --key-space-size 100000 --txn-ops 16 --total {n}",
        ),
        before: "",
        operations: 10_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "range one key, serializable, 1000/100",
        load: Load::Tool("--clients 1000 --conns 100 range {key} --consistency s --total {n}"),
        before: "--clients 1 --conns 1 put --key-size 1 --key-space-size 2 --sequential-keys --val-size 256 --total 2",
        operations: 150_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "range one key, linearizable, 1000/100",
        load: Load::Tool("--clients 1000 --conns 100 range {key} --consistency l --total {n}"),
        before: "--clients 1 --conns 1 put --key-size 1 --key-space-size 2 --sequential-keys --val-size 256 --total 2",
        operations: 150_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "range one key, linearizable, 1 client",
        load: Load::Tool("--clients 1 --conns 1 range {key} --consistency l --total {n}"),
        before: "--clients 1 --conns 1 put --key-size 1 --key-space-size 2 --sequential-keys --val-size 256 --total 2",
        operations: 10_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "new connections, 32 clients",
        load: Load::Own(own_loads::new_connections),
        before: "",
        operations: 6_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "put by the JSON gateway, 64 clients",
        load: Load::Own(own_loads::gateway_puts),
        before: "",
        operations: 40_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "put, 1,000/s, 10,000 stalled connections",
        load: Load::WithAndWithoutStalled(own_loads::paced_puts),
        before: "",
        operations: 1_500,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "list 10,000 keys of 1 KiB, 2 clients",
        load: Load::Tool(
            "--clients 2 --conns 2 range {empty} --prefix --consistency s --total {n}",
        ),
        before: "--clients 64 --conns 16 put --key-size 32 --val-size 1024 --key-space-size 10500 --total 32000",
        operations: 60,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "watch, 1000 watchers of one key, events",
        load: Load::Tool(
            "--clients 16 --conns 16 watch --streams 10 --watch-per-stream 100 --watched-key-total 1 --put-total {n}",
        ),
        before: "",
        operations: 3_000,
        last_summary: true,
        per: 1_000,
    },
    Case {
        name: "watch latency, 500 puts/s",
        load: Load::Tool("--clients 1 --conns 1 watch-latency --put-rate 500 --put-total {n}"),
        before: "",
        operations: 3_000,
        last_summary: true,
        per: 1,
    },
    Case {
        name: "lease keep-alive, 1000/100",
        load: Load::Tool("--clients 1000 --conns 100 lease-keepalive --total {n}"),
        before: "",
        operations: 100_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "put, 2,000/s, compacted every 2 s",
        load: Load::Tool(
            "--clients 20 --conns 20 put --key-size 32 --val-size 256 --key-space-size 20000 --rate 2000 --compact-interval 2s --compact-index-delta 1000 --total {n}",
        ),
        before: "--clients 100 --conns 20 put --key-size 32 --val-size 256 --key-space-size 20000 --total 300000",
        operations: 16_000,
        last_summary: false,
        per: 1,
    },
    Case {
        name: "1,000,000 puts, 500 clients, 256 B",
        load: Load::Tool(
            "--clients 500 --conns 100 put --key-size 32 --val-size 256 --key-space-size 1000000 --sequential-keys --total {n}",
        ),
        before: "",
        operations: 1_000_000,
        last_summary: false,
        per: 1,
    },
];
