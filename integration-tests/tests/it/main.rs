//! Tests of the server process.
#![expect(clippy::unwrap_used, reason = "a test ends where something is wrong")]

mod backups;
mod bad_disk;
mod bad_input;
mod cluster;
mod corruption;
mod crash;
mod ctl;
mod defragment;
mod discovery;
mod fault_catalogue;
mod host_features;
mod listeners;
mod lost_data;
mod membership;
mod metrics;
mod migration;
mod operators;
mod overload;
mod pauses;
mod peer_metrics;
mod permissions;
mod process;
mod profiles;
mod proxy;
mod proxy_watch;
mod quota;
mod raw_requests;
mod replay;
mod rotation;
mod server_log;
mod snapshots;
mod tls;
mod traces;
mod v2;
mod wall_clock;
