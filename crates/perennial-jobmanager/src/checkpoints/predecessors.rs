//! Whether a cluster lives whose metadata this one began with.
//!
//! A snapshot of the metadata is restored for two reasons. All JobManagers are lost: then the new cluster takes the jobs over, with the
//! directories of their checkpoints. Or somebody tries the backup out while its cluster lives: then these jobs must not run a second time, for
//! they would write to the same topics, files and tables.
//!
//! Two things tell one from the other. The leader of a living cluster leaves a sign of life where its checkpoints are ([`super::sign`]). And the
//! snapshot has the addresses of its members, who can be asked. A cluster of the first releases leaves no sign; there the checkpoints
//! themselves are watched. No clock of another machine counts, only whether something changes while this leader looks.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use perennial_base::boxed;
use perennial_meta::{CORRECTIONS, Command, MetaStore, Predecessor};
use perennial_state::Places;
use perennial_types::ClusterId;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tracing::{info, warn};

use super::sign;
use crate::attendance;

/// Time a member of the other cluster has to answer.
const ANSWER_DEADLINE: Duration = Duration::from_secs(1);

/// Answers count for so long: many jobs ask at once.
const ANSWERS_COUNT: Duration = Duration::from_millis(500);

/// Silence after which a cluster is gone whose members are not there either: two signs are missing.
const SILENCE: Duration = Duration::from_secs(5);

/// The same when its members cannot be asked from here: four signs are missing.
const SILENCE_UNASKED: Duration = Duration::from_secs(8);

/// The same when it never left a sign, and only its checkpoints can be watched.
const SILENCE_UNSIGNED: Duration = Duration::from_secs(60);

/// What became of asking a member of the other cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    /// It is a member of that cluster.
    Lives,
    /// Nobody listens at its address, or a member of another cluster does.
    Gone,
    /// It was not reached, or somebody answers who does not say who it is.
    Unknown,
}

/// What the other cluster leaves in the storage.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Trace {
    /// Its sign of life.
    Sign(Vec<u8>),
    /// No sign; names in the directory of a job.
    Names(Vec<String>),
}

/// What follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It lives.
    Lives,
    /// It is gone, and its jobs are this cluster's.
    Gone,
    /// It is gone if it stays silent for so long.
    Silent(Duration),
}

impl Verdict {
    /// For how long the cluster has to stay silent to count as gone; none when it was seen alive.
    pub(crate) fn silent(self) -> Option<Duration> {
        if let Self::Silent(rest) = self { Some(rest) } else { None }
    }
}

/// Decides from the newest answers, and from how long the trace has not changed. `interval` is that of the job's checkpoints,
/// `period` that of the cluster's heartbeat file, if it has one.
fn judge(answers: &[Answer], period: Option<Duration>, unchanged: Duration, interval: Duration) -> Verdict {
    if answers.contains(&Answer::Lives) {
        return Verdict::Lives;
    }
    let are_gone = answers.iter().all(|answer| *answer == Answer::Gone);
    let needed = match (are_gone, period.map(|period| period.div_duration_f64(sign::PERIOD).max(1.0))) {
        (true, Some(slower)) => SILENCE.mul_f64(slower),
        (true, None) => (interval * 2).clamp(SILENCE, SILENCE_UNSIGNED),
        (false, Some(slower)) => SILENCE_UNASKED.mul_f64(slower),
        (false, None) => (interval * 3).max(SILENCE_UNSIGNED),
    };
    match needed.checked_sub(unchanged).filter(|rest| !rest.is_zero()) {
        Some(rest) => Verdict::Silent(rest),
        None => Verdict::Gone,
    }
}

/// What this leader has seen of one cluster.
#[derive(Debug, Default)]
struct Seen {
    answers: Vec<Answer>,
    asked: Option<Instant>,
    /// By directory what lies there, and since when it has not changed.
    traces: BTreeMap<String, (Trace, Instant)>,
}

/// Watches the clusters whose metadata this one began with.
pub(crate) struct Predecessors {
    meta: MetaStore,
    places: Places,
    seen: Mutex<BTreeMap<ClusterId, Seen>>,
}

impl Predecessors {
    pub(crate) fn new(meta: MetaStore, places: Places) -> Self {
        Self { meta, places, seen: Mutex::default() }
    }

    /// Whether this cluster began with the metadata of another one.
    pub(crate) fn exist(&self) -> bool {
        self.meta.state().predecessors().is_ok_and(|all| !all.is_empty())
    }

    /// The first of those clusters that lives, or may live, of all that may run a job whose checkpoints each cluster keeps itself.
    pub(crate) async fn alive(&self, directory: &str) -> io::Result<Option<(ClusterId, Verdict)>> {
        for known in self.meta.state().predecessors().map_err(io::Error::other)? {
            // Its checkpoints cannot be seen from here, so waiting for the next one would only delay the recovery.
            match self.look(known.cluster, directory, Duration::ZERO).await? {
                None | Some(Verdict::Gone) => {}
                Some(verdict) => return Ok(Some((known.cluster, verdict))),
            }
        }
        Ok(None)
    }

