//! Requests to `/v2/keys`.
use bytes::Bytes;

use crate::form::Form;
use crate::{Action, Error, ErrorCode, KeyPath};

pub(crate) const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Request to `/v2/keys`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRequest {
    /// Its operation.
    pub call: Call,
    /// True if it has `recursive=true`, which needs a permission for a whole subtree.
    pub is_recursive: bool,
    /// True if the response to a successful write has only the action (`noValueOnSuccess`).
    pub omits_nodes: bool,
}

/// Read, watch or write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Reads a node.
    Get {
        /// Path of the node.
        path: KeyPath,
        /// True if the read must be linearizable.
        is_quorum: bool,
    },
    /// Waits for changes.
    Watch(Watch),
    /// Changes the tree.
    Write(Write),
}

/// Request to wait for changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// Path of the watched node, which need not exist.
    pub path: KeyPath,
    /// True if changes below the node count too.
    pub is_recursive: bool,
    /// True if the watch continues after its first event.
    pub is_stream: bool,
    /// First index that counts; 0 for the next one.
    pub wait_index: u64,
}

/// Request to change the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Path of the node; for [`Operation::CreateInOrder`] that of its parent.
    pub path: KeyPath,
    /// Kind of the change.
    pub operation: Operation,
    /// New value of a file.
    pub value: Bytes,
    /// True if a directory is created, or may be deleted.
    pub is_dir: bool,
    /// Time to live; `None` makes the node permanent.
    pub ttl_s: Option<u64>,
    /// True if the value stays and no watch sees the change. A creation ignores it.
    pub is_refresh: bool,
}

/// Kind of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates a node, or replaces a file.
    Set,
    /// Creates a node that must not exist.
    Create,
    /// Creates a child whose name is a growing number.
    CreateInOrder,
    /// Changes a node that must exist.
    Update,
    /// Changes a file if the condition holds.
    CompareAndSwap(Condition),
    /// Deletes a file or an empty directory.
    Delete,
    /// Deletes a node with all below it.
    DeleteRecursively,
    /// Deletes a file if the condition holds.
    CompareAndDelete(Condition),
}

/// Condition for the change of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// Required value; empty for any.
    pub value: Bytes,
    /// Required modified index; 0 for any.
    pub index: u64,
}

impl KeyRequest {
    /// Parses a request. `path` is the decoded path after `/v2/keys`, and `form` is the body if it is a form.
    ///
    /// Source: etcd v3.4.16 etcdserver/api/v2http/client.go `parseKeyRequest`, also for the order of the checks.
    ///
    /// # Errors
    /// The first invalid parameter, or a path that exceeds a limit.
    pub fn parse(method: &str, path: &[u8], query: &[u8], form: &[u8]) -> Result<Self, Error> {
        let form = Form::parse(form, query)?;
        let index = form.number("prevIndex", ErrorCode::IndexNotNumber)?;
        let wait_index = form.number("waitIndex", ErrorCode::IndexNotNumber)?;
        let is_recursive = form.switch("recursive")?;
        // Listings are always sorted, so this parameter is only validated.
        form.switch("sorted")?;
        let is_wait = form.switch("wait")?;
        let is_dir = form.switch("dir")?;
        let is_quorum = form.switch("quorum")?;
        let is_stream = form.switch("stream")?;
        if is_wait && method != "GET" {
            let cause = r#""wait" can only be used with GET requests"#;
            return Err(Error::key(ErrorCode::InvalidField, cause));
        }
        if form.text("prevValue").is_some_and(<[u8]>::is_empty) {
            let cause = r#""prevValue" cannot be empty"#;
            return Err(Error::key(ErrorCode::PrevValueRequired, cause));
        }
        let omits_nodes = form.switch("noValueOnSuccess")?;
        let ttl_s = match form.text("ttl") {
            Some(b"") => None,
            _ => form.number("ttl", ErrorCode::TtlNotNumber)?,
        };
        let must_exist = form.boolean("prevExist", "")?;
        let is_refresh = parse_refresh(&form, ttl_s)?;
        let path = KeyPath::parse(path)?;
        let bytes = |name| Bytes::copy_from_slice(form.text(name).unwrap_or_default());
        let condition = Condition {
            value: bytes("prevValue"),
            index: index.unwrap_or(0),
        };
        let call = match Operation::select(method, must_exist, condition, is_recursive) {
            Some(operation) => Call::Write(Write {
                path,
                operation,
                value: bytes("value"),
                is_dir,
                ttl_s,
                is_refresh,
            }),
            // As in etcd, `quorum=true` takes precedence over `wait=true`.
            None if is_wait && !is_quorum => Call::Watch(Watch {
                path,
                is_recursive,
                is_stream,
                wait_index: wait_index.unwrap_or(0),
            }),
            None => Call::Get { path, is_quorum },
        };
        Ok(Self {
            call,
            is_recursive,
            omits_nodes: omits_nodes && matches!(method, "PUT" | "POST"),
        })
    }
}

