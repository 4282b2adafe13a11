//! Draws the console's line charts of the last hour as SVG.
//!
//! The values are sampled every 10 seconds, and are usually combined from all brokers, so a value is too low
//! if a broker's part of it is missing. Each chart therefore has a [`Coverage`], which says for each sample
//! time whether the value is *complete*. Incomplete values get a separate line and are labeled "at least",
//! and periods with incomplete or missing values have a shaded background.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use maud::{Html, html};
use ottla_report::{HISTORY_SECONDS, SAMPLE_SECONDS};

use super::{UNKNOWN, duration};

/// Width of the drawing, in SVG user units.
const WIDTH: u32 = 720;
/// Height of the drawing, in SVG user units.
const HEIGHT: f32 = 100.0;
/// Shortest time axis, in seconds.
const MIN_SECONDS: u32 = 300;
/// Two points that are at least this many seconds apart are not connected.
const MIN_GAP_SECONDS: u32 = 4 * SAMPLE_SECONDS;

/// Values by their time in seconds since 1970.
pub(crate) type Series = BTreeMap<u32, f32>;
/// The times of all samples, each with `true` if no broker's value is missing.
pub(crate) type Coverage = BTreeMap<u32, bool>;

/// One or two named series.
pub(crate) struct Chart<'a> {
    pub title: &'a str,
    pub series: &'a [(&'a str, &'a Series)],
    pub coverage: &'a Coverage,
    /// End of the time axis, in seconds since 1970.
    pub now: u32,
    /// Formats a value with its unit.
    pub show: fn(f32) -> String,
}

impl Chart<'_> {
    /// Renders the chart with its legend, which shows the latest values if they are recent.
    pub(crate) fn draw(&self) -> Html {
        let values = || self.series.iter().flat_map(|(_, points)| points.range(self.start()..));
        let highest = values().map(|(_, value)| *value).fold(0.0, f32::max);
        let top = round_up(highest);
        let span = duration(i64::from(self.seconds()) * 1000);
        let latest =
            self.times().last().map(|(time, _)| time).filter(|time| time + MIN_GAP_SECONDS > self.now);
        let shade = self.shade();
        html! {
            figure.card.chart {
                figcaption {
                    div.axis { strong { (self.title) } output.hint aria-live="off" { "now" } }
                    @for (at, (name, points)) in self.series.iter().enumerate() {
                        span class={ "key s" (at) } { (name) " " b { (latest.map_or(UNKNOWN.into(), |time| self.value(points, time))) } }
                    }
                }
                span.hint { @if highest > 0.0 { ((self.show)(top)) } @else if values().next().is_none() { "No values yet" } @else { "All known values are 0" } }
                svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img" data-points=(self.points())
                    aria-label={ (self.title) " in the last " (span) ". The highest value is " ((self.show)(highest)) "." } {
                    path.shade d=(shade) {}
                    path.grid d="M0 0H720M0 50H720M0 100H720" {}
                    @for (at, (_, points)) in self.series.iter().enumerate() {
                        // The first path has the complete values, and the second the incomplete ones.
                        path class={ "s" (at) } d=(self.line(points, top, true)) {}
                        path class={ "partial s" (at) } d=(self.line(points, top, false)) {}
                    }
                    path.pointer {}
                }
                div.axis.hint {
                    span { (clock(self.start())) } span { (clock(self.start().midpoint(self.now))) } span { (clock(self.now)) " UTC" }
                }
                div.note.hint {
                    @if self.times().any(|(_, is_complete)| !is_complete) { "Shaded: a broker's data is missing." }
                    @else if !shade.is_empty() { "Shaded: no measurements." }
                }
            }
        }
    }

    /// Returns the length of the time axis.
    fn seconds(&self) -> u32 {
        let age = self.coverage.keys().next().map_or(0, |first| self.now.saturating_sub(*first));
        age.clamp(MIN_SECONDS, HISTORY_SECONDS).next_multiple_of(MIN_SECONDS)
    }

    fn start(&self) -> u32 {
        self.now.saturating_sub(self.seconds())
    }

    fn x(&self, time: u32) -> u32 {
        WIDTH - self.now.saturating_sub(time) * WIDTH / self.seconds()
    }

    /// Returns the part of the coverage that is on the axis.
    fn times(&self) -> impl Iterator<Item = (u32, bool)> {
        self.coverage.range(self.start()..=self.now).map(|(time, is_complete)| (*time, *is_complete))
    }

    /// Formats the value at `time`, as a lower bound if a broker's part of it is missing.
    fn value(&self, points: &Series, time: u32) -> String {
        match points.get(&time).copied().map(self.show) {
            Some(value) if self.coverage.get(&time) == Some(&true) => value,
            Some(value) => format!("at least {value}"),
            None => UNKNOWN.into(),
        }
    }

    /// Returns the data from which the browser script shows the values under the mouse pointer: one line per
    /// sample with the x coordinate, the time and the values.
    fn points(&self) -> String {
        let line = |(time, _)| {
            let values: Vec<_> = self.series.iter().map(|(_, points)| self.value(points, time)).collect();
            format!("{}|{} UTC|{}", self.x(time), clock(time), values.join("|"))
        };
        self.times().map(line).collect::<Vec<_>>().join("\n")
    }

    /// Draws either the complete or the incomplete values. The two kinds are never connected, because the
    /// step between them would look like a real change.
    fn line(&self, points: &Series, top: f32, draws_complete: bool) -> String {
        let mut path = String::new();
        let mut last = None;
        for (time, is_complete) in self.times() {
            if is_complete != draws_complete {
                last = None;
            } else if let Some(value) = points.get(&time) {
                let x = self.x(time);
                let y = HEIGHT * (1.0 - value / top);
                // A line of length zero is drawn as a dot.
                let _ = match last.replace(time).is_some_and(|last| time - last < MIN_GAP_SECONDS) {
                    true => write!(path, "L{x} {y:.0}"),
                    false => write!(path, "M{x} {y:.0}h0"),
                };
            }
        }
        path
    }

    /// Returns the path that shades the area between two complete samples if data is missing between them.
    fn shade(&self) -> String {
        let mut edges = BTreeSet::from([self.start(), self.now]);
        edges.extend(self.times().filter(|(_, is_complete)| *is_complete).map(|(time, _)| time));
        let mut path = String::new();
        for (from, to) in edges.iter().zip(edges.iter().skip(1)) {
            if to - from >= MIN_GAP_SECONDS
                || self.coverage.range(from..=to).any(|(_, is_complete)| !is_complete)
            {
                let left = self.x(*from);
                let _ = write!(path, "M{left} 0H{}V{HEIGHT}H{left}z", self.x(*to));
            }
        }
        path
    }
}

