//! The table of all metrics that a member or a proxy serves. `docs/reference/metrics.md` is generated from it.
use crate::MetricKind::{Counter, Gauge, Histogram, Summary};
use crate::family::{Family, etcd, own};

// Reasons for the constant value of a placeholder.
const ALLOCATOR: &str = "The allocator does not count allocations.";
const BBOLT: &str = "This bbolt commit phase does not exist in redb.";
const ENCODED: &str = "WAL snapshots are passed along already encoded.";
const NO_GC: &str = "There is no garbage collector.";
const NO_READ_TXN: &str = "Reads do not hold a database transaction open between steps.";
const PROXY: &str = "Only `grpc-proxy` reports a real value.";
const V2_STORE: &str = "Part of the v2 membership store, which etcd has also removed.";

// Meanings that differ from etcd's.
const BACKUP: &str = "Only with `--backup-url`.";
const REHEARSAL: &str = "Only with `--backup-rehearsal-interval`.";
const LIMITS: &str = "Only if limit rules are set or the quota guard is reporting a prefix.";
const SHADOW: &str = "Only on a shadow.";
const IDLE: &str = "Private writable memory that is mapped but not resident.";
const NO_GO: &str = "The version is `none (rust)`.";
const RESIDENT: &str = "Resident anonymous memory.";
const STACK: &str = "The main thread's stack.";
const ACCOUNTED: &str = "The largest size in use since the last defragmentation. For the real file, see `quorate_backend_file_bytes`.";
const NOT_BLOCKING: &str = "Only with `--reported-version=3.8`. It has no samples, because defragmentation blocks no requests.";
const SYNC: &str = "Measures each fsync of the database file.";
const V2_API: &str = "Counts v2 API key requests.";

