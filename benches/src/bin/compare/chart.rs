//! Line charts in SVG.
//!
//! A chart has no background. Its colours are of medium brightness, so that they can be read on white and on black.

const PANEL_WIDTH: f64 = 290.0;
const HEIGHT: f64 = 290.0;
/// Edges of the plot inside its panel.
const LEFT: f64 = 46.0;
const RIGHT: f64 = 272.0;
const TOP: f64 = 62.0;
const BOTTOM: f64 = 246.0;
pub(crate) const TEXT_COLOUR: &str = "#768390";
pub(crate) const QUORATE_COLOUR: &str = "#2f81f7";
pub(crate) const ETCD_COLOUR: &str = "#d9730d";
const STYLES: [Style; 2] = [
    Style {
        colour: QUORATE_COLOUR,
        dashes: "none",
    },
    Style {
        colour: ETCD_COLOUR,
        dashes: "5 3",
    },
];

/// Appearance of a line. The dashes tell lines apart without colour.
#[derive(Clone, Copy)]
struct Style {
    colour: &'static str,
    dashes: &'static str,
}

/// Scale of an axis.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Axis {
    Linear,
    /// All panels with this scale have the same range.
    Logarithmic,
}

/// The horizontal axis of all panels.
#[derive(Clone, Copy)]
pub(crate) struct Horizontal<'a> {
    pub(crate) title: &'static str,
    pub(crate) axis: Axis,
    /// In ascending order.
    pub(crate) points: &'a [u64],
}

impl<'a> Horizontal<'a> {
    pub(crate) fn clients(points: &'a [u64]) -> Self {
        Self {
            title: "clients",
            axis: Axis::Logarithmic,
            points,
        }
    }
}

/// One plot of a chart.
pub(crate) struct Panel {
    pub(crate) title: &'static str,
    pub(crate) axis: Axis,
    /// For each line, a value for each point of the horizontal axis. Values that are not finite are left out.
    pub(crate) lines: Vec<Vec<f64>>,
}

/// Returns a chart with the panels side by side. `names` are those of the lines.
pub(crate) fn svg(
    title: &str,
    names: &[&str],
    horizontal: Horizontal<'_>,
    panels: &[Panel],
) -> String {
    let width = PANEL_WIDTH * panels.len() as f64;
    let mut elements = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{HEIGHT}" viewBox="0 0 {width} {HEIGHT}" font-family="sans-serif" font-size="12" fill="{TEXT_COLOUR}">"#
        ),
        format!("<title>{title}</title>"),
        format!(r#"<text x="8" y="20" font-size="14" font-weight="bold">{title}</text>"#),
    ];
    for (place, (name, style)) in names.iter().zip(STYLES).enumerate() {
        let x = width - 105.0 * (names.len() - place) as f64;
        elements.push(line(&[(x, 16.0), (x + 28.0, 16.0)], style));
        elements.push(text(x + 36.0, 20.0, "start", name));
    }
    for (place, panel) in panels.iter().enumerate() {
        let same_axis = panels.iter().filter(|other| match panel.axis {
            Axis::Linear => other.title == panel.title,
            Axis::Logarithmic => other.axis == panel.axis,
        });
        let values = same_axis.flat_map(|other| other.lines.iter().flatten().copied());
        elements.push(format!(
            r#"<g transform="translate({})">"#,
            PANEL_WIDTH * place as f64
        ));
        elements.extend(plot(panel, horizontal, &ticks(panel.axis, values)));
        elements.push("</g>".to_owned());
    }
    elements.join("\n") + "\n</svg>\n"
}

