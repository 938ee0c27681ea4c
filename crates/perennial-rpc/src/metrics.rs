//! What is measured of tasks and processes on the wire.

use perennial_types::metrics::{MetricKind, NO_WATERMARK, UserMetric};
use perennial_types::{CheckpointId, OperatorMetrics, ProcessMetrics, TaskCounts, TaskMetrics};

use crate::taskmanager::wire::{all, each, raw};
use crate::wire::{WireError, id, pb};

impl From<TaskMetrics> for pb::TaskMetrics {
    fn from(metrics: TaskMetrics) -> Self {
        let counts = |counts: TaskCounts| (counts != TaskCounts::default()).then(|| counts.into());
        Self {
            total: counts(metrics.total),
            recent: counts(metrics.recent),
            recent_ms: metrics.recent_ms,
            is_back_pressured: metrics.is_back_pressured,
            input_watermark: said(metrics.input_watermark),
            output_watermark: said(metrics.output_watermark),
            input_queue: metrics.input_queue,
            input_capacity: metrics.input_capacity,
            output_queue: metrics.output_queue,
            output_capacity: metrics.output_capacity,
            alignment_ns: metrics.alignment_ns,
            start_delay_ns: metrics.start_delay_ns,
            writing: metrics.writing.map(|checkpoint| checkpoint.0),
            operators: all(metrics.operators.to_vec()),
        }
    }
}

impl TryFrom<pb::TaskMetrics> for TaskMetrics {
    type Error = WireError;

    fn try_from(metrics: pb::TaskMetrics) -> Result<Self, WireError> {
        Ok(Self {
            total: metrics.total.map(Into::into).unwrap_or_default(),
            recent: metrics.recent.map(Into::into).unwrap_or_default(),
            recent_ms: metrics.recent_ms,
            is_back_pressured: metrics.is_back_pressured,
            input_watermark: metrics.input_watermark.unwrap_or(NO_WATERMARK),
            output_watermark: metrics.output_watermark.unwrap_or(NO_WATERMARK),
            input_queue: metrics.input_queue,
            input_capacity: metrics.input_capacity,
            output_queue: metrics.output_queue,
            output_capacity: metrics.output_capacity,
            alignment_ns: metrics.alignment_ns,
            start_delay_ns: metrics.start_delay_ns,
            writing: metrics.writing.map(CheckpointId),
            operators: each::<_, OperatorMetrics>(metrics.operators)?.into(),
        })
    }
}

/// A watermark, once there is one.
fn said(watermark: i64) -> Option<i64> {
    (watermark != NO_WATERMARK).then_some(watermark)
}

impl From<TaskCounts> for pb::TaskCounts {
    fn from(counts: TaskCounts) -> Self {
        Self {
            records_in: counts.records_in,
            records_out: counts.records_out,
            remote_bytes_in: counts.remote_bytes_in,
            remote_bytes_out: counts.remote_bytes_out,
            busy_ms: counts.busy_ms,
            back_pressured_ms: counts.back_pressured_ms,
            local_bytes_in: counts.local_bytes_in,
            local_bytes_out: counts.local_bytes_out,
            idle_ms: counts.idle_ms,
        }
    }
}

impl From<pb::TaskCounts> for TaskCounts {
    fn from(counts: pb::TaskCounts) -> Self {
        Self {
            records_in: counts.records_in,
            records_out: counts.records_out,
            local_bytes_in: counts.local_bytes_in,
            remote_bytes_in: counts.remote_bytes_in,
            local_bytes_out: counts.local_bytes_out,
            remote_bytes_out: counts.remote_bytes_out,
            busy_ms: counts.busy_ms,
            back_pressured_ms: counts.back_pressured_ms,
            idle_ms: counts.idle_ms,
        }
    }
}

impl From<OperatorMetrics> for pb::OperatorMetrics {
    fn from(metrics: OperatorMetrics) -> Self {
        Self {
            operator: raw(metrics.operator.as_bytes()),
            records_in: metrics.records_in,
            records_out: metrics.records_out,
            recent_in: metrics.recent_in,
            recent_out: metrics.recent_out,
            input_watermark: said(metrics.input_watermark),
            output_watermark: said(metrics.output_watermark),
            late_records_dropped: metrics.late_records_dropped,
            records_in_errors: metrics.records_in_errors,
            own: metrics.own.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<UserMetric> for pb::UserMetric {
    fn from(UserMetric { name, kind, bits }: UserMetric) -> Self {
        Self { name, is_counter: kind == MetricKind::Counter, bits }
    }
}

impl From<pb::UserMetric> for UserMetric {
    fn from(pb::UserMetric { name, is_counter, bits }: pb::UserMetric) -> Self {
        Self { name, kind: if is_counter { MetricKind::Counter } else { MetricKind::Gauge }, bits }
    }
}

impl TryFrom<pb::OperatorMetrics> for OperatorMetrics {
    type Error = WireError;

    fn try_from(metrics: pb::OperatorMetrics) -> Result<Self, WireError> {
        Ok(Self {
            operator: id(&metrics.operator, "metrics.operators.operator")?,
            records_in: metrics.records_in,
            records_out: metrics.records_out,
            recent_in: metrics.recent_in,
            recent_out: metrics.recent_out,
            input_watermark: metrics.input_watermark.unwrap_or(NO_WATERMARK),
            output_watermark: metrics.output_watermark.unwrap_or(NO_WATERMARK),
            late_records_dropped: metrics.late_records_dropped,
            records_in_errors: metrics.records_in_errors,
            own: metrics.own.into_iter().map(Into::into).collect(),
        })
    }
}

impl From<ProcessMetrics> for pb::ProcessMetrics {
    fn from(metrics: ProcessMetrics) -> Self {
        Self {
            cpu_ns: metrics.cpu_ns,
            recent_cpu_ns: metrics.recent_cpu_ns,
            recent_ms: metrics.recent_ms,
            processors: metrics.processors,
            data_bytes: metrics.data_bytes,
            threads: metrics.threads,
            memory_bytes: metrics.memory_bytes,
            open_files: metrics.open_files,
            open_files_max: metrics.open_files_max,
        }
    }
}

impl From<pb::ProcessMetrics> for ProcessMetrics {
    fn from(metrics: pb::ProcessMetrics) -> Self {
        Self {
            cpu_ns: metrics.cpu_ns,
            recent_cpu_ns: metrics.recent_cpu_ns,
            recent_ms: metrics.recent_ms,
            processors: metrics.processors,
            data_bytes: metrics.data_bytes,
            threads: metrics.threads,
            memory_bytes: metrics.memory_bytes,
            open_files: metrics.open_files,
            open_files_max: metrics.open_files_max,
        }
    }
}