/// Parses the parameter `refresh`, and checks that a refresh has a TTL and no value.
fn parse_refresh(form: &Form<'_>, ttl_s: Option<u64>) -> Result<bool, Error> {
    let is_refresh = form.boolean("refresh", "")?.unwrap_or(false);
    if is_refresh && form.text("value").is_some_and(|value| !value.is_empty()) {
        let cause = "A value was provided on a refresh";
        return Err(Error::key(ErrorCode::RefreshValue, cause));
    }
    if is_refresh && ttl_s.is_none() {
        return Err(Error::key(
            ErrorCode::RefreshTtlRequired,
            "No TTL value set",
        ));
    }
    Ok(is_refresh)
}

impl Operation {
    /// Returns the operation for an HTTP method and its parameters; `must_exist` is `prevExist`. Returns `None` for a
    /// read.
    ///
    /// Source: etcd v3.4.16 etcdserver/apply_v2.go `Put`, `Delete`.
    pub fn select(
        method: &str,
        must_exist: Option<bool>,
        condition: Condition,
        is_recursive: bool,
    ) -> Option<Self> {
        let has_condition = condition != Condition::default();
        Some(match (method, must_exist) {
            ("POST", _) => Self::CreateInOrder,
            ("PUT", Some(false)) => Self::Create,
            ("PUT", _) if has_condition => Self::CompareAndSwap(condition),
            ("PUT", Some(true)) => Self::Update,
            ("PUT", None) => Self::Set,
            ("DELETE", _) if has_condition => Self::CompareAndDelete(condition),
            ("DELETE", _) if is_recursive => Self::DeleteRecursively,
            ("DELETE", _) => Self::Delete,
            _ => return None,
        })
    }

    /// Returns the action of its event.
    pub fn action(&self) -> Action {
        match self {
            Self::Set => Action::Set,
            Self::Create | Self::CreateInOrder => Action::Create,
            Self::Update => Action::Update,
            Self::CompareAndSwap(_) => Action::CompareAndSwap,
            Self::Delete | Self::DeleteRecursively => Action::Delete,
            Self::CompareAndDelete(_) => Action::CompareAndDelete,
        }
    }
}

impl Write {
    /// Returns the time at which the node expires; `None` without a TTL. Differs from etcd: a time after the year 2262 does not
    /// overflow.
    pub(crate) fn expiration_ns(&self, now_ns: i64) -> Option<i64> {
        let ttl_s = i64::try_from(self.ttl_s?).unwrap_or(i64::MAX);
        Some(now_ns.saturating_add(ttl_s.saturating_mul(NANOS_PER_SECOND)))
    }
}

impl Condition {
    /// Compares a file's value and modified index with the condition. Returns the text of the differences, if any.
    pub(crate) fn mismatch(&self, value: &[u8], index: u64) -> Option<Vec<u8>> {
        let mut parts = Vec::new();
        if !self.value.is_empty() && self.value != value {
            parts.push([b"[", &self.value[..], b" != ", value, b"]"].concat());
        }
        if self.index != 0 && self.index != index {
            parts.push(format!("[{} != {index}]", self.index).into_bytes());
        }
        (!parts.is_empty()).then(|| parts.join(&b' '))
    }
}