/// All metrics, sorted by name.
///
/// Source: a scrape of etcd v3.7.1 with `--metrics=extensive`, and server/etcdserver/metrics.go and
/// server/etcdserver/api/rafthttp/metrics.go for metrics that had no samples in it.
#[rustfmt::skip]
pub(crate) const FAMILIES: &[Family] = &[
    etcd("etcd_cluster_version", Gauge, &["cluster_version"], "Which version is running. 1 for 'cluster_version' label with current cluster version"),
    etcd("etcd_debugging_auth_revision", Gauge, &[], "The current revision of auth store."),
    etcd("etcd_debugging_disk_backend_commit_rebalance_duration_seconds", Histogram, &[], "The latency distributions of commit.rebalance called by bboltdb backend.").placeholder(BBOLT),
    etcd("etcd_debugging_disk_backend_commit_spill_duration_seconds", Histogram, &[], "The latency distributions of commit.spill called by bboltdb backend.").placeholder(BBOLT),
    etcd("etcd_debugging_disk_backend_commit_write_duration_seconds", Histogram, &[], "The latency distributions of commit.write called by bboltdb backend.").note(SYNC),
    etcd("etcd_debugging_lease_granted_total", Counter, &[], "The total number of granted leases."),
    etcd("etcd_debugging_lease_renewed_total", Counter, &[], "The number of renewed leases seen by the leader."),
    etcd("etcd_debugging_lease_revoked_total", Counter, &[], "The total number of revoked leases."),
    etcd("etcd_debugging_lease_ttl_total", Histogram, &[], "Bucketed histogram of lease TTLs."),
    etcd("etcd_debugging_mvcc_compact_revision", Gauge, &[], "The revision of the last compaction in store."),
    etcd("etcd_debugging_mvcc_current_revision", Gauge, &[], "The current revision of store."),
    etcd("etcd_debugging_mvcc_db_compaction_keys_total", Counter, &[], "Total number of db keys compacted."),
    etcd("etcd_debugging_mvcc_db_compaction_last", Gauge, &[], "The unix time of the last db compaction. Resets to 0 on start."),
    etcd("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", Histogram, &[], "Bucketed histogram of db compaction pause duration."),
    etcd("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", Histogram, &[], "Bucketed histogram of db compaction total duration."),
    etcd("etcd_debugging_mvcc_events_total", Counter, &[], "Total number of events sent by this member."),
    etcd("etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds", Histogram, &[], "Bucketed histogram of index compaction pause duration."),
    etcd("etcd_debugging_mvcc_keys_total", Gauge, &[], "Total number of keys."),
    etcd("etcd_debugging_mvcc_pending_events_total", Gauge, &[], "Total number of pending events to be sent."),
    etcd("etcd_debugging_mvcc_slow_watcher_total", Gauge, &[], "Total number of unsynced slow watchers."),
    etcd("etcd_debugging_mvcc_total_put_size_in_bytes", Gauge, &[], "The total size of put kv pairs seen by this member."),
    etcd("etcd_debugging_mvcc_watch_stream_total", Gauge, &[], "Total number of watch streams."),
    etcd("etcd_debugging_mvcc_watcher_total", Gauge, &[], "Total number of watchers."),
    etcd("etcd_debugging_server_alarms", Gauge, &["alarm_type", "server_id"], "Alarms for every member in cluster. 1 for 'server_id' label with current ID. 2 for 'alarm_type' label with type of this alarm"),
    etcd("etcd_debugging_server_lease_expired_total", Counter, &[], "The total number of expired leases."),
    etcd("etcd_debugging_server_watch_send_loop_control_stream_duration_seconds", Histogram, &[], "The total duration in seconds of running through the send loop control stream response."),
    etcd("etcd_debugging_server_watch_send_loop_progress_duration_seconds", Histogram, &[], "The total duration in seconds of running through the progress loop control stream response."),
    etcd("etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds", Histogram, &[], "The average duration in seconds of running through the send loop watch stream response, per event."),
    etcd("etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds", Histogram, &[], "The total duration in seconds of running through the send loop watch stream response all events."),
    etcd("etcd_debugging_snap_save_marshalling_duration_seconds", Histogram, &[], "The marshalling cost distributions of save called by snapshot.").placeholder(ENCODED),
    etcd("etcd_debugging_snap_save_total_duration_seconds", Histogram, &[], "The total latency distributions of save called by snapshot."),
    etcd("etcd_debugging_store_expires_total", Counter, &[], "Total number of expired keys.").placeholder(V2_STORE),
    etcd("etcd_debugging_store_reads_total", Counter, &["action"], "Total number of reads action by (get/getRecursive), local to this member.").note(V2_API),
    etcd("etcd_debugging_store_watch_requests_total", Counter, &[], "Total number of incoming watch requests (new or reestablished).").placeholder(V2_STORE),
    etcd("etcd_debugging_store_watchers", Gauge, &[], "Count of currently active watchers.").placeholder(V2_STORE),
    etcd("etcd_debugging_store_writes_total", Counter, &["action"], "Total number of writes (e.g. set/compareAndDelete) seen by this member.").note(V2_API),
    etcd("etcd_disk_backend_commit_duration_seconds", Histogram, &[], "The latency distributions of commit called by backend.").note(SYNC),
    etcd("etcd_disk_backend_defrag_blocking_duration_seconds", Histogram, &[], "The latency distribution of the part of a backend defragmentation that blocks requests.").note(NOT_BLOCKING),
    etcd("etcd_disk_backend_defrag_duration_seconds", Histogram, &[], "The latency distribution of backend defragmentation."),
    etcd("etcd_disk_backend_snapshot_duration_seconds", Histogram, &[], "The latency distribution of backend snapshots."),
    etcd("etcd_disk_defrag_inflight", Gauge, &[], "Whether or not defrag is active on the member. 1 means active, 0 means not."),
    etcd("etcd_disk_wal_fsync_duration_seconds", Histogram, &[], "The latency distributions of fsync called by WAL."),
    etcd("etcd_disk_wal_write_bytes_total", Gauge, &[], "Total number of bytes written in WAL."),
    etcd("etcd_disk_wal_write_duration_seconds", Histogram, &[], "The latency distributions of write called by WAL."),
    etcd("etcd_grpc_proxy_cache_hits_total", Gauge, &[], "Total number of cache hits").placeholder(PROXY),
    etcd("etcd_grpc_proxy_cache_keys_total", Gauge, &[], "Total number of keys/ranges cached").placeholder(PROXY),
    etcd("etcd_grpc_proxy_cache_misses_total", Gauge, &[], "Total number of cache misses").placeholder(PROXY),
    etcd("etcd_grpc_proxy_events_coalescing_total", Counter, &[], "Total number of events coalescing").placeholder(PROXY),
    etcd("etcd_grpc_proxy_watchers_coalescing_total", Gauge, &[], "Total number of current watchers coalescing").placeholder(PROXY),
    etcd("etcd_mvcc_db_open_read_transactions", Gauge, &[], "The number of currently open read transactions").placeholder(NO_READ_TXN),
    etcd("etcd_mvcc_db_total_size_in_bytes", Gauge, &[], "Total size of the underlying database physically allocated in bytes.").note(ACCOUNTED),
    etcd("etcd_mvcc_db_total_size_in_use_in_bytes", Gauge, &[], "Total size of the underlying database logically in use in bytes."),
    etcd("etcd_mvcc_delete_total", Counter, &[], "Total number of deletes seen by this member."),
    etcd("etcd_mvcc_hash_duration_seconds", Histogram, &[], "The latency distribution of storage hash operation."),
    etcd("etcd_mvcc_hash_rev_duration_seconds", Histogram, &[], "The latency distribution of storage hash by revision operation."),
    etcd("etcd_mvcc_put_total", Counter, &[], "Total number of puts seen by this member."),
    etcd("etcd_mvcc_range_total", Counter, &[], "Total number of ranges seen by this member."),
    etcd("etcd_mvcc_txn_total", Counter, &[], "Total number of txns seen by this member."),
    etcd("etcd_network_active_peers", Gauge, &["Local", "Remote"], "The current number of active peer connections."),
    etcd("etcd_network_client_grpc_received_bytes_total", Counter, &[], "The total number of bytes received from grpc clients."),
    etcd("etcd_network_client_grpc_sent_bytes_total", Counter, &[], "The total number of bytes sent to grpc clients."),
    etcd("etcd_network_disconnected_peers_total", Counter, &["Local", "Remote"], "The total number of disconnected peers."),
    etcd("etcd_network_known_peers", Gauge, &["Local", "Remote"], "The current number of known peers."),
    etcd("etcd_network_peer_received_bytes_total", Counter, &["From"], "The total number of bytes received from peers."),
    etcd("etcd_network_peer_received_failures_total", Counter, &["From"], "The total number of receive failures from peers."),
    etcd("etcd_network_peer_round_trip_time_seconds", Histogram, &["To"], "Round-Trip-Time histogram between peers"),
    etcd("etcd_network_peer_sent_bytes_total", Counter, &["To"], "The total number of bytes sent to peers."),
    etcd("etcd_network_peer_sent_failures_total", Counter, &["To"], "The total number of send failures from peers."),
    etcd("etcd_network_server_stream_failures_total", Counter, &["API", "Type"], "The total number of stream failures from the local server."),
    etcd("etcd_network_snapshot_receive_failures", Counter, &["From"], "Total number of snapshot receive failures"),
    etcd("etcd_network_snapshot_receive_inflights_total", Gauge, &["From"], "Total number of inflight snapshot receives"),
    etcd("etcd_network_snapshot_receive_success", Counter, &["From"], "Total number of successful snapshot receives"),
    etcd("etcd_network_snapshot_receive_total_duration_seconds", Histogram, &["From"], "Total latency distributions of v3 snapshot receives"),
    etcd("etcd_network_snapshot_send_failures", Counter, &["To"], "Total number of snapshot send failures"),
    etcd("etcd_network_snapshot_send_inflights_total", Gauge, &["To"], "Total number of inflight snapshot sends"),
    etcd("etcd_network_snapshot_send_success", Counter, &["To"], "Total number of successful snapshot sends"),
    etcd("etcd_network_snapshot_send_total_duration_seconds", Histogram, &["To"], "Total latency distributions of v3 snapshot sends"),
    etcd("etcd_server_apply_duration_seconds", Histogram, &["op", "success", "version"], "The latency distributions of v2 apply called by backend."),
    etcd("etcd_server_client_requests_total", Counter, &["client_api_version", "type"], "The total number of client requests per client version."),
    etcd("etcd_server_feature_enabled", Gauge, &["name", "stage"], "Whether or not a feature is enabled. 1 is enabled, 0 is not."),
    etcd("etcd_server_go_version", Gauge, &["server_go_version"], "Which Go version server is running with. 1 for 'server_go_version' label with current version.").note(NO_GO),
    etcd("etcd_server_has_leader", Gauge, &[], "Whether or not a leader exists. 1 is existence, 0 is not."),
    etcd("etcd_server_health_failures", Counter, &[], "The total number of failed health checks"),
    etcd("etcd_server_health_success", Counter, &[], "The total number of successful health checks"),
    etcd("etcd_server_healthcheck", Gauge, &["name", "type"], "The result of each kind of healthcheck."),
    etcd("etcd_server_healthchecks_total", Counter, &["name", "status", "type"], "The total number of each kind of healthcheck."),
    etcd("etcd_server_heartbeat_send_failures_total", Counter, &[], "The total number of leader heartbeat send failures (likely overloaded from slow disk)."),
    etcd("etcd_server_id", Gauge, &["server_id"], "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID."),
    etcd("etcd_server_is_leader", Gauge, &[], "Whether or not this member is a leader. 1 if is, 0 otherwise."),
    etcd("etcd_server_is_learner", Gauge, &[], "Whether or not this member is a learner. 1 if is, 0 otherwise."),
    etcd("etcd_server_leader_changes_seen_total", Counter, &[], "The number of leader changes seen."),
    etcd("etcd_server_learner_promote_failures", Counter, &["Reason"], "The total number of failed learner promotions (likely learner not ready) while this member is leader."),
    etcd("etcd_server_learner_promote_successes", Counter, &[], "The total number of successful learner promotions while this member is leader."),
    etcd("etcd_server_proposals_applied_total", Gauge, &[], "The total number of consensus proposals applied."),
    etcd("etcd_server_proposals_committed_total", Gauge, &[], "The total number of consensus proposals committed."),
    etcd("etcd_server_proposals_failed_total", Counter, &[], "The total number of failed proposals seen."),
    etcd("etcd_server_proposals_pending", Gauge, &[], "The current number of pending proposals to commit."),
    etcd("etcd_server_quota_backend_bytes", Gauge, &[], "Current backend storage quota size in bytes."),
    etcd("etcd_server_range_duration_seconds", Histogram, &["success"], "The latency distributions of txn.Range"),
    etcd("etcd_server_read_indexes_failed_total", Counter, &[], "The total number of failed read indexes seen."),
    etcd("etcd_server_request_duration_seconds", Histogram, &["success", "type"], "Response latency distribution in seconds for each type."),
    etcd("etcd_server_slow_apply_total", Counter, &[], "The total number of slow apply requests (likely overloaded from slow disk)."),
    etcd("etcd_server_slow_read_indexes_total", Counter, &[], "The total number of pending read indexes not in sync with leader's or timed out read index requests."),
    etcd("etcd_server_snapshot_apply_in_progress_total", Gauge, &[], "1 if the server is applying the incoming snapshot. 0 if none."),
    etcd("etcd_server_version", Gauge, &["server_version"], "Which version is running. 1 for 'server_version' label with current version."),
    etcd("etcd_snap_db_fsync_duration_seconds", Histogram, &[], "The latency distributions of fsyncing .snap.db file"),
    etcd("etcd_snap_db_save_total_duration_seconds", Histogram, &[], "The total latency distributions of v3 snapshot save"),
    etcd("etcd_snap_fsync_duration_seconds", Histogram, &[], "The latency distributions of fsync called by snap."),
    etcd("go_gc_duration_seconds", Summary, &["quantile"], "A summary of the wall-time pause (stop-the-world) duration in garbage collection cycles.").placeholder(NO_GC),
    etcd("go_gc_gogc_percent", Gauge, &[], "Heap size target percentage configured by the user, otherwise 100. This value is set by the GOGC environment variable, and the runtime/debug.SetGCPercent function. Sourced from /gc/gogc:percent.").placeholder(NO_GC),
    etcd("go_gc_gomemlimit_bytes", Gauge, &[], "Go runtime memory limit configured by the user, otherwise math.MaxInt64. This value is set by the GOMEMLIMIT environment variable, and the runtime/debug.SetMemoryLimit function. Sourced from /gc/gomemlimit:bytes.").note("Always reports no limit."),
    etcd("go_goroutines", Gauge, &[], "Number of goroutines that currently exist.").note("Counts threads plus the tasks on connection threads."),
    etcd("go_info", Gauge, &["version"], "Information about the Go environment.").note(NO_GO),
    etcd("go_memstats_alloc_bytes", Gauge, &[], "Number of bytes allocated in heap and currently in use. Equals to /memory/classes/heap/objects:bytes.").note(RESIDENT),
    etcd("go_memstats_alloc_bytes_total", Counter, &[], "Total number of bytes allocated in heap until now, even if released already. Equals to /gc/heap/allocs:bytes.").placeholder(ALLOCATOR),
    etcd("go_memstats_buck_hash_sys_bytes", Gauge, &[], "Number of bytes used by the profiling bucket hash table. Equals to /memory/classes/profiling/buckets:bytes.").placeholder(NO_GC),
    etcd("go_memstats_frees_total", Counter, &[], "Total number of heap objects frees. Equals to /gc/heap/frees:objects + /gc/heap/tiny/allocs:objects.").placeholder(ALLOCATOR),
    etcd("go_memstats_gc_sys_bytes", Gauge, &[], "Number of bytes used for garbage collection system metadata. Equals to /memory/classes/metadata/other:bytes.").placeholder(NO_GC),
    etcd("go_memstats_heap_alloc_bytes", Gauge, &[], "Number of heap bytes allocated and currently in use, same as go_memstats_alloc_bytes. Equals to /memory/classes/heap/objects:bytes.").note(RESIDENT),
    etcd("go_memstats_heap_idle_bytes", Gauge, &[], "Number of heap bytes waiting to be used. Equals to /memory/classes/heap/released:bytes + /memory/classes/heap/free:bytes.").note(IDLE),
    etcd("go_memstats_heap_inuse_bytes", Gauge, &[], "Number of heap bytes that are in use. Equals to /memory/classes/heap/objects:bytes + /memory/classes/heap/unused:bytes").note(RESIDENT),
    etcd("go_memstats_heap_objects", Gauge, &[], "Number of currently allocated objects. Equals to /gc/heap/objects:objects.").placeholder(ALLOCATOR),
    etcd("go_memstats_heap_released_bytes", Gauge, &[], "Number of heap bytes released to OS. Equals to /memory/classes/heap/released:bytes.").note(IDLE),
    etcd("go_memstats_heap_sys_bytes", Gauge, &[], "Number of heap bytes obtained from system. Equals to /memory/classes/heap/objects:bytes + /memory/classes/heap/unused:bytes + /memory/classes/heap/released:bytes + /memory/classes/heap/free:bytes.").note("Private writable memory mappings."),
    etcd("go_memstats_last_gc_time_seconds", Gauge, &[], "Number of seconds since 1970 of last garbage collection.").placeholder(NO_GC),
    etcd("go_memstats_mallocs_total", Counter, &[], "Total number of heap objects allocated, both live and gc-ed. Semantically a counter version for go_memstats_heap_objects gauge. Equals to /gc/heap/allocs:objects + /gc/heap/tiny/allocs:objects.").placeholder(ALLOCATOR),
    etcd("go_memstats_mcache_inuse_bytes", Gauge, &[], "Number of bytes in use by mcache structures. Equals to /memory/classes/metadata/mcache/inuse:bytes.").placeholder(NO_GC),
    etcd("go_memstats_mcache_sys_bytes", Gauge, &[], "Number of bytes used for mcache structures obtained from system. Equals to /memory/classes/metadata/mcache/inuse:bytes + /memory/classes/metadata/mcache/free:bytes.").placeholder(NO_GC),
    etcd("go_memstats_mspan_inuse_bytes", Gauge, &[], "Number of bytes in use by mspan structures. Equals to /memory/classes/metadata/mspan/inuse:bytes.").placeholder(NO_GC),
    etcd("go_memstats_mspan_sys_bytes", Gauge, &[], "Number of bytes used for mspan structures obtained from system. Equals to /memory/classes/metadata/mspan/inuse:bytes + /memory/classes/metadata/mspan/free:bytes.").placeholder(NO_GC),
    etcd("go_memstats_next_gc_bytes", Gauge, &[], "Number of heap bytes when next garbage collection will take place. Equals to /gc/heap/goal:bytes.").placeholder(NO_GC),
    etcd("go_memstats_other_sys_bytes", Gauge, &[], "Number of bytes used for other system allocations. Equals to /memory/classes/other:bytes.").placeholder(NO_GC),
    etcd("go_memstats_stack_inuse_bytes", Gauge, &[], "Number of bytes obtained from system for stack allocator in non-CGO environments. Equals to /memory/classes/heap/stacks:bytes.").note(STACK),
    etcd("go_memstats_stack_sys_bytes", Gauge, &[], "Number of bytes obtained from system for stack allocator. Equals to /memory/classes/heap/stacks:bytes + /memory/classes/os-stacks:bytes.").note(STACK),
    etcd("go_memstats_sys_bytes", Gauge, &[], "Number of bytes obtained from system. Equals to /memory/classes/total:byte.").note("Private writable memory mappings plus the main thread's stack."),
    etcd("go_sched_gomaxprocs_threads", Gauge, &[], "The current runtime.GOMAXPROCS setting, or the number of operating system threads that can execute user-level Go code simultaneously. Sourced from /sched/gomaxprocs:threads.").note("The number of usable CPUs."),
    etcd("go_threads", Gauge, &[], "Number of OS threads created.").note("The current number of threads."),
    etcd("grpc_server_handled_total", Counter, &["grpc_code", "grpc_method", "grpc_service", "grpc_type"], "Total number of RPCs completed on the server, regardless of success or failure."),
    etcd("grpc_server_handling_seconds", Histogram, &["grpc_method", "grpc_service", "grpc_type"], "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.").note("Only with `--metrics=extensive`."),
    etcd("grpc_server_msg_received_total", Counter, &["grpc_method", "grpc_service", "grpc_type"], "Total number of RPC stream messages received on the server."),
    etcd("grpc_server_msg_sent_total", Counter, &["grpc_method", "grpc_service", "grpc_type"], "Total number of gRPC stream messages sent by the server."),
    etcd("grpc_server_started_total", Counter, &["grpc_method", "grpc_service", "grpc_type"], "Total number of RPCs started on the server."),
    etcd("os_fd_limit", Gauge, &[], "The file descriptor limit."),
    etcd("os_fd_used", Gauge, &[], "The number of used file descriptors."),
    etcd("process_cpu_seconds_total", Counter, &[], "Total user and system CPU time spent in seconds."),
    etcd("process_max_fds", Gauge, &[], "Maximum number of open file descriptors."),
    etcd("process_network_receive_bytes_total", Counter, &[], "Number of bytes received by the process over the network."),
    etcd("process_network_transmit_bytes_total", Counter, &[], "Number of bytes sent by the process over the network."),
    etcd("process_open_fds", Gauge, &[], "Number of open file descriptors."),
    etcd("process_resident_memory_bytes", Gauge, &[], "Resident memory size in bytes."),
    etcd("process_start_time_seconds", Gauge, &[], "Start time of the process since unix epoch in seconds."),
    etcd("process_virtual_memory_bytes", Gauge, &[], "Virtual memory size in bytes."),
    etcd("process_virtual_memory_max_bytes", Gauge, &[], "Maximum amount of virtual memory available in bytes."),
    etcd("promhttp_metric_handler_requests_in_flight", Gauge, &[], "Current number of scrapes being served."),
    etcd("promhttp_metric_handler_requests_total", Counter, &["code"], "Total number of scrapes by HTTP status code."),
    own("quorate_audit_dropped_lines_total", Counter, &[], "The total number of dropped audit log lines.").note("Only with `--audit-log`."),
    own("quorate_backend_damaged_values", Gauge, &[], "Number of stored values that are known to be damaged."),
    own("quorate_backend_file_bytes", Gauge, &[], "Space that the database file takes on the disk, in bytes."),
    own("quorate_backend_flush_duration_seconds", Histogram, &[], "The latency distribution of flushes of applied entries to the database file."),
    own("quorate_backup_base_age_seconds", Gauge, &[], "Age of the newest base snapshot in the archive.").note(BACKUP),
    own("quorate_backup_breaks_total", Counter, &[], "The total number of times this member found that an object needed to restore the latest revision was missing or unusable.").note(BACKUP),
    own("quorate_backup_failing", Gauge, &[], "Whether this member's last archive request or deletion failed, or its key file is missing a key that is in use. 1 if so, 0 otherwise.").note(BACKUP),
    own("quorate_backup_failures_total", Counter, &[], "The total number of failed attempts to reach or write to the archive.").note(BACKUP),
    own("quorate_backup_gaps_total", Counter, &[], "The total number of archive gaps after which this member uploaded a new base snapshot.").note(BACKUP),
    own("quorate_backup_lag_seconds", Gauge, &[], "Age of the oldest applied entry that cannot be restored from the archive; 0 if there is none.").note(BACKUP),
    own("quorate_backup_needs_timeline", Gauge, &["timeline"], "1 on the archive writer if restoring its timeline requires --timeline. Absent otherwise.").note(BACKUP),
    own("quorate_backup_newest_entry_age_seconds", Gauge, &[], "Age of the newest entry in the archive. Also grows while the cluster is idle.").note(BACKUP),
    own("quorate_backup_rehearsal_duration_seconds", Gauge, &[], "Duration of the last successful restore rehearsal.").note(REHEARSAL),
    own("quorate_backup_rehearsal_failing", Gauge, &[], "Whether this member's last restore rehearsal failed or lacked free space. 1 if so, 0 otherwise.").note(REHEARSAL),
    own("quorate_backup_rehearsal_last_time_seconds", Gauge, &[], "Unix time of the last successful restore rehearsal; 0 if this member knows of none.").note(REHEARSAL),
    own("quorate_backup_requests_total", Counter, &[], "The total number of requests to the backup store.").note(BACKUP),
    own("quorate_backup_revision", Gauge, &[], "The newest revision that can be restored from the archive.").note(BACKUP),
    own("quorate_backup_sent_bytes_total", Counter, &[], "The total number of bytes sent to the backup store.").note(BACKUP),
    own("quorate_backup_writer", Gauge, &[], "Whether this member is the archive writer. 1 if so, 0 otherwise.").note(BACKUP),
    own("quorate_certificate_expiry_days", Gauge, &["file"], "Days until the first certificate in the file expires."),
    own("quorate_disk_free_bytes", Gauge, &["dir"], "Free space on the disk that holds the data directory or the WAL, in bytes."),
    own("quorate_disk_size_bytes", Gauge, &["dir"], "Size of the disk that holds the data directory or the WAL, in bytes."),
    own("quorate_foreign_peers", Gauge, &["kind"], "For kind=history, the number of running members with a different lineage. For kind=cluster, 1 while a member of another cluster contacts this member or occupies a peer's address."),
    own("quorate_grpc_proxy_upstream_watchers", Gauge, &[], "Number of watchers that the proxy has open on members.").note("Only on `grpc-proxy`."),
    own("quorate_ignored_peer_up", Gauge, &["id", "url"], "Whether a peer with a different lineage is running. 1 if so, 0 once it has stopped.").note("Only if such a peer exists."),
    own("quorate_limit_reached_prefixes", Gauge, &["mode", "prefix", "rule"], "Number of prefixes that have reached a limit, by rule. For rule=quota-guard, the number reported by the quota guard. With --metrics-with-prefixes, the prefix label shows one of them.").note(LIMITS),
    own("quorate_limit_refused_writes_total", Counter, &["rule"], "The total number of writes rejected by a limit rule.").note(LIMITS),
    own("quorate_limit_usage_ratio", Gauge, &["resource", "rule"], "Usage of a rule's fullest prefix as a fraction of its limit.").note(LIMITS),
    own("quorate_limits_file_failing", Gauge, &[], "Whether --limits-file failed to reload, leaving the previous rules in effect. 1 if so, 0 otherwise."),
    own("quorate_limits_info", Gauge, &["guard", "rules"], "The --quota-guard mode and a digest of the active rules (or none). Always 1."),
    own("quorate_long_turns_total", Counter, &["loop"], "The total number of turns of the Raft loop or of a connection thread that took more than 100 ms."),
    own("quorate_longest_turn_seconds", Gauge, &["loop"], "Longest turn of the Raft loop or of a connection thread in the last one to two minutes; 0 if all took less than 1 ms."),
    own("quorate_pass_progress_percent", Gauge, &["pass"], "Estimated progress of each kind of pass over the database that has run for 10 to 20 seconds or longer."),
    own("quorate_recovery_awaited_members", Gauge, &[], "Number of members that have yet to join this one after it has become the survivor."),
    own("quorate_refused_writes_total", Counter, &["client", "reason"], "The total number of writes rejected by admission control, by client and reason."),
    own("quorate_repair_last_time_seconds", Gauge, &["fault"], "Unix time of this member's last repair; 0 if there was none."),
    own("quorate_repair_sending", Gauge, &[], "Whether this member is sending its state to repair another member. 1 if so, 0 otherwise."),
    own("quorate_scrub_findings", Gauge, &[], "Number of damaged files found by the last scrub since startup."),
    own("quorate_scrub_last_time_seconds", Gauge, &[], "Unix time at which the last full scrub finished; 0 if there was none."),
    own("quorate_server_data_kept", Gauge, &[], "Whether the cluster has confirmed that it has all data of this member, whose files are lost. 1 if so, 0 otherwise."),
    own("quorate_server_files_lost", Gauge, &[], "Whether a path no longer leads to this member's open WAL or database. 1 if so, 0 otherwise."),
    own("quorate_server_lagging", Gauge, &[], "Whether this member does not keep up with its leader. 1 if so, 0 otherwise."),
    own("quorate_server_peer_revision", Gauge, &[], "Highest revision that a peer with this member's data has reported since this member lost its files; 0 otherwise."),
    own("quorate_server_quota_nearly_full", Gauge, &[], "Whether the database uses 90% of its quota or more. 1 if it does, 0 otherwise."),
    own("quorate_server_read_replica", Gauge, &[], "Whether this member was started with --read-replica. 1 if so, 0 otherwise."),
    own("quorate_setting_info", Gauge, &["name", "value"], "Settings that should be the same on all members. Always 1."),
    own("quorate_shadow_comparison_last_time_seconds", Gauge, &[], "Unix time of the last hash comparison that matched the source cluster; 0 if there was none.").note(SHADOW),
    own("quorate_shadow_comparison_overdue", Gauge, &[], "Whether no hash comparison has matched for three times --shadow-compare-interval (at least ten minutes). 1 if so, 0 otherwise.").note(SHADOW),
    own("quorate_shadow_comparisons_total", Counter, &[], "The total number of hash comparisons that matched the source cluster.").note(SHADOW),
    own("quorate_shadow_copies_total", Counter, &[], "The total number of times the shadow loaded a snapshot from the source cluster.").note(SHADOW),
    own("quorate_shadow_lacks_passwords", Gauge, &[], "Whether the source may have new users or passwords that the shadow has not copied yet.").note(SHADOW),
    own("quorate_shadow_lag_revisions", Gauge, &[], "Number of revisions by which the shadow lags behind the last known revision of the source cluster.").note(SHADOW),
    own("quorate_shadow_lag_seconds", Gauge, &[], "Time since the shadow was last confirmed to be up to date. The source cluster is polled every 0.4 seconds.").note(SHADOW),
    own("quorate_shadow_quota_usage_ratio", Gauge, &[], "Database size in use as a fraction of the quota that applies after promotion; 0 without a quota. Promotion is rejected at 1 or above.").note(SHADOW),
    own("quorate_shadow_source_info", Gauge, &["cluster_id", "endpoints"], "The ID and endpoints of the source cluster. Always 1.").note(SHADOW),
    own("quorate_shadow_state", Gauge, &["state"], "1 for the shadow's current state, 0 for the others. The states are following, disconnected, copying, stopped and promoting.").note(SHADOW),
    own("quorate_unserved_calls_total", Counter, &["work"], "The total number of requests that ended while waiting for a CPU, by type of work."),
    own("quorate_watch_lag_seconds", Gauge, &[], "Longest time for which a watcher has been waiting to be sent a revision; 0 if all watchers keep up."),
];

/// Returns the metric with a name.
pub(crate) fn find(name: &str) -> Option<&'static Family> {
    let at = FAMILIES.binary_search_by(|family| family.name.cmp(name));
    FAMILIES.get(at.ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::family::Origin;

    #[test]
    fn metric_families_are_sorted_for_binary_search() {
        assert!(FAMILIES.is_sorted_by(|a, b| a.name < b.name));
        assert_eq!(find("etcd_mvcc_put_total").unwrap().kind, Counter);
        assert!(find("etcd_mvcc_put").is_none());
    }

    #[test]
    fn only_own_metrics_begin_with_quorate() {
        for Family { name, origin, .. } in FAMILIES {
            assert_eq!(
                name.starts_with("quorate_"),
                *origin == Origin::Own,
                "{name}"
            );
        }
    }
}
