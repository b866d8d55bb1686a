//! Flags that several commands have.

use crate::cli::flags::{Flag, Group};

pub(crate) const BACKUP_CA_FILE: Flag<String> =
    Flag::new("backup-ca-file", "CA bundle for verifying the S3 server");
pub(crate) const BACKUP_ENDPOINT: Flag<String> = Flag::new(
    "backup-endpoint",
    "URL of an S3-compatible server (default: Amazon S3)",
);
pub(crate) const BACKUP_INSTANCE_CREDENTIALS: Flag<bool> = Flag::new(
    "backup-instance-credentials",
    "get credentials from the cloud's instance metadata service",
);
pub(crate) const BACKUP_KEY_FILE: Flag<String> =
    Flag::new("backup-key-file", "key file for an encrypted archive");
pub(crate) const BACKUP_PROXY: Flag<String> =
    Flag::new("backup-proxy", "HTTP proxy for requests to the S3 server");
pub(crate) const BACKUP_REGION: Flag<String> = Flag::new("backup-region", "S3 bucket region");
pub(crate) const BACKUP_URL: Flag<String> = Flag::new("backup-url", "alias for --url");
pub(crate) const BACKUP_VIRTUAL_HOSTED: Flag<bool> = Flag::new(
    "backup-virtual-hosted",
    "use virtual-hosted-style S3 URLs (BUCKET.HOST)",
);
pub(crate) const CONSISTENCY: Flag<String> =
    Flag::new("consistency", "Linearizable(l) or Serializable(s)").default("l");
pub(crate) const CRD: Flag<Vec<String>> = Flag::new(
    "crd",
    "select a Kubernetes CustomResourceDefinition, such as widgets.example.com, with its objects",
);
pub(crate) const DATA_DIR: Flag<String> =
    Flag::new("data-dir", "data directory of a stopped member");
pub(crate) const ETCD_PREFIX: Flag<String> = Flag::new(
    "etcd-prefix",
    "the --etcd-prefix of the Kubernetes API server",
)
.default("/registry");
pub(crate) const EXACT: Flag<bool> = Flag::new("exact", "select one key instead of a prefix");
pub(crate) const EXCEPT_REVISIONS: Flag<String> = Flag::new(
    "except-revisions",
    "with --only-deleted, leave out the deletions in these revisions, such as 81,95-97",
);
pub(crate) const FROM_KEY: Flag<bool> =
    Flag::new("from-key", "match all keys from the given key onward");
pub(crate) const FROM_SNAPSHOT: Flag<String> = Flag::new(
    "from-snapshot",
    "read the keys from this snapshot file; --to-revision then refers to the file",
);
pub(crate) const LIMIT: Flag<i64> = Flag::new("limit", "maximum number of results").default("20");
pub(crate) const NAMESPACE: Flag<Vec<String>> = Flag::new(
    "namespace",
    "select a Kubernetes namespace with its objects",
)
.short(b'n');
pub(crate) const ONLY_DELETED: Flag<bool> = Flag::new(
    "only-deleted",
    "only bring back deleted keys, and leave other changes alone",
);
pub(crate) const PREFIX: Flag<bool> = Flag::new("prefix", "match all keys with the given prefix");
pub(crate) const PREFIX_HEX: Flag<String> = Flag::new(
    "prefix-hex",
    "prefix in hexadecimal, instead of the argument",
);
pub(crate) const PREV_KV: Flag<bool> = Flag::new("prev-kv", "return previous key-values");
pub(crate) const SHOW_MANAGED_FIELDS: Flag<bool> = Flag::new(
    "show-managed-fields",
    "show managedFields in Kubernetes objects",
);
pub(crate) const SHOW_SECRETS: Flag<bool> =
    Flag::new("show-secrets", "show the data of decoded Secrets");
pub(crate) const SKIP_DIGEST_CHECK: Flag<bool> = Flag::new(
    "skip-digest-check",
    "continue even if replaying an entry gives a different result than the original",
);
pub(crate) const TIMELINE: Flag<String> =
    Flag::new("timeline", "timeline ID, as shown by `backup list`");
pub(crate) const TO_REVISION: Flag<i64> = Flag::new("to-revision", "target revision");
pub(crate) const TO_TIME: Flag<String> = Flag::new(
    "to-time",
    "target time, such as '2026-12-26 14:05', '2026-12-26 14:05 +01:00' or '10m ago'",
);
pub(crate) const UNTIL_REVISION: Flag<i64> = Flag::new(
    "until-revision",
    "undo only changes up to this revision, and skip keys that changed later",
);
pub(crate) const URL: Flag<String> = Flag::new(
    "url",
    "archive URL: s3://BUCKET/PREFIX or file:///DIR (default: ETCD_BACKUP_URL)",
);
pub(crate) const WHOLE_CLUSTER: Flag<bool> =
    Flag::new("cluster", "use the endpoints of all members");
pub(crate) const YES: Flag<bool> = Flag::new("yes", "skip the confirmation prompt");

/// The flags that lead to the archive.
pub(crate) const ARCHIVE_FLAGS: Group = Group(&[
    &BACKUP_CA_FILE,
    &BACKUP_ENDPOINT,
    &BACKUP_INSTANCE_CREDENTIALS,
    &BACKUP_KEY_FILE,
    &BACKUP_PROXY,
    &BACKUP_REGION,
    &BACKUP_URL,
    &BACKUP_VIRTUAL_HOSTED,
    &URL,
]);
