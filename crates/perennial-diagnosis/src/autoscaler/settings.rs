//! The options `job.autoscaler.*`.

use std::time::Duration;

use perennial_types::Configuration;
use perennial_types::config::{ConfigOption, options};

/// A saturated task measures slightly less than 1, so a higher boundary would never be crossed.
const UTILIZATION_MAX: f64 = 0.95;

/// Tasks are sampled once a second.
const WINDOW_MIN_MS: u64 = 3_000;

/// How a job is autoscaled.
#[derive(Debug, Clone, PartialEq)]
pub struct AutoscalerSettings {
    pub(super) is_scaling: bool,
    pub(super) stabilization_ms: u64,
    pub(super) window_ms: u64,
    pub(super) utilization_target: f64,
    pub(super) utilization_min: f64,
    pub(super) utilization_max: f64,
    /// 0 ignores the backlog.
    pub(super) catch_up_ms: u64,
    pub(super) scale_up_factor_max: f64,
    pub(super) scale_down_interval_ms: u64,
    pub(super) scale_down_factor_max: f64,
    pub(super) parallelism_min: u32,
    pub(super) parallelism_max: u32,
    /// `None` if ineffective scale-ups are not detected.
    pub(super) effectiveness_min: Option<f64>,
}

impl AutoscalerSettings {
    /// Reads a job's options. Values that contradict each other are clamped.
    pub fn new(config: &Configuration) -> Self {
        let ms = |option: &ConfigOption<Duration>| u64::try_from(config.get(option).as_millis()).unwrap_or(u64::MAX);
        let target = config.get(&options::AUTOSCALER_UTILIZATION_TARGET).clamp(0.01, UTILIZATION_MAX);
        let boundary = config.get(&options::AUTOSCALER_UTILIZATION_BOUNDARY);
        let lower = config.get(&options::AUTOSCALER_UTILIZATION_MIN).unwrap_or(target - boundary);
        let upper = config.get(&options::AUTOSCALER_UTILIZATION_MAX).unwrap_or(target + boundary);
        let parallelism_max = config.get(&options::AUTOSCALER_MAX_PARALLELISM).get();
        Self {
            is_scaling: config.get(&options::AUTOSCALER_SCALING_ENABLED),
            stabilization_ms: ms(&options::AUTOSCALER_STABILIZATION),
            window_ms: ms(&options::AUTOSCALER_METRICS_WINDOW).max(WINDOW_MIN_MS),
            utilization_target: target,
            utilization_min: lower.clamp(0.0, target),
            utilization_max: upper.clamp(target, UTILIZATION_MAX),
            catch_up_ms: ms(&options::AUTOSCALER_CATCH_UP),
            scale_up_factor_max: config.get(&options::AUTOSCALER_SCALE_UP_MAX_FACTOR),
            scale_down_interval_ms: ms(&options::AUTOSCALER_SCALE_DOWN_INTERVAL),
            scale_down_factor_max: config.get(&options::AUTOSCALER_SCALE_DOWN_MAX_FACTOR).min(1.0),
            parallelism_min: config.get(&options::AUTOSCALER_MIN_PARALLELISM).get().min(parallelism_max),
            parallelism_max,
            effectiveness_min: config
                .get(&options::AUTOSCALER_EFFECTIVENESS_DETECTION)
                .then(|| config.get(&options::AUTOSCALER_EFFECTIVENESS_THRESHOLD)),
        }
    }

    /// The highest parallelism that it scales a vertex to.
    pub fn parallelism_max(&self) -> u32 {
        self.parallelism_max
    }

    /// The task age at which the first metrics window is complete.
    pub(super) fn first_decision_ms(&self) -> u64 {
        self.stabilization_ms.saturating_add(self.window_ms)
    }
}
