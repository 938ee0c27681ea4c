//! A line chart of one value over time, with labelled axes.
//!
//! The labels are HTML beside a stretched drawing, so they keep their size at any width.

use maud::{Markup, html};

use crate::drawing::VIEW_BOX;
use crate::parts;

/// Size of [`VIEW_BOX`].
const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 100.0;

/// What a chart shows.
pub(crate) struct Chart<'a> {
    pub(crate) name: &'a str,
    /// Milliseconds of the Unix epoch and a value, oldest first.
    pub(crate) samples: &'a [(u64, f64)],
    /// Values that the vertical axis must include, lowest first.
    pub(crate) range: (f64, f64),
    /// Samples at least this far apart are not connected.
    pub(crate) gap_ms: u64,
    pub(crate) format: fn(f64) -> String,
}

impl Chart<'_> {
    /// A card with the newest value and the chart; nothing without samples.
    pub(crate) fn card(&self) -> Markup {
        let (Some(&(from_ms, _)), Some(&(to_ms, newest))) = (self.samples.first(), self.samples.last()) else {
            return html! {};
        };
        let ticks = ticks(self.range);
        let (low, high) = (ticks.first().copied().unwrap_or(0.0), ticks.last().copied().unwrap_or(1.0));
        let y = |value: f64| format!("{:.1}", HEIGHT * (high - value) / (high - low));
        let x = |at_ms: u64| WIDTH * at_ms.saturating_sub(from_ms) as f64 / to_ms.saturating_sub(from_ms).max(1) as f64;
        let lines = self.samples.chunk_by(|(one, _), (next, _)| next.saturating_sub(*one) < self.gap_ms).map(|line| {
            // The first point twice, so that a single sample is drawn as a dot.
            let points = line.first().into_iter().chain(line);
            points.map(|(at_ms, value)| format!("{:.0},{}", x(*at_ms), y(*value))).collect::<Vec<_>>().join(" ")
        });
        html! { div.card {
            h2 { (self.name) }
            div.big { ((self.format)(newest)) }
            div.chart {
                div.ticks { @for tick in ticks.iter().rev() { span { ((self.format)(*tick)) } } }
                svg viewBox=(VIEW_BOX) preserveAspectRatio="none" role="img" aria-label=(self.name) {
                    @for tick in &ticks { line.grid x2=(WIDTH) y1=(y(*tick)) y2=(y(*tick)) {} }
                    @for line in lines { polyline points=(line) {} }
                }
                div.axis { (parts::time(from_ms)) (parts::time(to_ms)) }
            }
        } }
    }
}

/// At least two evenly spaced round values that enclose the range, lowest first.
fn ticks((low, high): (f64, f64)) -> Vec<f64> {
    let span = if high > low { high - low } else { low.abs().max(1.0) };
    let rough = span / 3.0;
    let magnitude = 10_f64.powf(rough.log10().floor());
    let step = magnitude * [1.0, 2.0, 5.0].into_iter().find(|factor| factor * magnitude >= rough).unwrap_or(10.0);
    let first = (low / step).floor();
    let steps = ((high / step).ceil() - first).clamp(1.0, 5.0) as u32;
    (0..=steps).map(|index| (first + f64::from(index)) * step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units;

    #[test]
    fn ticks_are_round_and_enclose_the_range() {
        assert_eq!(ticks((0.0, 100.0)), [0.0, 50.0, 100.0]);
        assert_eq!(ticks((0.0, 2050.0)), [0.0, 1000.0, 2000.0, 3000.0]);
        assert_eq!(ticks((-3.0, 2.0)), [-4.0, -2.0, 0.0, 2.0]);
        assert_eq!(ticks((1e12 + 1.0, 1e12 + 12.0)), [1e12, 1e12 + 5.0, 1e12 + 10.0, 1e12 + 15.0]);
        assert_eq!(ticks((0.0, 0.0)), [0.0, 0.5]);
    }

    #[test]
    fn a_chart_has_both_axes_and_leaves_gaps() {
        let samples = [(10_000, 0.0), (20_000, 5.0), (110_000, 10.0)];
        let chart = Chart { name: "a", samples: &samples, range: (0.0, 10.0), gap_ms: 30_000, format: units::number };
        let html = chart.card().into_string();
        for part in [
            "<span>10</span><span>5</span><span>0</span>",
            r#"data-ts="10000""#,
            r#"data-ts="110000""#,
            r#"points="0,100.0 0,100.0 100,50.0""#,
            r#"points="1000,0.0 1000,0.0""#,
        ] {
            assert!(html.contains(part), "{part}: {html}");
        }
    }
}
