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
use perennial_meta::Predecessor;
use perennial_rpc::transport::{Fallback, open_tcp};
use perennial_storage::StorageResolver;
use perennial_types::{ClusterId, Location};
use tokio::task::JoinSet;

use super::sign;
use crate::failure_detector::member_status;

/// Time a member of the other cluster has to answer.
const ANSWER_DEADLINE: Duration = Duration::from_secs(1);

/// Time to look up such a member and connect. The names of a lost cluster may never resolve, and a takeover waits for this.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);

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

/// The verdict that waits longest. A cluster is gone only if every trace of it has been silent for long enough.
fn most_cautious(verdicts: impl IntoIterator<Item = Verdict>) -> Verdict {
    let rest = |verdict: &Verdict| match verdict {
        Verdict::Lives => Duration::MAX,
        Verdict::Silent(rest) => *rest,
        Verdict::Gone => Duration::ZERO,
    };
    verdicts.into_iter().max_by_key(rest).unwrap_or(Verdict::Gone)
}

/// Watches one predecessor.
#[derive(Debug)]
pub(crate) struct Observer {
    since: Instant,
    has_seen_it_alive: bool,
    /// For each job directory, what the predecessor had left there at the first look, and when that was.
    traces: BTreeMap<Location, (Option<Trace>, Instant)>,
}

impl Observer {
    pub(crate) fn new() -> Self {
        Self { since: Instant::now(), has_seen_it_alive: false, traces: BTreeMap::new() }
    }

    /// Whether a look has found the predecessor alive, which the log may not have yet.
    pub(crate) fn has_seen_it_alive(&self) -> bool {
        self.has_seen_it_alive
    }

    /// Asks the predecessor's members, and reads the external directories of its jobs, each given with the job's checkpoint interval.
    pub(crate) async fn look(
        &mut self,
        resolver: &StorageResolver,
        known: &Predecessor,
        directories: &BTreeMap<Location, Duration>,
    ) -> io::Result<Verdict> {
        let answers = ask(known).await;
        if answers.contains(&Answer::Lives) {
            self.has_seen_it_alive = true;
            return Ok(Verdict::Lives);
        }
        let mut verdicts = Vec::new();
        let mut has_sign = false;
        for (directory, interval) in directories {
            let (resolver, owner, at) = (resolver.clone(), known.cluster, directory.clone());
            let reading = perennial_base::spawn_blocking(move || trace(&resolver, owner, &at));
            let trace = reading.await.map_err(io::Error::other)??;
            let (before, since) =
                self.traces.entry(directory.clone()).or_insert_with(|| (trace.clone(), Instant::now()));
            has_sign |= matches!(trace, Some(Trace::Sign(_)));
            verdicts.extend(match &trace {
                _ if *before != trace => Some(Verdict::Lives),
                Some(Trace::Sign(content)) => {
                    Some(judge(&answers, Some(sign::period_of(content)), since.elapsed(), *interval))
                }
                Some(Trace::Names(_)) => Some(judge(&answers, None, since.elapsed(), *interval)),
                None => None,
            });
        }
        if !has_sign {
            verdicts.push(judge(&answers, None, self.since.elapsed(), Duration::ZERO));
        }
        let verdict = most_cautious(verdicts);
        self.has_seen_it_alive |= verdict == Verdict::Lives;
        Ok(verdict)
    }
}

/// Whether a member of a predecessor answers right now.
pub(crate) async fn answers(known: &Predecessor) -> bool {
    ask(known).await.contains(&Answer::Lives)
}

/// What a cluster has left in the storage of a job, if anything. Blocks.
fn trace(resolver: &StorageResolver, owner: ClusterId, directory: &Location) -> io::Result<Option<Trace>> {
    match resolver.open(&directory.parent())?.get(&sign::name(owner), None) {
        Ok(bytes) => Ok(Some(Trace::Sign(bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let mut names = resolver.open(directory)?.list("")?;
            names.sort();
            Ok(names.contains(&sign::name(owner)).then_some(Trace::Names(names)))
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
            match tokio::time::timeout(CONNECT_DEADLINE, open_tcp(&address, Fallback::None, ANSWER_DEADLINE)).await {
                Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => return Answer::Gone,
                Ok(Ok(_)) => {}
                _ => return Answer::Unknown,
            }
            match member_status(&address, ANSWER_DEADLINE).await.map(|answer| answer.cluster) {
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
        let (short, long) = (Verdict::Silent(s(1)), Verdict::Silent(s(9)));
        assert_eq!(most_cautious([Verdict::Gone, long, short]), long);
        assert_eq!(most_cautious([Verdict::Lives, long]), Verdict::Lives);
        // A rare heartbeat is not taken for silence.
        assert_eq!(judge(&[Gone], Some(s(60)), s(60), s(1)), Verdict::Silent(s(90)));
        assert_eq!(judge(&[Unknown], Some(s(60)), s(60), s(1)), Verdict::Silent(s(180)));
    }
}
