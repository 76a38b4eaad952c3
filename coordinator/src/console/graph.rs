//! Graphs of the last hour, rendered on the server as SVG: with both axes, the present value, and earlier ones as tooltips.

use std::fmt::Write as _;

use maud::{Markup, html};
use vt_proto::text::{bytes_text, duration_text, microseconds_text, or_dash, rate_text};

use crate::monitor::history::{STEP_MS, Series};

/// The width of the plot area inside the axes.
const WIDTH: usize = 240;
const HEIGHT: usize = 64;
/// Room for the labels of the axes.
const LEFT: usize = 58;
const ABOVE: usize = 8;
const BELOW: usize = 18;
/// The time axis spans at least this many samples (five minutes), so that two points do not look like a trend.
const STEPS_MIN: usize = 20;
const TOOLTIPS: usize = 20;

/// A figure's formatter, and the factor between its unit prefixes, which is used to round the axis.
#[derive(Clone, Copy)]
pub struct Unit(fn(f64) -> String, f64);
pub const NUMBER: Unit = Unit(
    |it| rate_text(it).trim_end_matches(".0").to_owned(),
    1_000.0,
);
pub const MILLISECONDS: Unit = Unit(|it| duration_text(it as u64), 1_000.0);
pub const MICROSECONDS: Unit = Unit(|it| microseconds_text(it as u64), 1_000.0);
pub const BYTES: Unit = Unit(|it| bytes_text(it as u64), 1_024.0);

impl Unit {
    pub fn text(self, value: Option<f64>) -> String {
        or_dash(value.map(self.0))
    }

    /// The top of the y axis: the lowest round number that is at least `most` and whose half is a whole number.
    fn top(self, most: f64) -> f64 {
        let powers = (0..6).map(|it| self.1.powi(it));
        let round = [2.0, 4.0, 10.0, 20.0, 40.0, 100.0, 200.0, 400.0, 1_000.0];
        let mut tops = powers.flat_map(|power| round.map(|it| it * power));
        tops.find(|it| *it >= most).unwrap_or(most)
    }
}

/// Renders graphs, each from a title, a history, the current value that the page shows, and a unit.
pub fn graphs(all: &[(&str, &Series, Option<f64>, Unit)]) -> Markup {
    html! { .graphs { @for (title, series, now, unit) in all { (graph(title, series, *now, *unit)) } } }
}

fn graph(title: &str, series: &Series, now: Option<f64>, unit: Unit) -> Markup {
    // The current value replaces the newest point, which is up to one step old.
    let earlier = series
        .points()
        .take(series.points().len().saturating_sub(1));
    let mut points = Vec::from_iter(earlier.chain([now]));
    let steps = (points.len() - 1).max(STEPS_MIN).next_multiple_of(TOOLTIPS);
    points.splice(..0, vec![None; steps + 1 - points.len()]);
    let most = |points: &[Option<f64>]| points.iter().flatten().copied().reduce(f64::max);
    let top = unit.top(most(&points).unwrap_or(0.0));
    let ago = |steps: usize| format!("{} ago", duration_text(steps as u64 * STEP_MS));
    let (each, column) = (steps / TOOLTIPS, WIDTH / TOOLTIPS);
    let label = format!(
        "{title} since {}: at most {}",
        ago(steps),
        unit.text(most(&points))
    );
    html! {
        figure {
            figcaption { span.q { (title) } " " strong { (unit.text(now)) } }
            svg viewBox={ "-" (LEFT) " -" (ABOVE) " " (LEFT + WIDTH + 4) " " (ABOVE + HEIGHT + BELOW) } role="img" aria-label=(label) {
                @for (y, value) in [(0, top), (HEIGHT / 2, top / 2.0), (HEIGHT, 0.0)] {
                    path.axis d={ "M0 " (y) "H" (WIDTH) } {}
                    text x="-5" y=(y + 4) text-anchor="end" { @if value > 0.0 { (unit.text(Some(value))) } @else { "0" } }
                }
                text x="0" y=(HEIGHT + 14) { (ago(steps)) }
                text x=(WIDTH) y=(HEIGHT + 14) text-anchor="end" { "now" }
                path.line d=(path(&points, top)) {}
                @for (index, part) in points[1..].chunks(each).enumerate().filter(|it| most(it.1).is_some()) {
                    rect.point x=(index * column) width=(column) height=(HEIGHT) {
                        title { (ago(steps - index * each)) ": " @if each > 1 { "at most " } (unit.text(most(part))) }
                    }
                }
            }
        }
    }
}

/// The SVG path of a series, scaled from zero to `top` over the whole width. Missing points leave a gap.
fn path(points: &[Option<f64>], top: f64) -> String {
    let (mut path, mut is_drawing) = (String::new(), false);
    for (index, point) in points.iter().enumerate() {
        if let Some(value) = point {
            let x = index * WIDTH / (points.len() - 1);
            let y = HEIGHT as f64 * (1.0 - value / top);
            // An isolated point is a zero-length line, which round line caps draw as a dot.
            let _ = if is_drawing {
                write!(path, "L{x} {y:.0}")
            } else {
                write!(path, "M{x} {y:.0}h0")
            };
        }
        is_drawing = point.is_some();
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_ends_at_the_present_value_and_breaks_at_a_gap() {
        let mut series = Series::default();
        for point in [Some(0.0), Some(5.0), None, Some(900.0)] {
            series.push(point);
        }
        let drawn = graph("Clients", &series, Some(10.0), NUMBER).into_string();
        for part in [
            "M204 64h0L216 32M240 0h0",
            "<strong>10</strong>",
            ">5</text>",
        ] {
            assert!(drawn.contains(part), "{part} in {drawn}");
        }
    }

    #[test]
    fn an_axis_ends_at_a_round_number() {
        assert_eq!(
            [0.0, 17.0, 839_600.0].map(|it| NUMBER.top(it)),
            [2.0, 20.0, 1e6]
        );
        assert_eq!(BYTES.top(38.4 * 2f64.powi(30)), 40.0 * 2f64.powi(30));
    }
}
