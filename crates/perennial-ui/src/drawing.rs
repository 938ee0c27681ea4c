//! Drawings along an axis of time. The reports of `perennial chaos` are made of them, too.

use maud::{Markup, html};

pub use crate::assets::STYLE;

/// Size of a drawing of lines. The page stretches it.
pub const VIEW_BOX: &str = "0 0 1000 100";
const WIDTH: u64 = 1000;
const HEIGHT: f32 = 100.0;

/// The narrowest band, in percent: half a second is less than a pixel of an hour.
const NARROWEST: f64 = 0.3;

/// Steps of an axis that ends now. The axis moves by whole steps, so that a quiet strip is not sent anew every second.
const STEPS: u64 = 300;

/// The times from the left edge of a drawing to the right.
#[derive(Debug, Clone, Copy)]
pub struct Axis {
    /// The time at the left edge.
    pub from_ms: u64,
    /// The time between the edges.
    pub span_ms: u64,
}

impl Axis {
    /// An axis that ends about now.
    pub(crate) fn until(now_ms: u64, span_ms: u64) -> Self {
        let step = span_ms / STEPS;
        let end = now_ms.div_ceil(step) * step;
        Self { from_ms: end.saturating_sub(span_ms), span_ms }
    }

    /// Where a time is, in percent of the width.
    fn percent(self, ms: u64) -> f64 {
        100.0 * ms.saturating_sub(self.from_ms).min(self.span_ms) as f64 / self.span_ms.max(1) as f64
    }

    /// Place and width of a band, in percent.
    pub fn band(self, from_ms: u64, until_ms: u64) -> (f64, f64) {
        let (from, until) = (self.percent(from_ms), self.percent(until_ms));
        let width = (until - from).max(NARROWEST);
        (from.min(100.0 - width), width)
    }

    /// The points of a line through values, with `most` at the upper edge.
    pub fn points(self, values: &[(u64, f32)], most: f32) -> String {
        let place = |(at_ms, value): &(u64, f32)| {
            let x = WIDTH * at_ms.saturating_sub(self.from_ms) / self.span_ms.max(1);
            format!("{x},{:.0}", HEIGHT - value / most.max(f32::MIN_POSITIVE) * (HEIGHT - 4.0) - 2.0)
        };
        values.iter().map(place).collect::<Vec<_>>().join(" ")
    }
}

/// A stretch of time in a lane.
#[derive(Debug, Clone)]
pub struct Band {
    /// Its beginning.
    pub from_ms: u64,
    /// Its end.
    pub until_ms: u64,
    /// The class of its colour, such as `good`.
    pub tone: &'static str,
    /// Written on the band if there is room.
    pub label: String,
    /// Shown under the pointer.
    pub title: String,
}

/// One lane of a strip, for an element with the class `lanes`.
pub fn lane(axis: Axis, name: &str, bands: &[Band]) -> Markup {
    /// Width of a letter in a lane of the usual size, in percent.
    const LETTER: f64 = 1.1;
    html! {
        span { (name) }
        svg.lane width="100%" height="20" {
            rect.sunk width="100%" height="20" rx="4" {}
            @for band in bands {
                @let (x, width) = axis.band(band.from_ms, band.until_ms);
                svg x={ (format!("{x:.2}")) "%" } width={ (format!("{width:.2}")) "%" } height="20" {
                    rect class=(band.tone) width="100%" height="20" rx="4" {}
                    @if width > LETTER * (band.label.len() + 1) as f64 { text.on x="8" y="14" { (band.label) } }
                    title { (band.title) }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_axis_ends_now_and_moves_by_steps() {
        let axis = Axis::until(7_200_001, 3_600_000);
        assert_eq!(axis.from_ms, 7_212_000 - 3_600_000);
        assert_eq!(Axis::until(7_211_999, 3_600_000).from_ms, axis.from_ms);
        assert_eq!([0, 7_212_000 - 1_800_000, u64::MAX].map(|ms| axis.percent(ms)), [0.0, 50.0, 100.0]);
        assert_eq!(axis.band(u64::MAX, u64::MAX), (99.7, 0.3), "what has just begun is seen");
    }
}
