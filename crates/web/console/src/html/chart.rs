//! Line charts as SVG.

use std::{collections::BTreeMap, fmt::Write as _};

use maud::{Markup, html};
use ottla_report::{HISTORY_SECONDS, SAMPLE_SECONDS};

use super::duration;

/// Width of the drawing, in its own units.
const WIDTH: u32 = 720;
/// Height of the drawing, in its own units.
const HEIGHT: f32 = 100.0;
/// Shortest time axis, in seconds.
const MIN_SECONDS: u32 = 300;
/// Time between two points from which the line has a gap, in seconds.
const GAP: u32 = 4 * SAMPLE_SECONDS;

/// Values by their time in seconds since 1970.
pub(crate) type Series = BTreeMap<u32, f32>;

/// Draws one or two named series up to `now_ms`. `show` writes a value with its unit.
pub(crate) fn chart(title: &str, series: &[(&str, &Series)], now_ms: i64, show: fn(f32) -> String) -> Markup {
    let now = u32::try_from(now_ms / 1000).unwrap_or(0);
    let points = || series.iter().flat_map(|(_, points)| points.iter());
    let age = points().map(|(time, _)| now.saturating_sub(*time)).max().unwrap_or(0);
    let seconds = age.next_multiple_of(MIN_SECONDS).clamp(MIN_SECONDS, HISTORY_SECONDS);
    let highest = points().map(|(_, value)| *value).fold(0.0, f32::max);
    let top = round_up(highest);
    let latest = |points: &Series| {
        points.last_key_value().filter(|(time, _)| now.saturating_sub(**time) < GAP).map(|it| *it.1)
    };
    let span = duration(i64::from(seconds) * 1000);
    html! {
        figure.card.chart {
            figcaption {
                strong { (title) }
                @for (at, (name, points)) in series.iter().enumerate() {
                    span class={ "key s" (at) } { (name) " " b { (latest(points).map_or(super::UNKNOWN.into(), show)) } }
                }
            }
            span.hint { @if highest > 0.0 { (show(top)) } @else if points().next().is_none() { "No values yet" } @else { "Always 0" } }
            svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label={ (title) " in the last " (span) ". The highest value is " (show(highest)) "." } {
                path.grid d="M0 0H720M0 50H720M0 100H720" {}
                @for (at, (_, points)) in series.iter().enumerate() {
                    path class={ "s" (at) } d=(line(points, now, seconds, top)) {}
                }
            }
            div.axis.hint { span { (span) " ago" } span { "now" } }
        }
    }
}

/// Returns the next value of the form 1, 2 or 5 times a power of ten.
fn round_up(value: f32) -> f32 {
    let power = 10_f32.powf(value.max(0.1).log10().floor());
    [1.0, 2.0, 5.0].map(|factor| factor * power).into_iter().find(|top| *top >= value).unwrap_or(10.0 * power)
}

fn line(points: &Series, now: u32, seconds: u32, top: f32) -> String {
    let mut path = String::new();
    let mut last = None;
    for (time, value) in points.range(now.saturating_sub(seconds)..) {
        let x = WIDTH - now.saturating_sub(*time) * WIDTH / seconds;
        let y = HEIGHT * (1.0 - value / top);
        // A line without a length is drawn as a dot.
        let _ = match last.replace(*time).is_some_and(|last| time - last < GAP) {
            true => write!(path, "L{x} {y:.0}"),
            false => write!(path, "M{x} {y:.0}h0"),
        };
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaves_a_gap_when_samples_are_missing() {
        let points = Series::from([(0, 9.0), (700, 0.0), (710, 5.0), (1000, 10.0), (1005, 10.0)]);
        assert_eq!(line(&points, 1000, 300, 10.0), "M0 100h0L24 50M720 0h0L720 0");
        assert_eq!([3.0, 20.0, 501.0].map(round_up), [5.0, 20.0, 1000.0]);
    }
}
