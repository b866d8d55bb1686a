//! Log lines on standard error, in the format of etcd's client.

use std::sync::atomic::{AtomicBool, Ordering};

use jiff::Timestamp;

use crate::go::json::{Json, Object};
use crate::terminal::print_error;

static IS_CONSOLE: AtomicBool = AtomicBool::new(false);

/// Switches to the format of etcdutl: columns that are separated by tabs.
pub(crate) fn use_console_format() {
    IS_CONSOLE.store(true, Ordering::Relaxed);
}

/// Writes a log line with a timestamp, `message` and `fields`.
pub(crate) fn write(level: &str, message: &str, fields: &[(&str, &str)]) {
    let values = fields.iter().map(|(name, text)| (*name, text as &dyn Json));
    write_values(level, message, &values.collect::<Vec<_>>());
}

/// Writes a log line whose fields can be any JSON value: as tab-separated columns in etcdutl's format, and otherwise as
/// one JSON object.
pub(crate) fn write_values(level: &str, message: &str, fields: &[(&str, &dyn Json)]) {
    let time = format!("{:.6}", Timestamp::now());
    if IS_CONSOLE.load(Ordering::Relaxed) {
        let pairs: Vec<String> = fields
            .iter()
            .map(|(name, value)| format!("\"{name}\": {}", json_text(*value)))
            .collect();
        return print_error(&format!(
            "{time}\t{level}\t{message}\t{{{}}}",
            pairs.join(", ")
        ));
    }
    let mut line = Vec::new();
    let mut object = Object::new(&mut line);
    object
        .field("level", level)
        .field("ts", time.as_str())
        .field("logger", "etcd-client")
        .field("msg", message);
    for (name, value) in fields {
        object.field(name, *value);
    }
    object.end();
    print_error(&String::from_utf8_lossy(&line));
}

fn json_text(value: &dyn Json) -> String {
    let mut out = Vec::new();
    value.json(&mut out);
    String::from_utf8_lossy(&out).into_owned()
}
