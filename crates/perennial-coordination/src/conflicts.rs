//! Whether a new job would repeat the output of a running job, or skip rows that only an ended job's snapshot has.

use std::collections::{BTreeMap, BTreeSet};

use perennial_types::config::options::{PIPELINE_ALLOW_DUPLICATE, STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT};
use perennial_types::layout::{Definition, DefinitionPart};
use perennial_types::{ArtifactDigest, CheckpointMetadata, JobGraph, JobId, JobVertex, OperatorInfo, PlanRequest};

use crate::checkpoint::sinks_with_transactions;

/// The SQL connectors that store nothing.
const WITHOUT_OUTPUT: [&str; 2] = ["print", "blackhole"];

/// Definitions omit the consumer group, so a job with a new group conflicts too.
const READ_AGAIN: &str =
    "To read the whole topic again, also with a new consumer group, set 'scan.startup.mode' = 'earliest-offset'";

/// Why a job must not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// A running job writes the same rows to the same output.
    #[error(
        "job {job} ({name}) already writes the same rows to the same output, so each row would be written twice. To \
         replace it, run `perennial stop {job}` and start from its savepoint; to run both, set {}=true",
        PIPELINE_ALLOW_DUPLICATE.key
    )]
    Duplicate {
        /// The running job.
        job: JobId,
        /// Its name.
        name: String,
    },
    /// The consumer group's offsets may be ahead of the output.
    #[error(
        "job {job} has ended without a final commit, so its consumer group's offsets may be ahead of its output, and \
         this job would skip those rows. To commit them, start from {location} (execution.state-recovery.path). If \
         a later job has done so, delete that snapshot with `perennial savepoint --dispose`. To skip them, set {}=true. \
         {}",
        STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT.key,
        READ_AGAIN
    )]
    SkippedOutput {
        /// The ended job.
        job: JobId,
        /// Its last checkpoint or savepoint.
        location: String,
    },
    /// The consumer group's offsets are ahead of rows that are only in the state of windows, joins or aggregations.
    #[error(
        "job {job} has ended with state, such as open windows, for rows before its consumer group's offsets, and this \
         job's results would miss those rows. To continue with that state, start from {location} \
         (execution.state-recovery.path). To start without it, set {}=true, or delete that snapshot with \
         `perennial savepoint --dispose`. {}",
        STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT.key,
        READ_AGAIN
    )]
    SkippedState {
        /// The ended job.
        job: JobId,
        /// Its last checkpoint or savepoint.
        location: String,
    },
}

/// What a job runs.
#[derive(Debug, Clone, Copy)]
pub struct Program<'a> {
    /// Its executable.
    pub artifact: ArtifactDigest,
    /// Its entry point and arguments.
    pub plan: &'a PlanRequest,
    /// Its operators.
    pub graph: &'a JobGraph,
}

impl Program<'_> {
    /// Whether it is unbounded, and would write rows that `running` writes to the same output.
    ///
    /// SQL jobs are compared sink by sink. The outputs of Rust jobs are known to be equal only if their executables and arguments
    /// are, and known to store rows only if they have transactions.
    pub fn duplicates(&self, running: &Program<'_>) -> bool {
        if self.graph.is_bounded() {
            return false;
        }
        let new = definitions(operators(&self.graph.vertices));
        if new.is_empty() {
            let is_same = (self.artifact, &self.plan.job, &self.plan.args)
                == (running.artifact, &running.plan.job, &running.plan.args);
            return is_same && self.graph.has_transactions();
        }
        let old = definitions(operators(&running.graph.vertices));
        let has_same_source = |uid: &String| match (new.get(uid.as_str()), old.get(uid.as_str())) {
            (Some(new), Some(old)) => is_equal(new, old),
            (new, old) => new.is_none() && old.is_none(),
        };
        let mut sinks = new.values().filter(|it| stores_rows(it) && it.sources.iter().all(has_same_source));
        sinks.any(|sink| old.values().any(|other| is_equal(sink, other)))
    }
}

