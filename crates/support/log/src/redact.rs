//! Removes user names and passwords in URLs from logs and messages.

use std::borrow::Cow;

/// Replacement for hidden parts of a text.
pub const HIDDEN: &str = "***";

/// Returns a text with `***` in place of the user name and password of each URL in it.
pub fn without_credentials(text: &str) -> Cow<'_, str> {
    if !(text.contains('@') && text.contains("//")) {
        return Cow::Borrowed(text);
    }
    let mut redacted = String::with_capacity(text.len());
    let mut remaining = text;
    while let Some(slashes) = remaining.find("//") {
        let (up_to_slashes, after_slashes) = remaining.split_at(slashes + 2);
        redacted.push_str(up_to_slashes);
        remaining = after_slashes;
        // The credentials are everything up to the last `@` in the URL.
        let url_end = remaining.find([',', '"', '\\', ' ', '\n']);
        let url = &remaining[..url_end.unwrap_or(remaining.len())];
        if let Some(credentials_end) = url.rfind('@') {
            redacted.push_str(HIDDEN);
            remaining = &remaining[credentials_end..];
        }
    }
    redacted.push_str(remaining);
    Cow::Owned(redacted)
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
