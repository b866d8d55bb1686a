//! A bar chart in SVG of Quorate's figures as shares of etcd's. Its colours can be read on white and on black.

const ROW_HEIGHT: usize = 26;
const LEFT: f64 = 210.0;
/// Width of etcd's bar.
const FULL_WIDTH: f64 = 380.0;

/// Returns a chart with a bar for each name and ratio.
pub(crate) fn svg(title: &str, rows: &[(&str, f64)]) -> String {
    let height = 44 + ROW_HEIGHT * rows.len();
    let mut lines = vec![
        format!(
            r##"<svg xmlns="http://www.w3.org/2000/svg" width="700" height="{height}" font-family="sans-serif" font-size="13" fill="#768390">"##
        ),
        format!(r#"<title>{title}</title><text x="8" y="20" font-weight="bold">{title}</text>"#),
    ];
    for (place, (name, ratio)) in rows.iter().enumerate() {
        let (y, width) = (36 + ROW_HEIGHT * place, FULL_WIDTH * ratio.min(1.1));
        let text = |x: f64, anchor: &str, text: &str| {
            format!(
                r#"<text x="{x:.0}" y="{}" text-anchor="{anchor}">{text}</text>"#,
                y + 14
            )
        };
        lines.extend([
            text(LEFT - 10.0, "end", name),
            format!(r##"<rect x="{LEFT}" y="{y}" width="{FULL_WIDTH}" height="18" fill="#d9730d" opacity="0.3"/>"##),
            format!(r##"<rect x="{LEFT}" y="{y}" width="{width:.0}" height="18" fill="#2f81f7"/>"##),
            text(LEFT + width.max(FULL_WIDTH) + 8.0, "start", &format!("{ratio:.2}x")),
        ]);
    }
    lines.join("\n") + "\n</svg>\n"
}
