//! Paths of HTTP requests, as Go's `ServeMux` cleans them before it looks for a handler.
//!
//! Source: Go 1.26 net/http/server.go `cleanPath`, `Redirect`.

use crate::url_escape::{Part, escape};

/// Removes empty segments and `.`, and resolves `..`. The result begins with a slash, and a slash at the end stays.
#[must_use]
pub fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop();
            }
            name => segments.push(name),
        }
    }
    let mut cleaned = format!("/{}", segments.join("/"));
    if path.ends_with('/') && cleaned != "/" {
        cleaned.push('/');
    }
    cleaned
}

/// Escapes a path for a URL. Escapes that it already contains are escaped again.
#[must_use]
pub fn escape_path(path: &str) -> String {
    escape(path.as_bytes(), Part::Path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_and_escaped_as_by_go() {
        for (path, cleaned) in [
            ("", "/"),
            ("//", "/"),
            ("/a/../b", "/b"),
            ("/./a//", "/a/"),
            ("/..", "/"),
            ("/a.b/..c", "/a.b/..c"),
        ] {
            assert_eq!(clean(path), cleaned, "{path}");
        }
        assert_eq!(
            escape_path("/%22<x>/y&z?\u{e9}"),
            "/%2522%3Cx%3E/y&z%3F%C3%A9"
        );
    }
}
