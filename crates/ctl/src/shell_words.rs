//! Splitting of a line into words, for the interactive commands.

use crate::failure::{Failure, Outcome};
use crate::go::quote;

/// Splits a line into words. Blanks separate words, `'...'` keeps its content unchanged, and `"..."` supports Go's
/// escapes.
///
/// Source: etcd v3.7.1 `etcdctl/ctlv3/command/util.go` `Argify`.
///
/// Differs from etcd, which drops a quote that is not closed, and begins a new word right after a closing one.
///
/// # Errors
/// If a quoted word has no end, an invalid escape, or no blank after it.
pub(crate) fn split_words(line: &[u8]) -> Outcome<Vec<Vec<u8>>> {
    let shown = String::from_utf8_lossy(line);
    let invalid = |cause: &str| Failure::invalid_input(format!("{cause}: {shown}"));
    let mut words = Vec::new();
    let mut rest = line;
    while let Some(&first) = rest.first() {
        if is_blank(first) {
            rest = &rest[1..];
            continue;
        }
        // The length includes the quotes.
        let len = match first {
            b'"' => quoted_len(rest),
            b'\'' => rest[1..].iter().position(|b| *b == b'\'').map(|at| at + 2),
            _ => Some(rest.iter().take_while(|b| !is_blank(**b)).count()),
        };
        let len = len.ok_or_else(|| invalid("missing closing quote"))?;
        let (word, after) = rest.split_at(len);
        if after.first().is_some_and(|next| !is_blank(*next)) {
            return Err(invalid("a space must follow a closing quote"));
        }
        words.push(match first {
            b'\'' => word[1..word.len() - 1].to_vec(),
            b'"' => {
                let (unquoted, _) =
                    quote::scan(word).map_err(|_| invalid("invalid escape sequence"))?;
                unquoted
            }
            _ => word.to_vec(),
        });
        rest = after;
    }
    Ok(words)
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b'\x0c')
}

/// Returns the length of the double-quoted word at the start of `text`, or `None` if the closing quote is missing.
fn quoted_len(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        match text.get(at)? {
            b'"' => return Some(at + 1),
            // A backslash escapes the next byte, which must not be a line feed.
            b'\\' if *text.get(at + 1)? != b'\n' => at += 2,
            b'\\' => return None,
            _ => at += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> Vec<String> {
        let words = split_words(line.as_bytes()).unwrap();
        words
            .into_iter()
            .map(|w| String::from_utf8(w).unwrap())
            .collect()
    }

    #[test]
    fn words_are_split_at_blanks_and_quotes() {
        assert_eq!(split("put key1 value"), ["put", "key1", "value"]);
        assert_eq!(
            split(r#"  put "a b"	'c "d" '  --x=1"#),
            ["put", "a b", "c \"d\" ", "--x=1"]
        );
        assert_eq!(split(r#"put "a\tb\"\x41""#), ["put", "a\tb\"A"]);
        assert_eq!(split("\"\" ''"), ["", ""]);
        assert_eq!(split("a\"b c"), ["a\"b", "c"]);
        assert!(split("").is_empty());
    }

    #[test]
    fn invalid_quoting_is_rejected() {
        for (line, cause) in [
            (r#""\q""#, "invalid escape sequence"),
            (r#"a "open word"#, "missing closing quote"),
            ("a 'open", "missing closing quote"),
            ("'it''s'", "a space must follow a closing quote"),
        ] {
            let failure = Failure::invalid_input(format!("{cause}: {line}"));
            assert_eq!(split_words(line.as_bytes()), Err(failure));
        }
    }
}
