//! Graphs of the last hour, rendered on the server as SVG paths, with their figures as text beside them.

use std::fmt::Write as _;

use maud::{Markup, html};
use vt_proto::text::{bytes_text, duration_text, microseconds_text, or_dash, rate_text};

use crate::board::history::{STEP_MS, Series};

const WIDTH: usize = 240;
const HEIGHT: usize = 48;
/// The width stands for at least five minutes, so that two points do not look like a trend.
const STEPS_MIN: usize = 20;

/// How a figure is written.
pub type Unit = fn(f64) -> String;
pub const NUMBER: Unit = rate_text;
pub const MILLISECONDS: Unit = |it| duration_text(it as u64);
pub const MICROSECONDS: Unit = |it| microseconds_text(it as u64);
pub const BYTES: Unit = |it| bytes_text(it as u64);

pub fn graphs(all: &[(&str, &Series, Unit)]) -> Markup {
    html! { .graphs { @for (title, series, unit) in all { (graph(title, series, *unit)) } } }
}

fn graph(title: &str, series: &Series, unit: Unit) -> Markup {
    let most = series.points().flatten().reduce(f64::max);
    let steps = series.points().len().saturating_sub(1).max(STEPS_MIN);
    html! {
        figure {
            figcaption { span.q { (title) } " " strong { (or_dash(series.last().map(unit))) } }
            svg viewBox={ "-2 -2 " (WIDTH + 4) " " (HEIGHT + 4) } aria-hidden="true" {
                path.axis d={ "M0 " (HEIGHT) "H" (WIDTH) } {}
                path.line d=(path(series, steps, most.unwrap_or(0.0))) {}
            }
            p.q {
                @match most {
                    Some(most) => { "last " (duration_text(steps as u64 * STEP_MS)) ", at most " (unit(most)) },
                    None => "nothing measured yet",
                }
            }
        }
    }
}

/// From zero to `most`, with the newest point at the right edge. What nobody measured is a gap.
fn path(series: &Series, steps: usize, most: f64) -> String {
    let (mut path, mut is_drawing) = (String::new(), false);
    let first = steps + 1 - series.points().len();
    for (index, point) in series.points().enumerate() {
        if let Some(value) = point {
            let x = (first + index) * WIDTH / steps;
            let y = HEIGHT as f64 * (1.0 - value / most.max(f64::MIN_POSITIVE));
            // A point alone is a line without length, which round ends make a dot.
            let _ = match is_drawing {
                true => write!(path, "L{x} {y:.0}"),
                false => write!(path, "M{x} {y:.0}h0"),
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
    fn a_line_ends_at_the_right_edge_and_breaks_at_a_gap() {
        let mut series = Series::default();
        assert_eq!(path(&series, 20, 0.0), "");
        for point in [Some(0.0), Some(4.0), None, Some(8.0)] {
            series.push(point);
        }
        assert_eq!(path(&series, 20, 8.0), "M204 48h0L216 24M240 0h0");
    }
}
