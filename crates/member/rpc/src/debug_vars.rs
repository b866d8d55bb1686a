//! The variables of `/debug/vars`.
use quorate_core::Handles;
use quorate_metrics::open_file_limit;

use quorate_frontend::Registry;

/// Adds the variables of `/debug/vars`. Source: etcd v3.7.1 server/etcdserver/raft.go, metrics.go; Go's expvar.
pub fn add_debug_vars(registry: &mut Registry, handles: Handles, command_line: Vec<String>) {
    let command_line = serde_json::Value::from(command_line);
    registry.add_variable("cmdline", move || command_line.to_string());
    registry.add_variable("file_descriptor_limit", || open_file_limit().to_string());
    // There is no garbage collector. The metrics show the memory.
    registry.add_variable("memstats", || "{}".to_owned());
    registry.add_variable("raft.status", move || {
        let view = &handles.view;
        let state = if view.leader() == view.member_id() {
            "StateLeader"
        } else {
            "StateFollower"
        };
        serde_json::json!({
            "id": view.member_id().to_string(),
            "term": view.term(),
            "commit": view.committed(),
            "lead": view.leader().to_string(),
            "raftState": state,
            "applied": view.applied(),
        })
        .to_string()
    });
}
