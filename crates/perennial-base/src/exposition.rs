//! Prometheus' text format, with names and labels as Flink's reporter writes them.

use std::collections::BTreeMap;
use std::fmt::Display;

use perennial_types::MetricValue;

/// Media type of the format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Samples of one process, gathered for one answer.
#[derive(Debug, Default)]
pub struct Exposition {
    /// By name: Prometheus wants all samples of one together.
    families: BTreeMap<String, Family>,
}

#[derive(Debug)]
struct Family {
    help: String,
    kind: Kind,
    samples: String,
}

/// How samples are to be taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// As they are.
    Gauge,
    /// As a count that falls only when the process begins anew.
    Counter,
    /// As counts up to some bounds.
    Histogram,
}

/// Labels in the form in which they stand behind a name.
#[derive(Debug, Clone, Default)]
pub struct Labels(String);

impl Labels {
    /// These and one more. What is not a letter, a digit, a colon or an underscore becomes an underscore in its value, as in Flink.
    #[must_use]
    pub fn with(&self, name: &str, value: impl Display) -> Self {
        self.with_exact(name, &replaced(&value.to_string()))
    }

    /// These and one more, whose value stays as it is: for names that a user passes to a command.
    #[must_use]
    pub fn with_exact(&self, name: &str, value: &str) -> Self {
        let comma = if self.0.is_empty() { "" } else { "," };
        let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        Self(format!("{}{comma}{name}=\"{value}\"", self.0))
    }
}

fn replaced(text: &str) -> String {
    let allowed = |char: char| char.is_ascii_alphanumeric() || matches!(char, ':' | '_');
    text.chars().map(|char| if allowed(char) { char } else { '_' }).collect()
}

impl Exposition {
    /// Adds metrics of one of Flink's scopes, such as `taskmanager_job_task`. All are gauges, as in Flink.
    pub fn add<'m>(&mut self, scope: &str, labels: &Labels, metrics: impl IntoIterator<Item = (&'m str, MetricValue)>) {
        for (name, value) in metrics {
            let full = format!("flink_{scope}_{}", replaced(name));
            let family = self.family(&full, Kind::Gauge, || format!("{name} (scope: {scope})"));
            family.put(&full, labels, value.as_f64());
        }
    }

    /// Adds a metric that Flink does not have.
    pub fn add_own(&mut self, name: &str, help: &str, kind: Kind, labels: &Labels, value: MetricValue) {
        let full = format!("perennial_{name}");
        self.family(&full, kind, || help.to_owned()).put(&full, labels, value.as_f64());
    }

    /// Adds a histogram that Flink does not have: how many there were up to each bound, in all, and what they come to together.
    pub fn add_histogram(&mut self, name: &str, help: &str, up_to: &[(f64, u64)], count: u64, sum: f64) {
        let full = format!("perennial_{name}");
        let family = self.family(&full, Kind::Histogram, || help.to_owned());
        for (bound, count) in up_to {
            family.put(&format!("{full}_bucket"), &Labels(format!("le=\"{bound}\"")), *count as f64);
        }
        family.put(&format!("{full}_bucket"), &Labels("le=\"+Inf\"".to_owned()), count as f64);
        family.put(&format!("{full}_sum"), &Labels::default(), sum);
        family.put(&format!("{full}_count"), &Labels::default(), count as f64);
    }

    fn family(&mut self, name: &str, kind: Kind, help: impl FnOnce() -> String) -> &mut Family {
        let new = || Family { help: help(), kind, samples: String::new() };
        self.families.entry(name.to_owned()).or_insert_with(new)
    }
}

impl Family {
    fn put(&mut self, name: &str, Labels(labels): &Labels, value: f64) {
        let line =
            if labels.is_empty() { format!("{name} {value}\n") } else { format!("{name}{{{labels}}} {value}\n") };
        self.samples.push_str(&line);
    }
}

impl Display for Exposition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.families.iter().try_for_each(|(name, Family { help, kind, samples })| {
            let kind = match kind {
                Kind::Gauge => "gauge",
                Kind::Counter => "counter",
                Kind::Histogram => "histogram",
            };
            write!(f, "# HELP {name} {help}\n# TYPE {name} {kind}\n{samples}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_one_name_stand_together_under_flinks_name() {
        let mut all = Exposition::default();
        let task = Labels::default().with("task_name", "Source: \"words\" -> Map").with("subtask_index", 0);
        all.add(
            "taskmanager_job_task",
            &task,
            vec![
                ("buffers.inPoolUsage", MetricValue::Number(0.5)),
                ("currentInputWatermark", MetricValue::Whole(i64::MIN)),
            ],
        );
        all.add("taskmanager_job_task", &Labels::default(), vec![("buffers.inPoolUsage", MetricValue::Flag(true))]);
        all.add_own("raft_term", "Raft's term.", Kind::Counter, &Labels::default(), MetricValue::Whole(7));
        all.add_histogram("time", "Seconds.", &[(0.5, 1), (1.0, 3)], 4, 7.25);
        assert_eq!(
            all.to_string(),
            "# HELP flink_taskmanager_job_task_buffers_inPoolUsage buffers.inPoolUsage (scope: taskmanager_job_task)\n\
             # TYPE flink_taskmanager_job_task_buffers_inPoolUsage gauge\n\
             flink_taskmanager_job_task_buffers_inPoolUsage{task_name=\"Source:__words_____Map\",subtask_index=\"0\"} 0.5\n\
             flink_taskmanager_job_task_buffers_inPoolUsage 1\n\
             # HELP flink_taskmanager_job_task_currentInputWatermark currentInputWatermark (scope: taskmanager_job_task)\n\
             # TYPE flink_taskmanager_job_task_currentInputWatermark gauge\n\
             flink_taskmanager_job_task_currentInputWatermark{task_name=\"Source:__words_____Map\",subtask_index=\"0\"} -9223372036854776000\n\
             # HELP perennial_raft_term Raft's term.\n\
             # TYPE perennial_raft_term counter\n\
             perennial_raft_term 7\n\
             # HELP perennial_time Seconds.\n\
             # TYPE perennial_time histogram\n\
             perennial_time_bucket{le=\"0.5\"} 1\n\
             perennial_time_bucket{le=\"1\"} 3\n\
             perennial_time_bucket{le=\"+Inf\"} 4\n\
             perennial_time_sum 7.25\n\
             perennial_time_count 4\n"
        );
    }
}