/// Whether a SQL job that starts without state reads a topic from its group's offsets.
pub fn starts_at_group_offsets(graph: &JobGraph) -> bool {
    definitions(operators(&graph.vertices)).values().any(reads_group_offsets)
}

/// Whether a SQL job that starts without state would skip rows that this checkpoint holds for one of the job's outputs.
pub fn skips_output(graph: &JobGraph, checkpoint: &CheckpointMetadata) -> bool {
    let old = definitions(checkpoint.vertices.iter().flat_map(|vertex| &vertex.operators));
    let mut pending = sinks_with_transactions(checkpoint).into_iter().filter_map(OperatorInfo::definition);
    pending
        .any(|sink| sink.sources.iter().filter_map(|uid| old.get(uid.as_str())).any(|it| continues(graph, it, &sink)))
}

/// Whether a SQL job that starts without state would miss rows that `ended` has in keyed state for one of the job's outputs.
pub fn skips_state(graph: &JobGraph, ended: &JobGraph) -> bool {
    let old = definitions(operators(&ended.vertices));
    let stateful = sources_of_keyed_state(ended);
    old.values().filter(|it| stores_rows(it)).any(|sink| {
        let uids = sink.sources.iter().filter(|uid| stateful.contains(uid.as_str()));
        uids.filter_map(|uid| old.get(uid.as_str())).any(|source| continues(graph, source, sink))
    })
}

/// Whether a SQL job has keyed state from a Kafka topic, which another job [could skip](skips_state).
pub fn has_state_from_kafka(graph: &JobGraph) -> bool {
    let all = definitions(operators(&graph.vertices));
    sources_of_keyed_state(graph).iter().any(|uid| all.get(uid.as_str()).and_then(connector) == Some("kafka"))
}

fn sources_of_keyed_state(graph: &JobGraph) -> BTreeSet<String> {
    let keyed = operators(&graph.vertices).filter(|operator| operator.states.iter().any(|state| state.key.is_some()));
    keyed.filter_map(OperatorInfo::definition).flat_map(|it| it.sources).collect()
}

/// Whether a job reads the table of `source` from its group's offsets, and writes that of `sink`.
fn continues(graph: &JobGraph, source: &Definition, sink: &Definition) -> bool {
    let new = definitions(operators(&graph.vertices));
    new.values().any(|it| reads_group_offsets(it) && has_same_table(it, source))
        && new.values().any(|it| stores_rows(it) && has_same_table(it, sink))
}

fn operators(vertices: &[JobVertex]) -> impl Iterator<Item = &OperatorInfo> {
    vertices.iter().flat_map(|vertex| &vertex.operators)
}

/// By uid.
fn definitions<'a>(operators: impl Iterator<Item = &'a OperatorInfo>) -> BTreeMap<&'a str, Definition> {
    operators.filter_map(|operator| Some((operator.uid.as_str(), operator.definition()?))).collect()
}

fn connector(definition: &Definition) -> Option<&str> {
    definition.parts.get(&DefinitionPart::TableOption("connector").to_string()).map(String::as_str)
}

fn stores_rows(definition: &Definition) -> bool {
    definition.scope.ends_with("/sink") && connector(definition).is_some_and(|it| !WITHOUT_OUTPUT.contains(&it))
}

/// A declaration omits options that have their defaults, and the default start is `group-offsets`.
fn reads_group_offsets(definition: &Definition) -> bool {
    let start = DefinitionPart::TableOption("scan.startup.mode").to_string();
    let has_default_start = definition.table.as_ref().is_some_and(|table| !table.options.contains_key(&start));
    definition.sources.is_empty() && connector(definition) == Some("kafka") && has_default_start
}

