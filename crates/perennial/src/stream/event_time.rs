//! Event time of streams.

use std::sync::Arc;
use std::time::Duration;

use perennial_runtime::{AlignmentSettings, AssignWatermarks, WatermarkSettings};
use perennial_types::Record;
use perennial_types::metrics::FUTURE_TIMESTAMPS;

use super::DataStream;
use crate::graph::code::erased;
use crate::{JobError, WatermarkStrategy};

impl<T: Record> DataStream<T> {
    /// Gives the stream event time: says where the timestamps of its records lie, and makes watermarks of them.
    ///
    /// The stream that comes out knows where its timestamps lie. So do `filter`, the partitioners, `key_by`, and a union of
    /// streams that have it from one strategy, cloned. Calls that change the records forget it; say it again with
    /// [`with_timestamps`](Self::with_timestamps). Watermarks made before this call end here.
    ///
    /// A timestamp that is further ahead of the clock than `pipeline.watermark.max-future-skew` does not advance the watermark.
    ///
    /// Best called right behind the source: the closer to where the records come in order, the less has to be waited for.
    pub fn assign_timestamps_and_watermarks(&self, strategy: WatermarkStrategy<T>) -> DataStream<T> {
        let WatermarkStrategy { out_of_orderness, timestamps, idleness, generator, alignment } = strategy;
        let Some(timestamps) = timestamps.or_else(|| self.timestamps().cloned()) else {
            let problem = "the watermark strategy has no timestamp assigner, and the records have no timestamps";
            let remedy = "assign them: `.with_timestamp_assigner(|record| record.time_ms)`";
            self.environment().fail(JobError::operator("Timestamps/Watermarks", problem, remedy));
            return self.clone();
        };
        let interval = self.environment().auto_watermark_interval();
        let settings = WatermarkSettings { out_of_orderness, idleness, interval };
        let makes_watermarks = (out_of_orderness.is_some() || generator.is_some()) && !interval.is_zero();
        if let Some(Err(error)) = alignment.as_ref().map(|alignment| check_alignment(alignment, makes_watermarks)) {
            self.environment().fail(error);
        }
        let (of_records, of_node) = (Arc::clone(&timestamps), alignment.clone());
        let stream = self.add_operator("Timestamps/Watermarks", move |context, outputs| {
            let (timestamps, clock) = (Arc::clone(&timestamps), context.builder.clock());
            let (next, lag) = (outputs.main()?, context.runtime().metrics().gauge("currentEmitEventTimeLag"));
            let assign = AssignWatermarks::with_generator(timestamps, settings, generator.clone(), clock, next);
            let skew = if makes_watermarks { context.task.max_future_skew() } else { Duration::ZERO };
            let assign = assign.with_max_future_skew(skew, context.runtime().metrics().counter(FUTURE_TIMESTAMPS));
            let assign =
                assign.checkpointed(context.state()?, (context.task.attempt.subtask, context.task.parallelism))?;
            let assign = assign.aligned(alignment.as_ref(), context.builder, context.operator.id);
            Ok(erased::<T>(assign.showing_lag(lag).measured_by(context.builder.operator(context.operator.id))))
        });
        if let [port] = stream.ports() {
            self.environment().update(port.node, |node| (node.assigns_watermarks, node.alignment) = (true, of_node));
        }
        stream.timed(Some(of_records))
    }

    /// Says where the event time of the records lies, in ms since 1970, for what comes behind: windows, timers. Watermarks
    /// still come from upstream.
    pub fn with_timestamps(&self, timestamp: impl Fn(&T) -> i64 + Send + Sync + 'static) -> DataStream<T> {
        self.clone().timed(Some(Arc::new(timestamp)))
    }
}

fn check_alignment(alignment: &AlignmentSettings, makes_watermarks: bool) -> Result<(), JobError> {
    let (problem, remedy) = if alignment.max_drift < Duration::from_millis(1) {
        ("has a maximum drift below 1 ms", "use a longer drift, such as `Duration::from_secs(20)`")
    } else if alignment.update_interval.is_zero() {
        ("has an update interval of zero", "use a longer interval; the default is 1 s")
    } else if !makes_watermarks {
        (
            "has no watermarks to align",
            "use a strategy that generates watermarks, and a pipeline.auto-watermark-interval above 0",
        )
    } else {
        return Ok(());
    };
    Err(JobError::operator("Timestamps/Watermarks", format!("watermark group `{}` {problem}", alignment.group), remedy))
}
