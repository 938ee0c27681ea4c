//! The options that the leader gives a new job. The job stores them, so they stay the same under every later leader.

use std::collections::BTreeMap;

use perennial_types::JobGraph;
use perennial_types::config::options;

use super::options_of;

/// The same as with `perennial sql --local`.
const CHECKPOINT_INTERVAL: &str = "10 s";

/// With the default back-off, these restarts bridge an outage of about 13 s.
const ATTEMPTS_WITHOUT_PROGRESS: &str = "5";

const LIMIT_KEY: &str = options::RESTART_ATTEMPTS_WITHOUT_PROGRESS.key;

/// How a job reaches the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The client may wait for the job's end.
    Submission,
    Deployment,
}

/// Adds the defaults to a job's own options. `config` has its effective options.
pub(crate) fn apply(config: &BTreeMap<String, String>, graph: &mut JobGraph, origin: Origin) {
    let (interval, strategy) = (options::CHECKPOINTING_INTERVAL.key, options::RESTART_STRATEGY.key);
    if config.contains_key(interval) {
        // Restarted without state, an unbounded job would repeat or skip rows.
        let has_checkpoints = options_of(config, interval).checkpointing_interval().is_some();
        if !has_checkpoints && !graph.is_bounded() && !config.contains_key(strategy) {
            graph.config.insert(strategy.to_owned(), "none".to_owned());
        }
        return;
    }
    graph.config.insert(interval.to_owned(), CHECKPOINT_INTERVAL.to_owned());
    if origin == Origin::Deployment || config.contains_key(strategy) || config.contains_key(LIMIT_KEY) {
        return;
    }
    // Checkpoints turn on unlimited restarts, but a script that waits for the job must learn of its failure.
    if !graph.config.contains_key(options::PIPELINE_SQL_SCRIPT.key) {
        // A transactional sink recovers from an outage by a restart.
        let limit = if graph.has_transactions() { ATTEMPTS_WITHOUT_PROGRESS } else { "0" };
        graph.config.insert(LIMIT_KEY.to_owned(), limit.to_owned());
    } else if graph.is_bounded() && !config.keys().any(|key| key.starts_with("restart-strategy.")) {
        graph.config.insert(LIMIT_KEY.to_owned(), ATTEMPTS_WITHOUT_PROGRESS.to_owned());
    }
}

/// How often failed tasks may restart a job that makes no progress. `config` has its effective options.
pub(crate) fn attempts_without_progress(config: &BTreeMap<String, String>) -> Option<u32> {
    config.get(LIMIT_KEY)?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_defaults(own: &[(&str, &str)], origin: Origin) -> JobGraph {
        let config: BTreeMap<_, _> = own.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let (vertices, edges) = (Vec::new(), Vec::new());
        let mut graph = JobGraph {
            name: String::new(),
            vertices,
            edges,
            structural_hash: 0,
            config: config.clone(),
            run_version_max: None,
        };
        apply(&config, &mut graph, origin);
        graph
    }

    #[test]
    fn restarts_are_limited_only_with_the_default_interval_and_strategy() {
        let (sql, bounded) =
            ((options::PIPELINE_SQL_SCRIPT.key, "INSERT"), (options::PIPELINE_SQL_BOUNDED.key, "true"));
        for (own, expected) in [
            (&[sql, bounded][..], Some(5)),
            (&[sql, bounded, (options::CHECKPOINTING_INTERVAL.key, "10 s")], None),
            (&[sql, bounded, (options::RESTART_STRATEGY.key, "fixed-delay")], None),
            (&[sql, bounded, (LIMIT_KEY, "9")], Some(9)),
            (&[sql], None),
            (&[], Some(0)),
            (&[(options::CHECKPOINTING_INTERVAL.key, "10 s")], None),
        ] {
            let graph = with_defaults(own, Origin::Submission);
            assert_eq!(attempts_without_progress(&graph.config), expected, "{own:?}");
        }
        for own in [&[sql][..], &[sql, bounded], &[]] {
            let deployed = with_defaults(own, Origin::Deployment);
            assert_eq!(attempts_without_progress(&deployed.config), None, "{own:?}");
        }
    }

    #[test]
    fn no_unbounded_job_restarts_without_state_unless_it_names_a_strategy() {
        let (interval, strategy) = (options::CHECKPOINTING_INTERVAL.key, options::RESTART_STRATEGY.key);
        let off = (interval, "0");
        for (own, expected) in [
            (&[][..], [Some("10 s"), None]),
            (&[(interval, "1 s")], [Some("1 s"), None]),
            (&[off], [Some("0"), Some("none")]),
            (&[off, (options::PIPELINE_BOUNDED.key, "true")], [Some("0"), None]),
            (&[off, (strategy, "fixed-delay")], [Some("0"), Some("fixed-delay")]),
        ] {
            for origin in [Origin::Submission, Origin::Deployment] {
                let config = with_defaults(own, origin).config;
                assert_eq!([interval, strategy].map(|key| config.get(key).map(String::as_str)), expected, "{own:?}");
            }
        }
    }
}
