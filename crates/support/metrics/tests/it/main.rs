//! Checks that the reference page has every metric that the programs can serve.

use std::fs;
use std::path::{Path, PathBuf};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the page is no data of a member")]
fn reference_page_is_current() {
    let path = repository().join("docs/reference/metrics.md");
    let page = quorate_metrics::reference_page();
    if std::env::var_os("QUORATE_REWRITE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|stored| stored == page),
        "docs/reference/metrics.md is stale; run `QUORATE_REWRITE=1 cargo test -p quorate-metrics`"
    );
}
