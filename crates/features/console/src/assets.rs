//! The files of the pages, which are a part of the program.

macro_rules! files {
    ($($name:literal,)*) => {
        &[$(($name, include_bytes!(concat!("../assets/", $name))),)*]
    };
}

const FILES: &[(&str, &[u8])] = files![
    "api.js",
    "draft.js",
    "format.js",
    "html.js",
    "icon.svg",
    "index.html",
    "load.js",
    "main.js",
    "parts/heat-map.js",
    "parts/icon.js",
    "parts/line-chart.js",
    "parts/page.js",
    "parts/states.js",
    "parts/table.js",
    "parts/treemap.js",
    "parts/verdict.js",
    "parts/width.js",
    "route.js",
    "shell.js",
    "style/charts.css",
    "style/keys.css",
    "style/layout.css",
    "style/theme.css",
    "syntax.js",
    "theme.js",
    "vendor/hooks.js",
    "vendor/htm.LICENSE.txt",
    "vendor/htm.js",
    "vendor/js-yaml.LICENSE.txt",
    "vendor/js-yaml.js",
    "vendor/preact.LICENSE.txt",
    "vendor/preact.js",
    "views/backups.js",
    "views/cluster-charts.js",
    "views/cluster.js",
    "views/day.js",
    "views/key-changes.js",
    "views/key-deleted.js",
    "views/key-detail.js",
    "views/key-editor.js",
    "views/key-search.js",
    "views/key-tree.js",
    "views/key-value.js",
    "views/keys.js",
    "views/leases.js",
    "views/login.js",
    "views/slow.js",
    "views/space.js",
    "views/traffic.js",
    "views/users.js",
];

/// Returns the content type and the bytes of a file.
pub(crate) fn find(name: &str) -> Option<(&'static str, &'static [u8])> {
    let (_, bytes) = FILES.iter().find(|(known, _)| *known == name)?;
    let content_type = match name.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Some((content_type, bytes))
}
