//! Watermark alignment between TaskManagers. The leader keeps the reports in memory only: they are renewed every update interval.

use std::collections::HashMap;
use std::time::Instant;

use perennial_rpc::taskmanager::GroupWatermark;
use perennial_types::{JobId, TaskManagerId};

/// Most groups of all jobs together. Further groups are aligned only within each executor.
const GROUPS_MAX: usize = 4096;

/// The minimum watermark of each alignment group at each TaskManager, with the time at which it lapses. Reads no clock.
#[derive(Debug, Default)]
pub(crate) struct GroupWatermarks {
    groups: HashMap<(JobId, String), HashMap<TaskManagerId, (i64, Instant)>>,
}

impl GroupWatermarks {
    /// Takes a report, and returns the minimum of the other TaskManagers. The sender knows its own minimum better.
    pub(crate) fn report(&mut self, from: &TaskManagerId, report: &GroupWatermark, now: Instant) -> i64 {
        let key = (report.job, report.group.clone());
        if !self.groups.contains_key(&key) {
            self.groups.retain(|_, reports| reports.values().any(|(_, until)| *until > now));
            if self.groups.len() >= GROUPS_MAX {
                return i64::MAX;
            }
        }
        let reports = self.groups.entry(key).or_default();
        reports.retain(|taskmanager, (_, until)| taskmanager != from && *until > now);
        let others = reports.values().map(|(watermark, _)| *watermark).min();
        reports.insert(from.clone(), (report.watermark, now.checked_add(report.lifetime).unwrap_or(now)));
        others.unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_answer_is_the_minimum_of_the_fresh_reports_of_other_taskmanagers() {
        let (mut watermarks, start) = (GroupWatermarks::default(), Instant::now());
        // Second, TaskManager, job, group, watermark, answer.
        let table = [
            (0, "a", 1, "g", 10, i64::MAX),
            (0, "b", 1, "g", 50, 10),
            (1, "a", 1, "g", 20, 50),
            (1, "c", 1, "g", 5, 20),
            (1, "c", 1, "other", 0, i64::MAX),
            (1, "c", 2, "g", 0, i64::MAX),
            (2, "c", 1, "g", i64::MAX, 20),
            (5, "b", 1, "g", 60, 20),
            (6, "b", 1, "g", 60, i64::MAX),
        ];
        for (second, from, job, group, watermark, answer) in table {
            let lifetime = Duration::from_secs(5);
            let report = GroupWatermark::new(JobId::from_bytes([job; 16]), group.to_owned(), watermark, lifetime);
            let now = start + Duration::from_secs(second);
            assert_eq!(watermarks.report(&TaskManagerId(from.to_owned()), &report, now), answer, "{second} {from}");
        }
    }
}