/// The same topic, directory or table on the same servers.
fn has_same_table(one: &Definition, other: &Definition) -> bool {
    let identity = |it: &Definition| {
        let mut parts = it.parts.clone();
        parts.retain(|name, _| matches!(DefinitionPart::decode(name), DefinitionPart::TableOption(_)));
        (parts, it.table.as_ref().map(|table| table.address.clone()))
    };
    identity(one) == identity(other)
}

/// The same rows of the same table, whatever the script calls that table.
fn is_equal(one: &Definition, other: &Definition) -> bool {
    let [first, second] = [one, other].map(|it| it.table.as_ref().map(|table| (&table.address, &table.options)));
    one.parts == other.parts && first == second
}

#[cfg(test)]
mod tests {
    use perennial_types::config::options::PIPELINE_BOUNDED;
    use perennial_types::layout::{StateLayout, TRANSACTIONS, TableDeclaration};
    use perennial_types::{
        CheckpointId, MaxParallelism, OperatorSnapshot, SnapshotKind, TaskSnapshot, VertexId, VertexSnapshot,
    };

    use super::*;

    fn graph(operators: Vec<OperatorInfo>) -> JobGraph {
        let vertex = JobVertex {
            id: VertexId::from_bytes([1; 16]),
            name: String::new(),
            parallelism: 1,
            max_parallelism: MaxParallelism::default_for(1),
            max_parallelism_is_set: false,
            slot_sharing_group: String::new(),
            operators,
        };
        let (vertices, edges) = (vec![vertex], Vec::new());
        JobGraph {
            name: String::new(),
            vertices,
            edges,
            structural_hash: 0,
            config: BTreeMap::new(),
            run_version_max: None,
        }
    }

    /// A query from Kafka to files, with some of its properties replaced.
    fn query(changes: &[(&str, &str)]) -> JobGraph {
        let value = |key, default| changes.iter().find(|it| it.0 == key).map_or(default, |it| it.1).to_owned();
        let option = |key| DefinitionPart::TableOption(key).to_string();
        let [mut source, mut sink] = [Definition::default(), Definition::default()];
        source.parts = [(option("connector"), "kafka".to_owned()), (option("topic"), value("topic", "orders"))].into();
        let table = source.table.insert(TableDeclaration::default());
        table.address = value("broker", "a:9092");
        table.options.extend(Some((option("scan.startup.mode"), value("start", ""))).filter(|it| !it.1.is_empty()));
        sink.scope = value("name", "archive") + "/sink";
        sink.sources = vec!["source/orders".to_owned()];
        sink.parts = [
            (option("connector"), value("connector", "filesystem")),
            (option("path"), value("path", "/archive")),
            ("input".to_owned(), value("input", "orders")),
        ]
        .into();
        let states = vec![sink.to_state(), StateLayout::opaque(TRANSACTIONS)];
        graph(vec![
            OperatorInfo { states: vec![source.to_state()], ..OperatorInfo::new("source/orders", "") },
            OperatorInfo { states, ..OperatorInfo::new(&sink.scope, "") },
        ])
    }

    fn program<'a>(artifact: u8, plan: &'a PlanRequest, graph: &'a JobGraph) -> Program<'a> {
        Program { artifact: ArtifactDigest::from_bytes([artifact; 32]), plan, graph }
    }

    #[test]
    fn a_query_is_a_duplicate_if_it_stores_the_same_rows_in_the_same_table() {
        let (plan, running) = (PlanRequest::default(), query(&[]));
        for (change, expected) in [
            (("", ""), true),
            (("name", "copy"), true),
            (("path", "/other"), false),
            (("input", "orders WHERE id > 1"), false),
            (("topic", "refunds"), false),
            (("broker", "b:9092"), false),
        ] {
            let new = query(&[change]);
            assert_eq!(program(1, &plan, &new).duplicates(&program(2, &plan, &running)), expected, "{change:?}");
        }
        for connector in WITHOUT_OUTPUT {
            let graph = query(&[("connector", connector)]);
            assert!(!program(1, &plan, &graph).duplicates(&program(1, &plan, &graph)), "{connector}");
        }
    }

