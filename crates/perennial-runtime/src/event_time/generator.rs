//! Watermarks that the user's code makes.

use std::sync::Arc;

/// Makes watermarks of the records of one split. Flink's `WatermarkGenerator`.
///
/// A watermark says that no record of this or an earlier time is expected any more. One that is not later than the last means nothing.
///
/// It gets no record that is further ahead of the clock than `pipeline.watermark.max-future-skew`. If it returns such a watermark other
/// than `i64::MAX`, the watermark is ignored, and a new generator takes its place.
pub trait WatermarkGenerator<T>: Send {
    /// Called for each record, with its timestamp. A watermark that it returns is emitted right behind the record.
    fn on_event(&mut self, record: &T, timestamp: i64) -> Option<i64>;

    /// Called every `pipeline.auto-watermark-interval`.
    fn on_periodic_emit(&mut self) -> Option<i64> {
        None
    }
}

/// Makes a generator for each split.
pub type GeneratorFactory<T> = Arc<dyn Fn() -> Box<dyn WatermarkGenerator<T>> + Send + Sync>;
