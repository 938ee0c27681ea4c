//! Several values of one metric taken together: Flink's `AggregatedMetric`.

use std::collections::BTreeMap;

use perennial_types::MetricValue;
use serde::Serialize;

use super::{Metrics, wanted};
use crate::answer::Refusal;

/// What can be told of several values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Aggregation {
    Min,
    Max,
    Avg,
    Sum,
    Skew,
}

impl Aggregation {
    const ALL: [Self; 5] = [Self::Min, Self::Max, Self::Avg, Self::Sum, Self::Skew];

    fn name(self) -> &'static str {
        match self {
            Self::Min => "min",
            Self::Max => "max",
            Self::Avg => "avg",
            Self::Sum => "sum",
            Self::Skew => "skew",
        }
    }

    /// Of at least one value.
    fn of(self, values: &[f64]) -> f64 {
        let sum: f64 = values.iter().sum();
        let average = sum / values.len() as f64;
        match self {
            Self::Min => values.iter().copied().fold(f64::INFINITY, f64::min),
            Self::Max => values.iter().copied().fold(f64::NEG_INFINITY, f64::max),
            Self::Avg => average,
            Self::Sum => sum,
            Self::Skew => skew(values, average),
        }
    }
}

/// How unevenly the values lie, in per cent: mean distance to their average, as a share of it. Flink's `DoubleSkew`: 0 when all are
/// equal, at most 100.
fn skew(values: &[f64], average: f64) -> f64 {
    if average == 0.0 {
        return 0.0;
    }
    let distance: f64 = values.iter().map(|value| (value - average).abs()).sum();
    (distance / values.len() as f64 / average.abs() * 100.0).min(100.0)
}

fn chosen(parameters: &BTreeMap<String, String>) -> Result<Vec<Aggregation>, Refusal> {
    let Some(names) = parameters.get("agg") else { return Ok(Aggregation::ALL.to_vec()) };
    let parse = |name: &str| {
        let known = Aggregation::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name));
        known.ok_or_else(|| {
            Refusal::bad_request(format!("agg `{name}` is invalid: expected min, max, avg, sum or skew"))
        })
    };
    names.split(',').filter(|name| !name.is_empty()).map(parse).collect()
}

/// Flink's `AggregatedMetric`: what there is, or what was asked for of its values.
#[derive(Debug, Serialize)]
pub(crate) struct Aggregated {
    id: String,
    #[serde(flatten)]
    told: BTreeMap<&'static str, f64>,
}

/// What there is in any of `all`, or what the values that are wanted come to.
pub(super) fn answer(all: &[Metrics], parameters: &BTreeMap<String, String>) -> Result<Vec<Aggregated>, Refusal> {
    let aggregations = chosen(parameters)?;
    let mut by_name = BTreeMap::<&str, Vec<f64>>::new();
    for (name, value) in all.iter().flatten() {
        by_name.entry(name).or_default().push(MetricValue::as_f64(*value));
    }
    let (wanted, told) = match wanted(parameters) {
        Some(wanted) => (wanted, aggregations),
        None => (by_name.keys().copied().collect(), Vec::new()),
    };
    let known = by_name.iter().filter(|(name, _)| wanted.contains(*name));
    let metric = |(id, values): (&&str, &Vec<f64>)| {
        let told = told.iter().map(|aggregation| (aggregation.name(), aggregation.of(values))).collect();
        Aggregated { id: (*id).to_owned(), told }
    };
    Ok(known.map(metric).collect())
}
