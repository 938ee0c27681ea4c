//! `perennial raft history`: past leaderships and how they began, and outages.

use perennial_client::query::Outages;
use perennial_client::request::{self, SendRequest};
use perennial_client::rest::Leadership;
use perennial_client::{Ask, LeadershipSummary, query};
use perennial_types::{Configuration, JobManagerId, TakeOver};

use crate::args::{Format, Global};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

pub(crate) async fn run(format: Format, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    let (leaderships, cluster) = (client.ask(query::Leaderships).await?, client.ask(query::Cluster).await?);
    // A JobManager of the previous release has no such record.
    let outages = client.request(request::Outages).await.unwrap_or_default();
    let answer: Vec<Leadership> = leaderships.iter().map(|one| Leadership::new(one, &outages)).collect();
    output::show(format, leaderships.iter().map(|one| one.epoch), &answer, || {
        let leaderships = table(&leaderships, |id| cluster.name_of(id)).join("\n");
        match outage_rows(&outages) {
            rows if rows.is_empty() => leaderships,
            rows => {
                format!("{leaderships}\n\n{}", output::table(["LOST", "SINCE", "UNTIL", "DURATION", "REASON"], rows))
            }
        }
    })?;
    Ok(Exit::Done)
}

/// One row for each outage, newest first.
fn outage_rows(outages: &Outages) -> Vec<[String; 5]> {
    let row = |what: String, start_ms: u64, end_ms: Option<u64>, reason: &str| {
        let duration = end_ms.map(|end_ms| format!("{:.1} s", end_ms.saturating_sub(start_ms) as f64 / 1e3));
        let [until, duration] = [end_ms.map(output::date), duration].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        (start_ms, [what, output::date(start_ms), until, duration, reason.to_owned()])
    };
    let quorum = outages.quorum_losses.iter();
    let quorum = quorum.map(|it| row("quorum".to_owned(), it.start_ms, Some(it.end_ms), "no leader had a quorum"));
    let lost = outages.taskmanager_losses.iter();
    let lost = lost.map(|it| row(format!("TaskManager {}", it.taskmanager), it.at_ms, it.returned_ms, &it.reason));
    let mut rows: Vec<_> = quorum.chain(lost).collect();
    rows.sort_by_key(|(start_ms, _)| std::cmp::Reverse(*start_ms));
    rows.into_iter().map(|(_, row)| row).collect()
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
    use perennial_client::query::{QuorumLoss, TaskManagerLoss};
    use perennial_types::{ElectionCause, LeaderEpoch, TaskManagerId};

    use super::*;

    #[test]
    fn outages_are_listed_newest_first_with_their_length() {
        let (epoch, taskmanager, reason) = (LeaderEpoch(2), TaskManagerId("tm-2".to_owned()), "silent".to_owned());
        let outages = Outages {
            quorum_losses: vec![QuorumLoss { epoch, start_ms: 1000, end_ms: 50_000 }],
            taskmanager_losses: vec![TaskManagerLoss { taskmanager, epoch, at_ms: 61_000, reason, returned_ms: None }],
        };
        let rows = outage_rows(&outages).into_iter().map(|[what, _, _, duration, reason]| [what, duration, reason]);
        let expected = [["TaskManager tm-2", "-", "silent"], ["quorum", "49.0 s", "no leader had a quorum"]];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
    }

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
