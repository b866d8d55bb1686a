//! Removes user names and passwords in URLs from logs and messages.

use std::borrow::Cow;

/// Replacement for hidden parts of a text.
pub const HIDDEN: &str = "***";

/// Returns a text with `***` in place of the user name and password of each URL in it.
pub fn without_credentials(text: &str) -> Cow<'_, str> {
    if !(text.contains('@') && text.contains("//")) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("//") {
        let (before, after) = rest.split_at(at + 2);
        shown.push_str(before);
        let end = after.find([',', '"', '\\', ' ', '\n']);
        let url = &after[..end.unwrap_or(after.len())];
        rest = match url.rfind('@') {
            Some(at) => {
                shown.push_str(HIDDEN);
                &after[at..]
            }
            None => after,
        };
    }
    shown.push_str(rest);
    Cow::Owned(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_urls_are_redacted() {
        for (text, expected) in [
            ("http://root:p@a:1/x", "http://***@a:1/x"),
            (
                "a=http://b:1,c=http://u:p/@d:1",
                "a=http://b:1,c=http://***@d:1",
            ),
            (
                "[\"http://u@a\", \"http://b\"] e@f",
                "[\"http://***@a\", \"http://b\"] e@f",
            ),
            ("http://a:1 and b@c", "http://a:1 and b@c"),
            ("//", "//"),
            ("a@b", "a@b"),
        ] {
            assert_eq!(without_credentials(text), expected);
        }
    }
}
