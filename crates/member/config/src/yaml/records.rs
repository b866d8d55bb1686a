//! A file with one list of flat mappings. Values stay the text that was typed, so `1.500` or `off` is not guessed at.

use super::decode;
use super::document::{Content, Document, Node, NodeId};

/// Most mappings that are merged into one item.
const MERGES_MAX: usize = 32;

/// The fields of a mapping, each with its line, its name and its value.
type Record = Vec<(u64, String, String)>;

/// Reads a YAML file that has only `key`, with a list of flat mappings. Returns one record for each list item.
///
/// # Errors
/// The line and the cause, if the file has another form.
pub fn read_records(bytes: &[u8], key: &str) -> Result<Vec<Record>, String> {
    let parsed = Document::parse(&decode(bytes)?);
    let document = parsed.map_err(|error| format!("line {}: {}", error.line, error.problem))?;
    if let Some(line) = document.unread_from {
        return Err(format!("line {line}: unexpected second document"));
    }
    let wrong_form = |line: u64| {
        format!(
            "line {line}: the file must contain only the key \"{key}:\" with a list; use \"{key}: []\" for an empty list"
        )
    };
    let root = resolved(&document, document.root.ok_or_else(|| wrong_form(1))?);
    let Content::Mapping(pairs) = &root.content else {
        return Err(wrong_form(root.line));
    };
    let list = match pairs[..] {
        [(name, list)] if text(&document, name) == Some(key) => resolved(&document, list),
        [_, (second_name, _), ..] => return Err(wrong_form(document.node(second_name).line)),
        _ => return Err(wrong_form(root.line)),
    };
    let Content::List(items) = &list.content else {
        return Err(wrong_form(list.line));
    };
    let mut records = Vec::new();
    for item in items {
        let mut merges_left = MERGES_MAX;
        records.push(record(
            &document,
            resolved(&document, *item),
            &mut merges_left,
        )?);
    }
    Ok(records)
}

/// Returns the fields of a mapping, followed by those that it inherits through merge keys (`<<`) and does not have yet.
/// `merges_left` limits the number of merged mappings, including nested ones.
fn record(document: &Document, node: &Node, merges_left: &mut usize) -> Result<Record, String> {
    let pairs = match &node.content {
        Content::Mapping(pairs) if !pairs.is_empty() => pairs,
        _ => {
            return Err(format!(
                "line {}: each list item must consist of lines such as \"name: value\"",
                node.line
            ));
        }
    };
    let mut fields = Record::new();
    let mut merged_ids = Vec::new();
    for &(name_id, value_id) in pairs {
        let name = text(document, name_id).unwrap_or_default();
        if name == "<<" {
            match &resolved(document, value_id).content {
                Content::List(items) => merged_ids.extend(items),
                _ => merged_ids.push(value_id),
            }
            continue;
        }
        let line = document.node(name_id).line;
        let value = text(document, value_id)
            .ok_or_else(|| format!("line {line}: {name:?} requires a single value"))?;
        fields.push((line, name.to_owned(), value.to_owned()));
    }
    for id in merged_ids {
        *merges_left = merges_left
            .checked_sub(1)
            .ok_or_else(|| format!("line {}: too many merge keys", node.line))?;
        let mut inherited = record(document, resolved(document, id), merges_left)?;
        inherited.retain(|(_, name, _)| fields.iter().all(|(_, existing, _)| existing != name));
        fields.append(&mut inherited);
    }
    Ok(fields)
}

/// Returns a node, or its target if it is an alias.
fn resolved(document: &Document, id: NodeId) -> &Node {
    match document.node(id) {
        Node {
            content: Content::Alias(target),
            ..
        } => document.node(*target),
        node => node,
    }
}

/// Returns the text of a scalar. Returns `None` for a list, a mapping, or an empty value without quotes, which is null.
fn text(document: &Document, id: NodeId) -> Option<&str> {
    match &resolved(document, id).content {
        Content::Scalar { text, is_plain, .. } if !(*is_plain && text.is_empty()) => Some(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_text_and_other_forms_are_named_by_their_line() {
        let records = read_records(
            b"\xef\xbb\xbfl:\r\n- a: &x 1.500 # note\r\n- {a: *x, b: ''}\r\n",
            "l",
        )
        .unwrap();
        let field = |line, name: &str, value: &str| (line, name.to_owned(), value.to_owned());
        assert_eq!(
            records,
            [
                vec![field(2, "a", "1.500")],
                vec![field(3, "a", "1.500"), field(3, "b", "")]
            ]
        );
        let merged = read_records(b"l:\n- &x {a: 1, b: 2}\n- {<<: *x, a: 3}", "l").unwrap();
        assert_eq!(merged[1], [field(3, "a", "3"), field(2, "b", "2")]);
        assert_eq!(read_records(b"l: []", "l"), Ok(Vec::new()));
        for (text, line) in [
            ("", 1),
            ("l:", 1),
            ("- a: 1", 1),
            ("l: []\nm: 1", 2),
            ("l:\n- a", 2),
            ("l:\n- &x {<<: *x}", 2),
            ("l:\n- a: 1\n  b:", 3),
            ("l: []\n---\nl: []", 3),
        ] {
            let error = read_records(text.as_bytes(), "l").unwrap_err();
            assert!(
                error.starts_with(&format!("line {line}: ")),
                "{text:?}: {error}"
            );
        }
    }
}
