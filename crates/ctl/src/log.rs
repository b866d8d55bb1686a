//! Log lines on standard error, in the format of etcd's client.

use std::sync::atomic::{AtomicBool, Ordering};

use jiff::Timestamp;
use serde_json::Value;

use crate::go::json::marshal;
use crate::terminal::print_error;

static IS_CONSOLE: AtomicBool = AtomicBool::new(false);

/// Switches to the format of etcdutl: columns that are separated by tabs.
pub(crate) fn use_console_format() {
    IS_CONSOLE.store(true, Ordering::Relaxed);
}

/// Writes a log line with a timestamp, `message` and `fields`.
pub(crate) fn write(level: &str, message: &str, fields: &[(&str, &str)]) {
    let values = fields
        .iter()
        .map(|(name, text)| (*name, Value::from(*text)));
    write_values(level, message, &values.collect::<Vec<_>>());
}

/// Writes a log line whose fields can be any JSON value: as tab-separated columns in etcdutl's format, and otherwise as
/// one JSON object.
pub(crate) fn write_values(level: &str, message: &str, fields: &[(&str, Value)]) {
    let time = format!("{:.6}", Timestamp::now());
    let join = |fields: &[(&str, Value)], space: &str| {
        let pair = |(name, value): &(&str, Value)| format!("\"{name}\":{space}{}", marshal(value));
        Vec::from_iter(fields.iter().map(pair)).join(&format!(",{space}"))
    };
    if IS_CONSOLE.load(Ordering::Relaxed) {
        return print_error(&format!(
            "{time}\t{level}\t{message}\t{{{}}}",
            join(fields, " ")
        ));
    }
    let head = [
        ("level", level),
        ("ts", &time),
        ("logger", "etcd-client"),
        ("msg", message),
    ];
    let head = head.map(|(name, text)| (name, Value::from(text)));
    print_error(&format!("{{{}}}", join(&[&head, fields].concat(), "")));
}
