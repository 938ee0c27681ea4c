//! What the job did in the last hour: a chart for each number.

use maud::{Markup, html};
use perennial_types::JobId;

use crate::chart::Chart;
use crate::context::Context;
use crate::history::{INTERVAL, Point};
use crate::units;

/// The vertical axis reaches at least this value, so that its ticks are whole numbers.
const RANGE_MIN: f64 = 2.0;

pub(super) fn card(context: &Context<'_>, job: JobId) -> Markup {
    let points = context.history.of(job);
    let chart = |name: &str, value: fn(&Point) -> Option<f32>, format: fn(f64) -> String| {
        let samples: Vec<(u64, f64)> =
            points.iter().filter_map(|point| Some((point.at_ms, value(point)?.into()))).collect();
        let max = samples.iter().map(|(_, value)| *value).fold(RANGE_MIN, f64::max);
        Chart { name, samples: &samples, range: (0.0, max), gap_ms: 3000 * INTERVAL.as_secs(), format }.card()
    };
    let charts = [
        chart(context.text("Records / s", "記錄數 / 秒"), |point| Some(point.records), units::short),
        chart(context.text("Pending records", "待讀記錄數"), |point| point.pending, units::short),
        chart(context.text("Event-time lag", "事件時間落後"), |point| point.lag_ms, |lag| units::duration(lag as u64)),
        chart(
            context.text("Backpressure", "背壓"),
            |point| Some(point.back_pressured * 100.0),
            |percent| format!("{percent:.0}%"),
        ),
    ];
    html! { @if points.len() > 1 { div.cards { @for chart in charts { (chart) } } } }
}
