//! Writes YAML that parsers of the versions 1.1 and 1.2 read alike.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::node::{Entry, Node, hidden_text};

/// Deepest indentation in columns. Deeper nodes are written on one line, which bounds the output per byte of input.
const INDENT_MAX: usize = 80;

/// Most bytes of indentation for each byte of a block scalar. A text with shorter lines is quoted.
const LITERAL_GROWTH_MAX: usize = 4;

/// Longest key without the indicator `?`. YAML allows 1024 characters.
const SIMPLE_KEY_BYTES_MAX: usize = 1_000;

pub(crate) fn document(root: &Node) -> String {
    let mut out = String::new();
    block(&mut out, root, 0);
    out
}

/// Returns true if the node is written with one line for each element.
fn is_block(node: &Node, indent: usize) -> bool {
    matches!(node, Node::Map(_) | Node::List(_)) && !node.is_zero() && indent <= INDENT_MAX
}

/// Writes a node and a line feed, in block style if possible. Its first line continues the current one, and further
/// lines are indented by `indent` columns.
fn block(out: &mut String, node: &Node, indent: usize) {
    match node {
        Node::Map(entries) if is_block(node, indent) => {
            for entry in entries {
                pad(out, indent);
                block_entry(out, entry, indent);
            }
        }
        Node::List(items) if is_block(node, indent) => {
            for item in items {
                pad(out, indent);
                out.push_str("- ");
                block(out, item, indent + 2);
            }
        }
        Node::Text(text) if is_literal(text, indent) => literal(out, text, indent),
        _ => {
            flow(out, node, false);
            out.push('\n');
        }
    }
}

/// Writes an entry of a map in block style. After a long key, the colon needs a line of its own.
fn block_entry(out: &mut String, (key, value): &Entry, indent: usize) {
    let is_long_key = write_key(out, key, false);
    if is_long_key {
        out.push('\n');
        pad(out, indent);
    }
    // Like kubectl, this does not indent a list below its key.
    let inner = if matches!(value, Node::List(_)) {
        indent
    } else {
        indent + 2
    };
    out.push_str(if is_block(value, inner) { ":\n" } else { ": " });
    block(out, value, inner);
}

/// Indents a line that is still empty.
fn pad(out: &mut String, indent: usize) {
    if out.ends_with('\n') {
        out.extend(std::iter::repeat_n(' ', indent));
    }
}

/// Writes the key of an entry. Returns true if it is so long that it needs the indicator `?`.
fn write_key(out: &mut String, key: &str, in_flow: bool) -> bool {
    let start = out.len();
    string(out, key, in_flow);
    let is_long = out.len() - start > SIMPLE_KEY_BYTES_MAX;
    if is_long {
        out.insert_str(start, "? ");
    }
    is_long
}

/// Writes a node on one line. `in_flow` is true inside brackets or braces, where all strings are quoted.
fn flow(out: &mut String, node: &Node, in_flow: bool) {
    match node {
        Node::Null => out.push_str("null"),
        Node::Bool(value) => out.push_str(&value.to_string()),
        Node::Int(value) => out.push_str(&value.to_string()),
        Node::Float(value) => out.push_str(&float(*value)),
        Node::Text(text) => string(out, text, in_flow),
        Node::Bytes(bytes) => string(out, &STANDARD.encode(bytes), in_flow),
        Node::Hidden(size) => string(out, &hidden_text(*size), in_flow),
        Node::List(items) => {
            out.push('[');
            for (at, item) in items.iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                flow(out, item, true);
            }
            out.push(']');
        }
        Node::Map(entries) => {
            out.push('{');
            for (at, (key, value)) in entries.iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                write_key(out, key, true);
                out.push_str(": ");
                flow(out, value, true);
            }
            out.push('}');
        }
    }
}

