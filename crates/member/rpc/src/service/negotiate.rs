//! Choice of the content type for a scrape.

/// Escaping schemes for metric names, with their content types. Our names need no escaping, so the text is always the
/// same.
const ESCAPINGS: [(&str, &str); 4] = [
    (
        "allow-utf-8",
        "text/plain; version=0.0.4; charset=utf-8; escaping=allow-utf-8",
    ),
    (
        "underscores",
        "text/plain; version=0.0.4; charset=utf-8; escaping=underscores",
    ),
    (
        "dots",
        "text/plain; version=0.0.4; charset=utf-8; escaping=dots",
    ),
    (
        "values",
        "text/plain; version=0.0.4; charset=utf-8; escaping=values",
    ),
];
/// Index of the escaping scheme for clients that request none.
const DEFAULT_ESCAPING: usize = 1;
/// Maximum number of clauses that are parsed.
const CLAUSES_MAX: usize = 32;

/// Returns the content type of the response to a request with this `Accept` field.
///
/// Like etcd, this server does not offer OpenMetrics. Source: prometheus/common expfmt `Negotiate`.
///
/// Differs from etcd: clients that request Protobuf get text too, since every scraper accepts it.
pub(super) fn content_type(accept: &str) -> &'static str {
    let mut clauses: Vec<Clause<'_>> = accept
        .split(',')
        .take(CLAUSES_MAX)
        .map(Clause::parse)
        .collect();
    clauses.sort_by(|a, b| b.quality.total_cmp(&a.quality));
    // The last known scheme wins, among the clauses up to the first one that accepts the text format.
    let (_, mut content_type) = ESCAPINGS[DEFAULT_ESCAPING];
    for clause in clauses {
        let scheme = ESCAPINGS
            .iter()
            .find(|(name, _)| clause.escaping == Some(*name));
        if let Some((_, scheme_content_type)) = scheme {
            content_type = scheme_content_type;
        }
        let is_text = clause.kind == "text/plain";
        if is_text && matches!(clause.version, None | Some("0.0.4" | "")) {
            break;
        }
    }
    content_type
}

struct Clause<'a> {
    kind: &'a str,
    quality: f64,
    version: Option<&'a str>,
    escaping: Option<&'a str>,
}

impl<'a> Clause<'a> {
    /// Parses one clause of an `Accept` field, such as `text/plain;version=0.0.4;q=0.5`.
    fn parse(text: &'a str) -> Self {
        let mut parts = text.split(';').map(str::trim);
        let kind = parts.next().unwrap_or("");
        let mut clause = Self {
            kind,
            quality: 1.0,
            version: None,
            escaping: None,
        };
        for (name, value) in parts.filter_map(|part| part.split_once('=')) {
            match name.trim() {
                "q" => clause.quality = value.trim().parse().unwrap_or(1.0),
                "version" => clause.version = Some(value.trim()),
                "escaping" => clause.escaping = Some(value.trim()),
                _ => {}
            }
        }
        clause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_always_text_format_with_requested_escaping() {
        let prometheus = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,\
            application/openmetrics-text;version=0.0.1;q=0.5,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,\
            text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        for (accept, escaping) in [
            ("", "underscores"),
            ("*/*", "underscores"),
            ("text/html", "underscores"),
            ("text/plain;version=0.0.4", "underscores"),
            ("application/openmetrics-text;version=1.0.0", "underscores"),
            (
                "text/plain;version=1.0.0;escaping=allow-utf-8",
                "allow-utf-8",
            ),
            (prometheus, "allow-utf-8"),
            ("text/plain;q=0.9,a/b;escaping=dots;q=0.8", "underscores"),
            ("text/plain;q=0.8,a/b;escaping=dots;q=0.9", "dots"),
            ("a/b;escaping=nonsense;q=x", "underscores"),
        ] {
            let expected = format!("text/plain; version=0.0.4; charset=utf-8; escaping={escaping}");
            assert_eq!(content_type(accept), expected, "{accept}");
        }
    }
}
