//! Responses in the form of the recordings, without the parts that differ between runs.

use serde_json::{Map, Value, json};

use crate::http1::Response;

/// Fields with an index. A recording has `iN`, counted from the index at its start.
pub(super) const INDEXES: [&str; 3] = ["modifiedIndex", "createdIndex", "index"];
/// Fields whose texts differ between servers.
const OPAQUE: [&str; 6] = [
    "id",
    "name",
    "leader",
    "uptime",
    "etcdserver",
    "etcdcluster",
];
/// Paths whose responses are about the server itself.
const ADMIN_PATHS: [&str; 5] = [
    "/version",
    "/health",
    "/v2/stats",
    "/v2/members",
    "/v2/machines",
];
const ID_HEADERS: [(&str, &str); 3] = [
    ("cluster", "X-Etcd-Cluster-Id"),
    ("raft", "X-Raft-Index"),
    ("term", "X-Raft-Term"),
];

/// Masks the responses of one recording.
pub(super) struct Mask {
    base_index: i64,
    /// Last response of `/v2/stats/store`.
    counters: Value,
}

impl Mask {
    pub(super) fn new(base_index: i64) -> Self {
        Self {
            base_index,
            counters: Value::Null,
        }
    }

    /// Masks a response. `shown` is a list of header fields to keep, or null.
    pub(super) fn response(&mut self, target: &str, shown: &Value, response: &Response) -> Value {
        let mut out = json!({ "status": response.status });
        if let Some(index) = response.header("X-Etcd-Index") {
            out["index"] = self.index(index.parse().unwrap_or(-1));
        }
        let ids = ID_HEADERS
            .iter()
            .filter(|(_, header)| response.header(header).is_some());
        let ids: Vec<&str> = ids.map(|(name, _)| *name).collect();
        if !ids.is_empty() {
            out["ids"] = ids.join(" ").into();
        }
        if let Some(names) = shown.as_array() {
            let names = names.iter().filter_map(Value::as_str);
            out["headers"] = names.map(|name| (name, response.header(name))).collect();
        }
        if response.body.is_empty() {
            return out;
        }
        let content_type = response.header("Content-Type").unwrap_or("none");
        if content_type != "application/json" {
            out["type"] = content_type.into();
        }
        let is_admin = ADMIN_PATHS.iter().any(|path| target.starts_with(path));
        match serde_json::from_str(&response.body) {
            Err(_) if is_admin && response.body.contains("://") => out["text"] = "URLs".into(),
            Err(_) => out["text"] = response.body.clone().into(),
            Ok(counters) if target.starts_with("/v2/stats/store") => {
                out["json"] = self.count(counters)
            }
            Ok(value) if is_admin && response.status == 200 => out["json"] = shape(&value),
            Ok(value) => out["json"] = self.json(&value, !target.contains("sorted=true")),
        }
        out
    }

    /// Masks an event or an error. With `sorts`, the order of children does not count.
    pub(super) fn json(&self, value: &Value, sorts: bool) -> Value {
        let fields = match value {
            Value::Array(items) => {
                return items.iter().map(|item| self.json(item, sorts)).collect();
            }
            Value::Object(fields) => fields,
            _ => return value.clone(),
        };
        let mut out = Map::new();
        for (name, field) in fields {
            let text = field.as_str().unwrap_or("");
            let masked = match &name[..] {
                name if INDEXES.contains(&name) => self.index(field.as_i64().unwrap_or(-1)),
                "expiration" if is_date(text) => "date".into(),
                "nodes" if sorts => {
                    let mut nodes = field.as_array().cloned().unwrap_or_default();
                    nodes.sort_by(|a, b| a["key"].as_str().cmp(&b["key"].as_str()));
                    self.json(&nodes.into(), sorts)
                }
                "ttl" if field.as_i64().is_some_and(|ttl| ttl <= 0) => continue,
                "key" => {
                    let own_index = format!("/{:020}", value["createdIndex"].as_u64().unwrap_or(0));
                    let parent = text.strip_suffix(&own_index);
                    parent.map_or(field.clone(), |parent| {
                        format!("{parent}/{{createdIndex}}").into()
                    })
                }
                "cause" => mask_cause(text).into(),
                _ => self.json(field, sorts),
            };
            out.insert(name.clone(), masked);
        }
        out.into()
    }

    fn index(&self, index: i64) -> Value {
        if index == 0 {
            return 0.into();
        }
        format!("i{}", index - self.base_index).into()
    }

    /// Returns the growth of the counters since the last call. etcd counts its own reads too, so reads are left out.
    fn count(&mut self, counters: Value) -> Value {
        let last = std::mem::replace(&mut self.counters, counters);
        let growth = |(name, count): (&String, &Value)| {
            let masked = match count.as_i64().zip(last[name].as_i64()) {
                Some(_) if name == "watchers" => count.clone(),
                Some((count, last)) if !name.starts_with("gets") => (count - last).into(),
                _ => "number".into(),
            };
            (name.clone(), masked)
        };
        self.counters
            .as_object()
            .into_iter()
            .flatten()
            .map(growth)
            .collect()
    }
}

/// Returns the shape of a response about the server itself.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let known = fields
                .iter()
                .filter(|(name, _)| !matches!(&name[..], "storage" | "reason"));
            let masked = |name: &str, field| {
                if OPAQUE.contains(&name) {
                    "text".into()
                } else {
                    shape(field)
                }
            };
            known
                .map(|(name, field)| (name, masked(name, field)))
                .collect()
        }
        Value::Array(items) => items.iter().map(shape).collect(),
        Value::String(text) if text.contains("://") => "URL".into(),
        Value::String(text) if is_date(text) => "date".into(),
        Value::Number(_) => "number".into(),
        _ => value.clone(),
    }
}

fn is_date(text: &str) -> bool {
    quorate_go_std::time::parse_rfc3339(text).is_some()
}

/// Replaces the indexes in the cause of an error.
fn mask_cause(cause: &str) -> String {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some((before, pair)) = cause
        .strip_suffix(']')
        .and_then(|rest| rest.rsplit_once('['))
    {
        for (separator, masked) in [("/", "first/asked"), (" != ", "number != number")] {
            if pair
                .split_once(separator)
                .is_some_and(|(a, b)| is_number(a) && is_number(b))
            {
                return format!("{before}[{masked}]");
            }
        }
    }
    let names = cause.split('/');
    let names = names.map(|name| {
        if name.len() == 20 && is_number(name) {
            "{20 digits}"
        } else {
            name
        }
    });
    names.collect::<Vec<_>>().join("/")
}
