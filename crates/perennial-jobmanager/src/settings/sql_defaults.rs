//! The options that the leader gives a SQL job without a checkpoint interval.

use std::collections::BTreeMap;

use perennial_types::JobGraph;
use perennial_types::config::options;

/// The same as with `perennial sql --local`.
const CHECKPOINT_INTERVAL: &str = "10 s";

/// With the default back-off, these restarts bridge an outage of about 13 s.
const ATTEMPTS_WITHOUT_PROGRESS: &str = "5";

const LIMIT_KEY: &str = options::RESTART_ATTEMPTS_WITHOUT_PROGRESS.key;

/// Stores the limit for a job of release 0.1.3, whose executable would refuse [`LIMIT_KEY`] if an older leader passed it on. Without a
/// `restart-strategy.type`, this option has no other effect.
const LEGACY_LIMIT_KEY: &str = options::RESTART_FIXED_DELAY_ATTEMPTS.key;

/// How a job reaches the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The client may wait for the job's end.
    Submission,
    Deployment,
}

/// Adds the defaults to a job's own options. `config` has its effective options.
pub(crate) fn apply(config: &BTreeMap<String, String>, graph: &mut JobGraph, origin: Origin) {
    let interval = options::CHECKPOINTING_INTERVAL.key;
    if !graph.config.contains_key(options::PIPELINE_SQL_SCRIPT.key) || config.contains_key(interval) {
        return;
    }
    graph.config.insert(interval.to_owned(), CHECKPOINT_INTERVAL.to_owned());
    if origin == Origin::Deployment || config.keys().any(|key| key.starts_with("restart-strategy.")) {
        return;
    }
    // Checkpoints turn on unlimited restarts, but a script that waits for the job must learn of its failure.
    let is_bounded = graph.config.get(options::PIPELINE_SQL_BOUNDED.key).is_some_and(|value| value == "true");
    let key = is_bounded.then_some(LIMIT_KEY).or(is_legacy(graph).then_some(LEGACY_LIMIT_KEY));
    graph.config.extend(key.map(|key| (key.to_owned(), ATTEMPTS_WITHOUT_PROGRESS.to_owned())));
}

/// How often failed tasks may restart a job that makes no progress. `config` has its effective options.
pub(crate) fn attempts_without_progress(config: &BTreeMap<String, String>, graph: &JobGraph) -> Option<u32> {
    let has_legacy_limit = is_legacy(graph) && !config.contains_key(options::RESTART_STRATEGY.key);
    let legacy_limit =
        graph.config.get(LEGACY_LIMIT_KEY).filter(|limit| has_legacy_limit && *limit == ATTEMPTS_WITHOUT_PROGRESS);
    config.get(LIMIT_KEY).or(legacy_limit)?.trim().parse().ok()
}

/// Whether this is a SQL job of release 0.1.3 with the default interval. Such a job has no definitions, does not say whether it is
/// bounded, and expects to end with its first failure.
fn is_legacy(graph: &JobGraph) -> bool {
    graph.config.contains_key(options::PIPELINE_SQL_SCRIPT.key)
        && graph.config.get(options::CHECKPOINTING_INTERVAL.key).is_some_and(|value| value == CHECKPOINT_INTERVAL)
        && graph.vertices.iter().flat_map(|vertex| &vertex.operators).all(|it| it.definition_text().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_defaults(own: &[(&str, &str)], origin: Origin) -> JobGraph {
        let config: BTreeMap<_, _> = own.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let (vertices, edges) = (Vec::new(), Vec::new());
        let mut graph = JobGraph { name: String::new(), vertices, edges, structural_hash: 0, config: config.clone() };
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
            (&[sql, bounded, (options::RESTART_STRATEGY.key, "fixed-delay"), (LEGACY_LIMIT_KEY, "9")], None),
            (&[sql, bounded, (LIMIT_KEY, "9")], Some(9)),
            (&[sql], Some(5)),
            (&[sql, (LEGACY_LIMIT_KEY, "9")], None),
            (&[], None),
        ] {
            let graph = with_defaults(own, Origin::Submission);
            assert_eq!(attempts_without_progress(&graph.config, &graph), expected, "{own:?}");
        }
        assert!(
            !with_defaults(&[sql], Origin::Submission).config.contains_key(LIMIT_KEY),
            "an executable of release 0.1.3 refuses the key"
        );
        for own in [&[sql][..], &[sql, bounded]] {
            let deployed = with_defaults(own, Origin::Deployment);
            assert_eq!(attempts_without_progress(&deployed.config, &deployed), None, "{own:?}");
        }
    }
}
