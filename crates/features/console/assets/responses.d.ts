// Responses of the API. `src/api.rs` lists the calls.

interface Session { source: string; user: string; connection_flags: string | null; has_login: boolean; allows_edits: boolean; release: string }

type Counter = "reads" | "puts" | "deletions" | "events" | "received_bytes" | "sent_bytes" | "cpu_seconds";
type Histogram = "request" | "log_sync" | "round_trip";
type Bucket = [bound: number | null, count: number];
interface MemberStatus {
  is_leader: boolean; leader: string; version: string; term: number; revision: number; lag_entries: number;
  file_bytes: number; used_bytes: number; quota_bytes: number; errors: string[];
}
interface Member {
  id: string; name: string; client_urls: string[]; peer_urls: string[]; is_learner: boolean; is_only_connected: boolean;
  release: string | null; error: string | null; status: MemberStatus | null; memory_bytes: number | null; watchers: number | null; keys: number | null;
  counters: Record<Counter, number | null>; histograms: Record<Histogram, Bucket[] | null>;
}
type Severity = "ok" | "warning" | "critical";
interface Verdict { severity: Severity; text: string; remedy: string; command: string | null; is_of_shadow?: boolean; source?: string | null }
interface Finding { check: string; severity: Severity; member: string; problem: string; remedy: string; command: string | null }
interface Doctor {
  verdict: Verdict; has_quorum: boolean | null; voters: number; healthy_voters: number; tolerated_failures: number | null;
  notes: string[]; findings: Finding[];
}
interface ShadowStatus {
  state: string; revision: number; source_revision: number; source_endpoints: string[];
  now_unix_ms: number; complete_unix_ms: number; compared_unix_ms: number; compared_revision: number;
}
interface Cluster { unix_ms: number; cluster_id: string; members: Member[]; doctor: Doctor; shadow: ShadowStatus | null }

interface SpaceNode {
  name: string; kind: "prefix" | "key" | "rest"; children?: SpaceNode[];
  keys: number; live_bytes: number; history_bytes: number; growth_bytes: number; written_bytes: number;
}
interface Amounts { live_bytes: number; keys: number; history_bytes: number }
interface Limited { prefix: string; rule: string; is_enforced: boolean; used: Amounts; limits: Amounts; reached: keyof Amounts | null }
interface Space {
  root: SpaceNode; rows: SpaceNode[]; has_history: boolean; window_ms: number; revision: number; file_bytes: number; free_bytes: number;
  quota_bytes: number; is_full: boolean; limits: Limited[];
}

interface Counts { reads: number; writes: number; bytes: number; scanned: number; events: number }
interface Client { user: string; address: string; library: string }
type Row<T> = Counts & { item: T };
interface LaggingWatcher { client: Client; keys: string; revisions: number }
interface Traffic {
  total: Counts; keys: Row<string>[]; prefixes: Row<string>[]; clients: Row<Client>[]; connections: Row<Client>[];
  lagging_watchers: LaggingWatcher[]; error: number; is_sampled: boolean; missing: string[];
}
interface Heat {
  unix_ms: number; column_ms: number; columns_max: number; prefixes: (string | null)[];
  columns: { unix_ms: number; sums: Counts[] }[]; missing: string[];
}

type Stage = "admission" | "log_sync" | "quorum" | "apply" | "read_index" | "read" | "send";
interface SlowCall {
  unix_ms: number; took_us: number; stages_us: Record<Stage, number>; member: string; method: string; keys: string;
  client: Client; response_bytes: number; result: string;
}

interface KeyEntry { name: string; keys?: number; revision?: number; version?: number }
interface KeyLevel { entries: KeyEntry[]; keys: number; next: string | null }
interface Value { format: "kubernetes" | "json" | "text" | "binary"; text: string; bytes: number; has_hidden_data: boolean; is_cut: boolean; manager: string | null }
interface Author { user: string; address: string; method: string }
type DiffLine = [sign: "+" | "-" | " " | "@", text: string];
interface Version {
  revision: number; unix_ms: number | null; change: "created" | "changed" | "deleted"; version: number; lease: string | null;
  value: Value | null; author: Author | null; diff: DiffLine[] | null; diff_note: string | null; is_diff_cut: boolean; is_omitted: boolean;
}
interface KeyHistory {
  editable_text: string | null; versions: Version[]; has_more: boolean; has_deletions: boolean; compact_revision: number; undo: string | null;
}
interface PreviewedDeletion { unix_ms: number | null; revisions: string; keys: number; first_keys: string[]; command: string | null }
interface Change { key: string; revision: number; is_deletion: boolean }
interface Changes { revision: number; changes: Change[]; has_gap: boolean }

interface Lease { id: string; remaining_s: number; granted_s: number; keys: number; first_keys: string[] }
interface User { name: string; roles: string[]; role_count: number }
interface Role { name: string; permissions: { type: string; keys: string }[]; permission_count: number }
interface Restorable { cluster_id: string; timeline: string; revisions: [number, number]; unix_ms: [number, number]; note: string }
interface Backups { url: string; bytes: number; ranges: Restorable[]; problems: string[]; rehearsed_ms: [number, number] | null }

interface Access { is_root: boolean; may_write: boolean; ranges: string[] }
interface DeletionExtent { keys: number; prefixes: { prefix: string; keys: number }[] }
interface ClusterEvent { unix_ms: number; kind: string; text: string; command: string; members: string[]; deletion: DeletionExtent | null }
interface Sample {
  unix_ms: number; reads: number; writes: number; bytes: number; request_p99: number; log_sync_p99: number; cpu: number;
  memory_bytes: number; database_bytes: number; round_trip_p99: number;
}
interface MemberDay { name: string; samples: Sample[]; periods: { unix_ms: number; clients: (Client & Counts)[] }[] }

interface Responses {
  access: Access;
  day: { events: ClusterEvent[]; members: MemberDay[]; missing: string[] };
  deletion: { unix_ms: number; text: string; is_back: boolean } | null;
  value: { base64: string };
  compare: { diff: DiffLine[]; is_same: boolean; is_cut: boolean };
  deleted: { keys: { name: string; revision: number; unix_ms: number }[]; next: string | null };
  undo: { deletions: PreviewedDeletion[]; is_complete: boolean };
  restore: { revision: number };
  session: Session;
  login: { token: string };
  verdict: Verdict | null;
  cluster: Cluster;
  space: Space;
  traffic: Traffic;
  heat: Heat;
  slow: { calls: SlowCall[]; missing: string[] };
  keys: KeyLevel;
  search: { keys: string[]; searched: number; next: string | null };
  history: KeyHistory;
  changes: Changes;
  put: { revision: number };
  delete: { revision: number };
  leases: { count: number; page_size: number; leases: Lease[] };
  users: { is_enabled: boolean; users: User[]; roles: Role[]; user_count: number; role_count: number };
  backups: Backups | null;
}
