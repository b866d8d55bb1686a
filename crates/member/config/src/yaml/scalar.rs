//! Converts scalars to values: YAML 1.1 as etcd's library implements it, in which `yes`, `0x10` and `1_000` are not
//! texts.

use super::value::Value;
use crate::go_values;

/// Prefix of YAML's own tags.
const TAG_PREFIX: &str = "tag:yaml.org,2002:";

/// Returns the value of a scalar. Its type comes from its `tag`, or else from its text if that is unquoted
/// (`is_plain`).
/// Source: go-yaml v2.4.3 resolve.go `resolve`.
///
/// Differs from etcd: `!!binary` is rejected. etcd decodes it.
///
/// # Errors
///
/// Returns an error if the text does not fit one of YAML's own tags. The error does not contain the text.
pub(super) fn resolve(tag: Option<&str>, text: &str, is_plain: bool) -> Result<Value, String> {
    let as_text = || Value::Text(text.to_owned());
    let Some(tag) = tag else {
        return Ok(if is_plain {
            resolve_plain(text)
        } else {
            as_text()
        });
    };
    let type_name = match tag.strip_prefix(TAG_PREFIX) {
        Some(name @ ("null" | "bool" | "int" | "float")) => name,
        Some("binary") => return Err("!!binary is not supported".to_owned()),
        // `!!str`, `!!timestamp` and unknown tags leave the text as it is.
        _ => return Ok(as_text()),
    };
    match (type_name, resolve_plain(text)) {
        ("float", Value::Int(number)) => Ok(Value::Float(number as f64)),
        ("null", value @ Value::Null)
        | ("bool", value @ Value::Bool(_))
        | ("int", value @ Value::Int(_))
        | ("float", value @ Value::Float(_)) => Ok(value),
        (name, value) => Err(format!("cannot decode {} as !!{name}", value.kind())),
    }
}

/// Returns the value of a text without quotes.
fn resolve_plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            Value::Bool(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            Value::Bool(false)
        }
        ".nan" | ".NaN" | ".NAN" => Value::Float(f64::NAN),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Value::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => Value::Float(f64::NEG_INFINITY),
        _ => number(text).unwrap_or_else(|| Value::Text(text.to_owned())),
    }
}

/// Parses an integer or a float. Returns `None` for any other text, and for a number that is too large for a float,
/// such as the short hash `12e4567`.
fn number(text: &str) -> Option<Value> {
    let first = text.bytes().next()?;
    if first == b'.' {
        return float(text).map(Value::Float);
    }
    if !(first.is_ascii_digit() || matches!(first, b'+' | b'-')) {
        return None;
    }
    let plain = text.replace('_', "");
    if let Ok(number) = go_values::parse_int(&plain) {
        return Some(Value::Int(number.into()));
    }
    // Numbers above `i64::MAX` may still fit into a `u64`.
    if let Ok(number) = go_values::parse_uint(&plain) {
        return Some(Value::Int(number.into()));
    }
    float(&plain).map(Value::Float)
}

/// Parses digits with an optional fraction and exponent. Rejects the words `inf` and `nan`, which Rust would accept.
fn float(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let is_float = unsigned.contains(|c: char| c.is_ascii_digit())
        && unsigned
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-'));
    // Rust parses such texts as Go does, but returns infinity for an overflow.
    let number: f64 = text.parse().ok().filter(|_| is_float)?;
    number.is_finite().then_some(number)
}