/// Formats a number so that YAML 1.1 and 1.2 both read it as the same value.
fn float(value: f64) -> String {
    let text = format!("{value:?}");
    match text.split_once('e') {
        // YAML 1.1 needs a point, and a sign in the exponent.
        Some((digits, exponent)) => {
            let point = if digits.contains('.') { "" } else { ".0" };
            let sign = if exponent.starts_with('-') { "" } else { "+" };
            format!("{digits}{point}e{sign}{exponent}")
        }
        None if value.is_finite() => text.trim_end_matches(".0").to_owned(),
        None => text.replace("inf", ".inf").replace("NaN", ".nan"),
    }
}

/// Writes a string: plain if that is safe, in single quotes if that saves escaping double ones, and else in double quotes.
fn string(out: &mut String, text: &str, in_flow: bool) {
    if !in_flow && is_plain(text) {
        return out.push_str(text);
    }
    if text.contains('"') && !text.contains(needs_escape) {
        return out.push_str(&format!("'{}'", text.replace('\'', "''")));
    }
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' | '\n' | '\r' | '\t' => out.extend(c.escape_default()),
            '\u{10000}'.. if needs_escape(c) => out.push_str(&format!("\\U{:08X}", u32::from(c))),
            _ if needs_escape(c) => out.push_str(&format!("\\u{:04X}", u32::from(c))),
            _ => out.push(c),
        }
    }
    out.push('"');
}

/// Returns true for characters that YAML forbids, that cannot be seen, or that move other text.
fn needs_escape(c: char) -> bool {
    c.is_control()
        || c.is_whitespace() && c != ' '
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
        || matches!(
            c,
            '\u{feff}' | '\u{fffe}' | '\u{ffff}' | '\u{e0000}'..='\u{e0fff}'
        )
}

#[rustfmt::skip]
const KEYWORDS: &[&str] = &[
    "", "-", "~", "=", "<<", "null", "true", "false", "yes", "no", "on", "off", "y", "n", ".inf", "+.inf", "-.inf", ".nan",
];

/// Returns true if the text can be written without quotes and is still read as the same string.
fn is_plain(text: &str) -> bool {
    let has_indicator = text.starts_with(|c| " ?:,[]{}#&*!|>'\"%@`".contains(c))
        || ["- ", "---", "..."]
            .iter()
            .any(|start| text.starts_with(start))
        || text.ends_with([' ', ':'])
        || text.contains(": ")
        || text.contains(" #");
    !has_indicator
        && !text.contains(needs_escape)
        && !KEYWORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
        && !may_be_number_or_time(text)
}

/// Returns true if some YAML parser might read the unquoted text as a number or a timestamp.
fn may_be_number_or_time(text: &str) -> bool {
    let unsigned = text.trim_start_matches(['+', '-']);
    let starts_like_number = unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.');
    // A text with several dots, such as a version or an IP address, is always a string.
    if !starts_like_number || text.matches('.').count() > 1 {
        return false;
    }
    let is_numeric = |c: char| c.is_ascii_digit() || "+-._:eE tTZ".contains(c);
    let base_prefixes = ["0x", "0o", "0b", "0X", "0O", "0B"];
    text.chars().all(is_numeric) || base_prefixes.iter().any(|base| unsigned.starts_with(base))
}

/// Returns true if the text can be written as a block scalar: it has several lines, needs no escapes or indentation
/// indicator, and indenting it by `indent` does not enlarge it too much.
fn is_literal(text: &str, indent: usize) -> bool {
    let line_ends = text.matches('\n').count();
    line_ends > 0
        && indent <= INDENT_MAX
        && line_ends * indent <= LITERAL_GROWTH_MAX * text.len()
        && !text.starts_with([' ', '\n'])
        && !text.contains(|c| c != '\n' && needs_escape(c))
}

/// Writes a block scalar. Its indicator says whether the text ends with no line feed (`|-`), one (`|`) or several (`|+`).
fn literal(out: &mut String, text: &str, indent: usize) {
    out.push_str(match text.strip_suffix('\n') {
        None => "|-\n",
        Some(rest) if rest.ends_with('\n') => "|+\n",
        Some(_) => "|\n",
    });
    for line in text.split_terminator('\n') {
        if !line.is_empty() {
            pad(out, indent);
        }
        out.push_str(line);
        out.push('\n');
    }
}
