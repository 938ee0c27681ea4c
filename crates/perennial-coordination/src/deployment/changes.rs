//! Names what a revision changes. The names are shown to viewers, so no value is among them.

use std::collections::{BTreeMap, BTreeSet};

use perennial_types::config::options::{PARALLELISM_DEFAULT, PIPELINE_SQL_SCRIPT};
use perennial_types::deployment::DeploymentSpec;

use super::plan::comparable_plans;

/// Limit for the names of one revision, which each step of a rollout writes to the log.
const NAMES_MAX: usize = 10;

/// A longer word is taken for a value.
const FLAG_BYTES_MAX: usize = 40;

/// The parts of `new` that differ from `old`.
pub fn changes(old: &DeploymentSpec, new: &DeploymentSpec) -> Vec<String> {
    let [before, now] = comparable_plans(old, new);
    let (is_sql, mut names) = (new.graph.config.contains_key(PIPELINE_SQL_SCRIPT.key), Vec::new());
    names.extend((old.artifact != new.artifact).then_some("artifact"));
    names.extend((before.job != now.job).then_some("entry"));
    if before.args != now.args {
        let flags = differing_keys(&by_flag(&before.args), &by_flag(&now.args));
        match flags.as_slice() {
            _ if is_sql => names.push("query"),
            [] => names.push("arguments"),
            flags => names.extend(flags),
        }
    }
    let options = differing_keys(&before.config, &now.config);
    names.extend(options.iter().map(|key| if key == PARALLELISM_DEFAULT.key { "parallelism" } else { key }));
    if names.len() > NAMES_MAX {
        names.truncate(NAMES_MAX);
        names.push("…");
    }
    names.into_iter().map(str::to_owned).collect()
}

/// The words of each `--flag`. Words before the first flag are under `arguments`.
fn by_flag(args: &[String]) -> BTreeMap<&str, Vec<&str>> {
    let (mut words, mut flag) = (BTreeMap::<_, Vec<_>>::new(), "arguments");
    for arg in args {
        let name = arg.split('=').next().unwrap_or_default();
        let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if name.starts_with("--") && name.len() <= FLAG_BYTES_MAX && is_word {
            flag = name;
        }
        words.entry(flag).or_default().push(arg.as_str());
    }
    words
}

fn differing_keys<K: Ord + Clone, V: PartialEq>(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> Vec<K> {
    let keys: BTreeSet<&K> = old.keys().chain(new.keys()).collect();
    keys.into_iter().filter(|key| old.get(key) != new.get(key)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use perennial_types::{ArtifactDigest, JobGraph, PlanRequest};

    use super::*;

    fn spec(artifact: u8, args: &str, options: &[(&str, &str)]) -> DeploymentSpec {
        let (vertices, edges, config) = Default::default();
        let graph =
            JobGraph { name: String::new(), vertices, edges, structural_hash: 0, config, run_version_max: None };
        let config = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let plan = PlanRequest { job: None, args: args.split(' ').map(str::to_owned).collect(), config };
        DeploymentSpec::new(ArtifactDigest::from_bytes([artifact; 32]), plan, graph)
    }

    #[test]
    fn changes_are_named_without_their_values() {
        let old = spec(1, "in --rate 10 --password=a", &[("pipeline.name", "a")]);
        let options = [("parallelism.default", "2"), ("pipeline.name", "b")];
        for (new, names) in [
            (old.clone(), &[][..]),
            (spec(2, "in --rate 20 --password=a", &[("pipeline.name", "a")]), &["artifact", "--rate"]),
            (spec(1, "other --rate 10 --password=b", &[]), &["--password", "arguments", "pipeline.name"]),
            (spec(1, "in --password=a --rate 10", &options), &["arguments", "parallelism", "pipeline.name"]),
        ] {
            assert_eq!(changes(&old, &new), names);
        }
        let mut query = spec(1, "--script b", &[]);
        query.graph.config.insert(PIPELINE_SQL_SCRIPT.key.to_owned(), "b".to_owned());
        assert_eq!(changes(&spec(1, "--script a", &[]), &query), ["query"]);
    }
}
