//! `perennial raft history`: past leaderships and how they began.

use perennial_client::rest::Leadership;
use perennial_client::{Ask, LeadershipSummary, query};
use perennial_types::{Configuration, JobManagerId, TakeOver};

use crate::args::{Format, Global};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

pub(crate) async fn run(format: Format, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    let (leaderships, cluster) = (client.ask(query::Leaderships).await?, client.ask(query::Cluster).await?);
    let answer: Vec<Leadership> = leaderships.iter().map(Leadership::from).collect();
    output::show(format, leaderships.iter().map(|one| one.epoch), &answer, || {
        table(&leaderships, |id| cluster.name_of(id)).join("\n")
    })?;
    Ok(Exit::Done)
}

/// One line a leadership. Phases are milliseconds since contact with the leader before was lost.
fn table(leaderships: &[LeadershipSummary], name_of: impl Fn(JobManagerId) -> String) -> Vec<String> {
    let width = leaderships.iter().map(|one| name_of(one.leader).len()).fold("LEADER".len(), usize::max);
    let mut lines = vec![format!(
        "{:>12} {:<width$} {:<19} {:<12} {:>13} {:>12} {:>14} {:>16} {:>17}  {}",
        "LEADER EPOCH",
        "LEADER",
        "SINCE",
        "CAUSE",
        "ELECTED AFTER",
        "FIRST WRITE",
        "TMS CONNECTED",
        "JOBS TAKEN OVER",
        "FIRST CHECKPOINT",
        "JOBS"
    )];
    for LeadershipSummary { epoch, leader, at_ms, take_over } in leaderships {
        let phases = match take_over {
            Some(take_over) => take_over.phases().map(|(_, us)| us),
            None => [None; 5],
        };
        let phases = phases.map(|us| us.map_or_else(|| "-".to_owned(), |us| format!("{:.1} ms", us as f64 / 1e3)));
        let [elected, commit, attached, adopted, checkpoint] = phases;
        let (cause, jobs) = match take_over {
            Some(TakeOver { cause, adopted_us, jobs_adopted, jobs_restarted, .. }) => {
                let partial = if adopted_us.is_none() { " so far" } else { "" };
                (cause.as_str(), format!("{jobs_adopted} adopted, {jobs_restarted} restarted{partial}"))
            }
            None => ("-", "-".to_owned()),
        };
        lines.push(format!(
            "{:>12} {:<width$} {:<19} {cause:<12} {elected:>13} {commit:>12} {attached:>14} {adopted:>16} \
             {checkpoint:>17}  {jobs}",
            epoch.0,
            name_of(*leader),
            output::date(*at_ms)
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use perennial_types::{ElectionCause, LeaderEpoch};

    use super::*;

    #[test]
    fn a_leadership_is_a_line_with_its_phases_in_milliseconds() {
        let take_over = TakeOver {
            cause: ElectionCause::ProcessGone,
            lost_ms: 1,
            elected_us: 12_340,
            first_commit_us: 20_000,
            attached_us: Some(31_000),
            adopted_us: None,
            first_checkpoint_us: None,
            taskmanagers: 2,
            jobs_adopted: 1,
            jobs_restarted: 0,
        };
        let summary = |epoch, take_over| LeadershipSummary {
            epoch: LeaderEpoch(epoch),
            leader: JobManagerId(2),
            at_ms: 0,
            take_over,
        };
        let lines = table(&[summary(7, Some(take_over)), summary(6, None)], |_| "east".to_owned());
        let words = |line: usize| lines[line].split_whitespace().skip(1).collect::<Vec<_>>().join(" ");
        assert!(
            words(1).ends_with("process-gone 12.3 ms 20.0 ms 31.0 ms - - 1 adopted, 0 restarted so far"),
            "{}",
            lines[1]
        );
        assert!(words(1).starts_with("east "), "{}", lines[1]);
        assert!(words(2).ends_with("- - - - - - -"), "{}", lines[2]);
    }
}