    #[test]
    fn a_rust_job_is_a_duplicate_if_it_is_unbounded_and_has_the_same_executable_arguments_and_transactions() {
        let writer = graph(vec![OperatorInfo {
            states: vec![StateLayout::opaque(TRANSACTIONS)],
            ..OperatorInfo::new("files", "")
        }]);
        let (printer, mut bounded) = (graph(vec![OperatorInfo::new("print", "")]), writer.clone());
        bounded.config.insert(PIPELINE_BOUNDED.key.to_owned(), "true".to_owned());
        let (plan, other) =
            (PlanRequest::default(), PlanRequest { args: vec!["/b".to_owned()], ..PlanRequest::default() });
        for (new, expected) in [
            (program(1, &plan, &writer), true),
            (program(2, &plan, &writer), false),
            (program(1, &other, &writer), false),
            (program(1, &plan, &printer), false),
            (program(1, &plan, &bounded), false),
        ] {
            assert_eq!(new.duplicates(&program(1, &plan, new.graph)), expected, "{new:?}");
        }
    }

    #[test]
    fn a_start_at_the_groups_offsets_skips_the_keyed_state_of_the_same_topic_and_output() {
        let mut window = Definition::default();
        window.sources.push("source/orders".to_owned());
        let counts = StateLayout::keyed::<u64, u64>("windows", perennial_types::layout::kept::<u64>);
        let mut ended = query(&[]);
        let states = vec![window.to_state(), counts];
        ended.vertices[0].operators.push(OperatorInfo { states, ..OperatorInfo::new("archive/window", "") });
        for (change, expected) in [
            (("", ""), true),
            (("start", "earliest-offset"), false),
            (("topic", "refunds"), false),
            (("path", "/other"), false),
        ] {
            assert_eq!(skips_state(&query(&[change]), &ended), expected, "{change:?}");
        }
        assert!(!skips_state(&ended, &query(&[])));
        assert!(has_state_from_kafka(&ended) && !has_state_from_kafka(&query(&[])));
    }

    #[test]
    fn a_refused_start_names_the_way_to_read_the_topic_again() {
        let (job, location) = (JobId::from_bytes([1; 16]), String::new);
        for conflict in [
            Conflict::SkippedState { job, location: location() },
            Conflict::SkippedOutput { job, location: location() },
        ] {
            assert!(conflict.to_string().ends_with("set 'scan.startup.mode' = 'earliest-offset'"), "{conflict}");
        }
    }

    #[test]
    fn a_start_at_the_groups_offsets_skips_uncommitted_rows_of_the_same_topic_and_output() {
        let checkpoint = |transactions| {
            let JobVertex { id, name, operators, .. } = query(&[]).vertices.remove(0);
            let (keyed, list, union_list) = (Vec::new(), vec![Vec::new(); transactions], Vec::new());
            let sink = OperatorSnapshot { operator: operators[1].id, keyed, list, union_list, broadcast: None };
            let subtasks = vec![TaskSnapshot { operators: vec![sink], ..TaskSnapshot::default() }];
            CheckpointMetadata {
                job: JobId::from_bytes([1; 16]),
                checkpoint: CheckpointId(1),
                kind: SnapshotKind::Checkpoint,
                at_ms: 0,
                vertices: vec![VertexSnapshot { vertex: id, name, operators, max_parallelism: 128, subtasks }],
                counts: Default::default(),
                output: None,
            }
        };
        for (change, transactions, expected) in [
            (("", ""), 1, true),
            (("input", "orders WHERE id > 1"), 1, true),
            (("", ""), 0, false),
            (("start", "earliest-offset"), 1, false),
            (("topic", "refunds"), 1, false),
            (("path", "/other"), 1, false),
        ] {
            assert_eq!(skips_output(&query(&[change]), &checkpoint(transactions)), expected, "{change:?}");
        }
    }
}