/// Returns the time of day in UTC.
fn clock(time: u32) -> String {
    format!("{:02}:{:02}:{:02}", time / 3600 % 24, time / 60 % 60, time % 60)
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn round_up(value: f32) -> f32 {
    let power = 10_f32.powf(value.max(0.1).log10().floor());
    [1.0, 2.0, 5.0].map(|factor| factor * power).into_iter().find(|top| *top >= value).unwrap_or(10.0 * power)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(coverage: &Coverage) -> Chart<'_> {
        Chart { title: "", series: &[], coverage, now: 1000, show: |value| value.to_string() }
    }

    #[test]
    fn leaves_a_gap_when_samples_are_missing() {
        let points = Series::from([(700, 0.0), (710, 5.0), (990, 10.0), (1000, 10.0), (u32::MAX, 1.0)]);
        let coverage = points.keys().map(|time| (*time, true)).collect();
        assert_eq!(chart(&coverage).line(&points, 10.0, true), "M0 100h0L24 50M696 0h0L720 0");
        assert_eq!(chart(&coverage).shade(), "M24 0H696V100H24z");
        assert_eq!([3.0, 20.0, 501.0].map(round_up), [5.0, 20.0, 1000.0]);
    }

    #[test]
    fn breaks_the_line_when_a_value_is_incomplete() {
        let points = Series::from([(980, 10.0), (990, 5.0), (1000, 10.0)]);
        let coverage = Coverage::from([(980, true), (990, false), (1000, true)]);
        let chart = chart(&coverage);
        assert_eq!(chart.line(&points, 10.0, true), "M672 0h0M720 0h0");
        assert_eq!(chart.line(&points, 10.0, false), "M696 50h0");
        assert!(chart.shade().ends_with("M672 0H720V100H672z"));
        assert_eq!([980, 990, 995].map(|time| chart.value(&points, time)), ["10", "at least 5", UNKNOWN]);
    }
}
