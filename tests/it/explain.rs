//! Ten jobs that are odd on purpose, all at once: of each, the first thing that the product says is what is wrong with it.

use anyhow::{Context, Result, ensure};
use perennial_tests::wait_for;
use serde_json::Value;

use crate::{LIMIT, cluster};

/// The job with its arguments and parallelism, the kind of its first cause, and a part of the sentence.
type Odd = (&'static [&'static str], u32, &'static str, &'static str);

const ODD: [Odd; 10] = [
    (&["odd", "--how", "silent-partition"], 2, "idle-input", "Subtask 1 of `Source: Numbers"),
    (&["odd", "--how", "newest-first"], 2, "late-records", "`Count` has dropped "),
    (&["odd", "--how", "one-key"], 2, "skewed-key", "many have the same key"),
    (&["slow_sink", "--rate", "1000"], 1, "bottleneck", "Slow` is the bottleneck"),
    (&["odd", "--how", "seconds"], 1, "time-unit", "the timestamps are seconds, not milliseconds"),
    (&["odd", "--how", "no-watermarks"], 1, "no-watermarks", "`Count` has records and gets no watermarks"),
    (&["odd", "--how", "silent-source"], 1, "no-input", "Numbers"),
    (&["failing", "--how", "error"], 1, "failure", "record 100 is not welcome"),
    (&["odd", "--how", "refusing-sink"], 1, "failure", "/dev/null/out"),
    // It takes what is left, so it is the last.
    (&["idle"], 64, "slots", "The job needs 64 slots"),
];

#[test]
#[ignore = "slow: real processes"]
fn odd_jobs_say_what_is_wrong_with_them() -> Result<()> {
    let cluster = cluster().taskmanagers(1, 16).start()?;
    let mut jobs = Vec::new();
    for (words, parallelism, kind, sentence) in ODD {
        let (name, args) = words.split_first().context("a job has a name")?;
        jobs.push((cluster.submit(name, parallelism, args)?, words, kind, sentence));
    }
    for (job, words, kind, sentence) in jobs {
        wait_for(&format!("{words:?} to be explained"), LIMIT, || {
            let explained: Value =
                serde_json::from_str(&cluster.run_cli(&["job", "explain", &job.job, "-o", "json"])?)?;
            let of = |field: &str| explained.pointer(&format!("/causes/0/{field}")).and_then(Value::as_str);
            ensure!(of("kind") == Some(kind), "{explained:#}");
            ensure!(of("cause").is_some_and(|cause| cause.contains(sentence)), "{explained:#}");
            // For people, and on the page of the job. Each is a new sample of the last seconds.
            let told = cluster.run_cli(&["job", "explain", &job.job])?;
            ensure!(told.lines().next().is_some_and(|line| line.contains(sentence)), "{told}");
            let (_, page) = cluster.rest_of(0, &format!("/ui/jobs/{}", job.job))?;
            ensure!(page.contains("Diagnosis"), "{page}");
            Ok(())
        })?;
    }
    Ok(())
}