    /// Looks whether the cluster lives whose mark is in the directory of a job; `None` when this one has nothing to do with it.
    pub(crate) async fn look(
        &self,
        owner: ClusterId,
        directory: &str,
        interval: Duration,
    ) -> io::Result<Option<Verdict>> {
        let known = self.meta.state().predecessors().map_err(io::Error::other)?;
        let Some(known) = known.into_iter().find(|known| known.cluster == owner) else { return Ok(None) };
        if known.was_met {
            // It may be down for an upgrade. Only a person knows that it will not come back.
            return Ok(Some(Verdict::Lives));
        }
        let (places, at) = (self.places.clone(), directory.to_owned());
        let trace =
            perennial_base::spawn_blocking(move || trace(&places, owner, &at)).await.map_err(io::Error::other)??;
        let mut all = self.seen.lock().await;
        let seen = all.entry(owner).or_default();
        if seen.asked.is_none_or(|asked| asked.elapsed() >= ANSWERS_COUNT) {
            (seen.answers, seen.asked) = (ask(&known).await, Some(Instant::now()));
        }
        let period = if let Trace::Sign(content) = &trace { Some(sign::period_of(content)) } else { None };
        let (before, since) =
            seen.traces.entry(directory.to_owned()).or_insert_with(|| (trace.clone(), Instant::now()));
        let verdict = match *before == trace {
            true => judge(&seen.answers, period, since.elapsed(), interval),
            false => Verdict::Lives,
        };
        drop(all);
        match verdict {
            Verdict::Lives => self.remember(owner).await,
            Verdict::Gone => info!(cluster = %owner, directory, "the cluster that this one was restored from is gone"),
            Verdict::Silent(_) => {}
        }
        Ok(Some(verdict))
    }

    /// A cluster that was seen alive is left alone from now on, also by the leaders to come.
    async fn remember(&self, cluster: ClusterId) {
        info!(%cluster, "the cluster that this one was restored from lives: its jobs do not run here");
        if super::outdated_member(&self.meta, CORRECTIONS).await.is_none()
            && let Err(error) = self.meta.write(Command::MeetPredecessor { cluster }).await
        {
            warn!(%error, "it is not recorded that the other cluster lives");
        }
    }
}

/// What a cluster leaves in the storage of a job. Blocks.
fn trace(places: &Places, owner: ClusterId, directory: &str) -> io::Result<Trace> {
    let all = directory.rsplit_once('/').map_or(directory, |(all, _)| all);
    match places.open(all)?.get(&sign::name(owner), None) {
        Ok(bytes) => Ok(Trace::Sign(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let mut names = places.open(directory)?.list("")?;
            names.sort();
            Ok(Trace::Names(names))
        }
        Err(error) => Err(error),
    }
}

/// Asks every member of the other cluster who it is.
async fn ask(known: &Predecessor) -> Vec<Answer> {
    let mut asked = JoinSet::new();
    for address in known.members.clone() {
        let cluster = known.cluster;
        asked.spawn(boxed(async move {
            match tokio::time::timeout(ANSWER_DEADLINE, TcpStream::connect(&address)).await {
                Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => return Answer::Gone,
                Ok(Ok(_)) => {}
                _ => return Answer::Unknown,
            }
            match attendance::ask(&address, ANSWER_DEADLINE).await.map(|answer| answer.cluster) {
                Ok(Some(theirs)) if theirs == cluster => Answer::Lives,
                Ok(Some(_)) => Answer::Gone,
                Ok(None) | Err(_) => Answer::Unknown,
            }
        }));
    }
    asked.join_all().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_gone_when_nothing_is_heard_of_it_for_long_enough() {
        use Answer::{Gone, Lives, Unknown};
        let s = Duration::from_secs;
        // (answers of its members, whether it left a sign, seconds without a change, interval of checkpoints, verdict)
        for (answers, is_signed, unchanged, interval, expected) in [
            (&[Gone, Lives][..], true, 1000, 1, Verdict::Lives),
            (&[Gone, Gone], true, 0, 1, Verdict::Silent(s(5))),
            (&[Gone, Gone], true, 5, 600, Verdict::Gone),
            (&[Gone, Unknown], true, 5, 1, Verdict::Silent(s(3))),
            (&[Unknown], true, 8, 1, Verdict::Gone),
            (&[Gone], false, 5, 1, Verdict::Gone),
            (&[Gone], false, 5, 10, Verdict::Silent(s(15))),
            (&[Gone], false, 60, 600, Verdict::Gone),
            (&[Unknown], false, 59, 1, Verdict::Silent(s(1))),
            (&[Unknown], false, 60, 600, Verdict::Silent(s(1740))),
        ] {
            let verdict = judge(answers, is_signed.then_some(sign::PERIOD), s(unchanged), s(interval));
            assert_eq!(verdict, expected, "{answers:?} {is_signed} {unchanged} {interval}");
        }
        // A rare heartbeat is not taken for silence.
        assert_eq!(judge(&[Gone], Some(s(60)), s(60), s(1)), Verdict::Silent(s(90)));
        assert_eq!(judge(&[Unknown], Some(s(60)), s(60), s(1)), Verdict::Silent(s(180)));
    }
}
