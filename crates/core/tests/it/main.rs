//! Tests of a complete member on a simulated disk, step by step.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]
mod data_loss;
mod deadlines;
mod downgrade;
mod duplicate_members;
mod elections;
mod feed;
mod following;
mod harness;
mod introductions;
mod lagging_follower;
mod large_cluster;
mod leading;
mod leases;
mod long_writes;
mod member;
mod metrics;
mod pausing;
mod priority_requests;
mod publishing;
mod quota;
mod removal;
mod response_limits;
mod suspension;