fn plot(panel: &Panel, horizontal: Horizontal<'_>, ticks: &[f64]) -> Vec<String> {
    let counts: Vec<f64> = horizontal
        .points
        .iter()
        .map(|count| *count as f64)
        .collect();
    let x = |count| LEFT + (RIGHT - LEFT) * share(horizontal.axis, &counts, count);
    let y = |value| BOTTOM - (BOTTOM - TOP) * share(panel.axis, ticks, value);
    let middle = f64::midpoint(LEFT, RIGHT);
    let mut elements = vec![
        text(middle, TOP - 14.0, "middle", panel.title),
        text(middle, BOTTOM + 35.0, "middle", horizontal.title),
    ];
    for tick in ticks {
        elements.push(format!(
            r#"<path d="M{LEFT} {:.1}H{RIGHT}" stroke="{TEXT_COLOUR}" stroke-opacity=".3"/>"#,
            y(*tick)
        ));
        elements.push(text(LEFT - 6.0, y(*tick) + 4.0, "end", &label(*tick)));
    }
    for count in &counts {
        elements.push(text(x(*count), BOTTOM + 18.0, "middle", &label(*count)));
    }
    for (values, style) in panel.lines.iter().zip(STYLES) {
        let points = counts
            .iter()
            .zip(values)
            .map(|(count, value)| (x(*count), y(*value)));
        let points: Vec<_> = points.filter(|(_, y)| y.is_finite()).collect();
        elements.push(line(&points, style));
        let dot = |(x, y): &(f64, f64)| {
            format!(
                r#"<circle cx="{x:.1}" cy="{y:.1}" r="2.5" fill="{}"/>"#,
                style.colour
            )
        };
        elements.extend(points.iter().map(dot));
    }
    elements
}

/// Returns two or more round values in ascending order, which enclose all given ones.
fn ticks(axis: Axis, values: impl Iterator<Item = f64>) -> Vec<f64> {
    let values = values.filter(|value| value.is_finite() && *value > 0.0);
    let (least, most) = values.fold((1.0_f64, 1.0_f64), |(least, most), value| {
        (least.min(value), most.max(value))
    });
    let power_below = |value: f64| 10_f64.powf(value.log10().floor());
    let steps = [2.0, 5.0, 10.0, 20.0].map(|factor| factor * power_below(most) / 10.0);
    let step = steps
        .into_iter()
        .find(|step| most <= 6.0 * step)
        .unwrap_or(most);
    let mut tick = match axis {
        Axis::Linear => 0.0,
        Axis::Logarithmic => power_below(least),
    };
    let mut ticks = vec![tick];
    while tick < most || ticks.len() < 2 {
        tick = match axis {
            Axis::Linear => tick + step,
            Axis::Logarithmic => tick * 10.0,
        };
        ticks.push(tick);
    }
    ticks
}

/// Returns the position of a value on an axis, from 0 at the first tick to 1 at the last.
fn share(axis: Axis, ticks: &[f64], value: f64) -> f64 {
    let (first, last) = (ticks[0], ticks[ticks.len() - 1]);
    match axis {
        Axis::Linear => (value - first) / (last - first),
        Axis::Logarithmic => (value / first).ln() / (last / first).ln(),
    }
}

fn label(value: f64) -> String {
    let rounded = (value * 1e6).round() / 1e6;
    if rounded >= 1_000.0 {
        format!("{}k", rounded / 1_000.0)
    } else {
        rounded.to_string()
    }
}

fn text(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{text}</text>"#)
}

fn line(points: &[(f64, f64)], style: Style) -> String {
    let Style { colour, dashes } = style;
    let points: Vec<String> = points
        .iter()
        .map(|(x, y)| format!("{x:.1},{y:.1}"))
        .collect();
    format!(
        r#"<polyline points="{}" fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"/>"#,
        points.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_enclose_the_values() {
        let labels = |axis, values: &[f64]| {
            let ticks = ticks(axis, values.iter().copied());
            ticks.into_iter().map(label).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            labels(Axis::Linear, &[900.0, 67_000.0]),
            "0 20k 40k 60k 80k"
        );
        assert_eq!(
            labels(Axis::Logarithmic, &[0.04, 230.0]),
            "0.01 0.1 1 10 100 1k"
        );
        assert_eq!(labels(Axis::Logarithmic, &[f64::NAN]), "1 10");
    }

    #[test]
    fn line_leaves_out_a_missing_value() {
        let panel = Panel {
            title: "ms",
            axis: Axis::Logarithmic,
            lines: vec![vec![1.0, f64::NAN, 100.0]],
        };
        let svg = svg(
            "title",
            &["quorate"],
            Horizontal::clients(&[1, 10, 100]),
            &[panel],
        );
        assert!(svg.contains(&format!(
            r#"points="{LEFT:.1},{BOTTOM:.1} {RIGHT:.1},{TOP:.1}""#
        )));
        assert!(!svg.contains("NaN"));
    }
}
