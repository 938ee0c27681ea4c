//! The job of the demonstration, whose output proves itself.
//!
//! A source numbers the records of every key: 0, 1, 2 and so on, at a rate. They are counted by key, in keyed state, in
//! another task, and the sink looks at each result: the step of a key has to go up by exactly one, and so has its count. A
//! record that was lost or came twice anywhere on the way is seen there, and a state that was forgotten too.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use perennial::CheckpointId;
use perennial::prelude::*;
use perennial_commands::demo::{Progress, Reported};

/// Keys, or a few more: each belongs to one subtask of the source.
const KEYS: u64 = 1000;

/// How often the source makes records: the pause between two batches that is no fault.
const POLL: Duration = Duration::from_millis(2);

/// Builds the job.
pub(crate) fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let directory = PathBuf::from(args.require("progress")?);
    let (rate, sources) = (args.parse_or("rate", 1000.0)?, directory.clone());
    // The source and the sink keep their progress outside checkpoints, so the job starts over if a TaskManager is lost.
    env.set_option("execution.checkpointing.interval", "0").set_option("restart-strategy.type", "exponential-delay");
    env.add_source("Steps", move |context| Steps::open(&sources, rate, context))
        .key_by(|step: &(u64, u64)| step.0)
        .aggregate(
            |first: &(u64, u64)| (first.1, 1),
            |so_far: &mut (u64, u64), next| *so_far = (next.1, so_far.1 + 1),
            |key: &u64, (step, count): &(u64, u64)| (*key, *step, *count),
        )
        .name("Count")
        .try_sink_to(move |context| Check::open(&directory, context))
        .name("Check");
    Ok(())
}

/// Makes the steps of every `parallelism`-th key.
struct Steps {
    keys: u64,
    rate: f64,
    since: Instant,
    /// Number of the next record over all keys, and the distance to the one after it.
    index: u64,
    distance: u64,
    made: u64,
    reported: Reported,
}

impl Steps {
    fn open(directory: &Path, rate: f64, context: &TaskContext) -> std::io::Result<Self> {
        let (subtask, distance) = (u64::from(context.attempt.subtask), u64::from(context.parallelism));
        Ok(Self {
            keys: KEYS.next_multiple_of(distance),
            rate: rate / distance as f64,
            since: Instant::now(),
            index: subtask,
            distance,
            made: 0,
            reported: Reported::start(directory, &format!("source-{subtask}"))?,
        })
    }
}

impl Source<(u64, u64)> for Steps {
    type Split = ();

    fn open(&mut self, _: &RuntimeContext, _: Option<Vec<()>>) -> Result<(), UserError> {
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<(u64, u64)>) -> Result<SourceStatus, UserError> {
        let max = out.room();
        if self.reported.is_asked_to_stop() {
            self.reported.finish()?;
            return Ok(SourceStatus::Finished);
        }
        let due = ((self.since.elapsed().as_secs_f64() * self.rate) as u64).saturating_sub(self.made);
        let count = due.min(max as u64);
        for _ in 0..count {
            out.collect((self.index % self.keys, self.index / self.keys));
            self.index += self.distance;
        }
        self.made += count;
        if count > 0 {
            self.reported.update(|progress| progress.advance(count));
        }
        Ok(if count < due { SourceStatus::More } else { SourceStatus::Wait(POLL) })
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<()>, UserError> {
        Ok(Vec::new())
    }

    fn has_opaque_splits() -> bool {
        true
    }
}

/// Looks at every result.
struct Check {
    /// Last step and count of each key.
    keys: Vec<Option<(u64, u64)>>,
    reported: Reported,
}

impl Check {
    fn open(directory: &Path, context: &TaskContext) -> std::io::Result<Self> {
        let keys = KEYS.next_multiple_of(u64::from(context.parallelism));
        let reported = Reported::start(directory, &format!("sink-{}", context.attempt.subtask))?;
        Ok(Self { keys: vec![None; keys as usize], reported })
    }
}

/// Compares a result with the one before it.
fn check(last: &mut Option<(u64, u64)>, step: u64, count: u64, progress: &mut Progress) {
    let (due, counted) = last.map_or((0, 0), |(step, count)| (step + 1, count));
    progress.miscounted += u64::from(count != counted + 1);
    if step < due {
        progress.doubled += 1;
    } else {
        progress.lost += step - due;
        *last = Some((step, count));
        return;
    }
    *last = last.map(|(step, _)| (step, count));
}

impl Sink<(u64, u64, u64)> for Check {
    fn write(&mut self, batch: &mut Vec<(u64, u64, u64)>) -> Result<(), UserError> {
        let Self { keys, reported } = self;
        reported.update(|progress| {
            progress.advance(batch.len() as u64);
            for (key, step, count) in batch.drain(..) {
                let last =
                    keys.get_mut(key as usize).ok_or_else(|| format!("internal error: there is no key {key}"))?;
                check(last, step, count, progress);
            }
            Ok(())
        })
    }

    fn finish(&mut self) -> Result<(), UserError> {
        Ok(self.reported.finish()?)
    }
}

#[cfg(test)]
mod tests {
    use perennial_commands::demo::{Seen, ask_to_stop, steps_arguments};

    use super::*;

    #[test]
    fn a_step_that_is_missing_or_comes_again_is_seen() {
        let seen = |results: &[(u64, u64)]| {
            let (mut last, mut progress) = (None, Progress::default());
            results.iter().for_each(|(step, count)| check(&mut last, *step, *count, &mut progress));
            (progress.lost, progress.doubled, progress.miscounted)
        };
        assert_eq!(seen(&[(0, 1), (1, 2), (2, 3)]), (0, 0, 0));
        assert_eq!(seen(&[(0, 1), (3, 2), (4, 3)]), (2, 0, 0), "two were lost before they were counted");
        assert_eq!(seen(&[(0, 1), (3, 4)]), (2, 0, 1), "two were lost after they were counted");
        assert_eq!(seen(&[(0, 1), (1, 2), (1, 3), (2, 4)]), (0, 1, 0), "one came twice");
        assert_eq!(seen(&[(0, 1), (1, 2), (2, 1)]), (0, 0, 1), "the count was forgotten");
    }

    /// The job in this process, without a cluster: it ends when asked to, and what was made has arrived.
    #[test]
    fn what_is_made_arrives() {
        let dir = std::env::temp_dir().join(format!("perennial-steps-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let args = steps_arguments(&dir, 100_000);
        let running = std::thread::spawn(move || {
            let env = StreamExecutionEnvironment::local();
            env.set_parallelism(2);
            build(&env, &Args::new(args))
                .and_then(|()| env.execute("steps"))
                .map(drop)
                .map_err(|error| error.to_string())
        });
        while Seen::read(&dir, 2).unwrap().arrived() == 0 {
            std::thread::sleep(Duration::from_millis(5));
        }
        ask_to_stop(&dir).unwrap();
        running.join().unwrap().unwrap();
        let seen = Seen::read(&dir, 2).unwrap();
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!((seen.lost(), seen.doubled(), seen.miscounted()), (0, 0, 0));
        assert!(seen.made() > 0 && seen.made() == seen.arrived(), "{seen:?}");
    }
}
