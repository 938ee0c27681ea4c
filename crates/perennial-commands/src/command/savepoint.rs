//! `perennial savepoint`: what is in a savepoint, and whether a job can start from it.

use std::collections::{BTreeMap, BTreeSet};

use perennial_client::{Prepared, Unavailable};
use perennial_coordination::checkpoint::{
    OperatorFit, Taken, Values, adapt, check_output, compare, differences, older_plan,
};
use perennial_state::{StateHeader, check_files};
use perennial_storage::{
    EncodedMetadata, MetadataError, StorageResolver, checkpoint_directory, copy_files, read_metadata, self_contained,
    write_metadata,
};
use perennial_types::config::ConfigValue;
use perennial_types::config::options::STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT;
use perennial_types::{CheckpointMetadata, Configuration, JobGraph, Location, OperatorId, SnapshotKind, error_chain};
use serde::Serialize;

use super::run::{location, prepare, with_older_plan};
use super::{kept, retained};
use crate::args::{Format, Global, JobChoice, SavepointCommand};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

async fn resolver(path: &str, global: &Global, config: &Configuration) -> Result<StorageResolver, Failure> {
    Ok(match Location::new(path).is_cluster() {
        true => kept::resolver(config, settings::client(global, config).await?),
        false => StorageResolver::new(config),
    })
}

/// Prints how the results of a job that starts from this savepoint differ from those over all input.
pub(super) async fn list_differences(
    path: &str,
    prepared: &Prepared,
    global: &Global,
    config: &Configuration,
) -> Result<(), Failure> {
    let (resolver, place) = (resolver(path, global, config).await?, directory(path)?);
    let read = move || {
        let metadata = read_metadata(&resolver, &place)?.metadata;
        // Only a savepoint without definitions is compared by the layouts in its files.
        let mut operators = metadata.vertices.iter().flat_map(|vertex| &vertex.operators);
        let has_definitions = operators.any(|operator| operator.definition_text().is_some());
        let states = if has_definitions { Vec::new() } else { check_files(&resolver, &place, &metadata)? };
        Ok((metadata, states))
    };
    let (metadata, states) =
        blocking(move || read().map_err(|error: MetadataError| Failure::new(Exit::Refused, error))).await?;
    let taken = Taken { metadata: &metadata, keyed: &Vec::from_iter(states.iter().map(StateHeader::written)) };
    note_differences(&taken, &graph_for(&taken, prepared, config).await?);
    Ok(())
}

/// The graph with which a job would start from a savepoint.
async fn graph_for(taken: &Taken<'_>, prepared: &Prepared, config: &Configuration) -> Result<JobGraph, Failure> {
    let mut older = None;
    loop {
        let prepared = older.as_ref().unwrap_or(prepared);
        match older_plan(taken, &prepared.plan.graph).and_then(|plan| plan.request(&prepared.request)) {
            Some(request) => older = Some(with_older_plan(prepared, request, config).await?),
            None => return Ok(prepared.plan.graph.clone()),
        }
    }
}

/// A restore accepts only the differences that the user has asked for.
fn note_differences(taken: &Taken<'_>, graph: &JobGraph) {
    differences(taken, graph).iter().for_each(|difference| eprintln!("note: {}", difference.text));
}

/// The location of a savepoint, given that of its directory or its metadata.
fn directory(path: &str) -> Result<Location, Failure> {
    Ok(checkpoint_directory(&location(path)?.into()))
}

pub(crate) async fn run(command: SavepointCommand, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let resolver = async |path: &str| resolver(path, global, config).await;
    match command {
        SavepointCommand::List { output } => {
            retained::list(&settings::client(global, config).await?, output.format).await
        }
        SavepointCommand::Get { path, directory } => {
            let resolver = resolver(&path).await?;
            blocking(move || get(&resolver, &path, &directory)).await
        }
        SavepointCommand::Inspect { path, output } => {
            let resolver = resolver(&path).await?;
            blocking(move || inspect(&resolver, &path, output.format)).await
        }
        SavepointCommand::Check { path, allow_non_restored, choice, output } => {
            let resolver = resolver(&path).await?;
            let found = blocking(move || read(&resolver, &path)).await?;
            check(found, allow_non_restored, &choice, output.format, global, config).await
        }
    }
}

/// Reads files beside the runtime, which fetches those that the cluster keeps.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Failure> + Send + 'static) -> Result<T, Failure> {
    let done = perennial_base::spawn_blocking(work).await;
    done.unwrap_or_else(|panic| Err(Failure::new(Exit::Failed, anyhow::anyhow!(panic))))
}

/// A state of an operator.
#[derive(Debug, Default, Serialize)]
struct Shown {
    uid: String,
    parallelism: u32,
    max_parallelism: u32,
    /// Its name; empty of list state.
    state: String,
    /// Version of the schema of keyed state.
    version: Option<u32>,
    /// Keys, or elements of a list: splits, transactions.
    entries: u64,
    /// Several files may have the same key, or its tombstone.
    entries_is_upper_bound: bool,
    bytes: u64,
    /// Type of keys and values, as their writer named them.
    types: String,
}

impl Shown {
    /// Adds up the files of one state. `checksums` has the length and CRC of each file of the checkpoint, by name.
    fn add_keyed<'a>(
        &mut self,
        headers: impl Iterator<Item = &'a StateHeader>,
        checksums: &BTreeMap<&str, (u64, u32)>,
    ) {
        // Incremental files repeat the runs below them, and rescaled subtasks have the same run under different names.
        let mut counted = BTreeSet::new();
        for header in headers {
            self.entries += header.entries;
            self.bytes += header.bytes;
            let live_entries: Option<u64> = header.stores.iter().map(|store| store.live_entries).sum();
            let live_entries = live_entries.filter(|_| !header.stores.is_empty());
            self.entries += live_entries.unwrap_or(0);
            self.entries_is_upper_bound |= !header.base || (!header.runs.is_empty() && live_entries.is_none());
            for run in &header.runs {
                if let Some(&(bytes, crc)) = checksums.get(run.name.as_str())
                    && counted.insert((run.part, bytes, crc))
                {
                    self.entries += if live_entries.is_none() { run.entries } else { 0 };
                    self.bytes += bytes;
                }
            }
        }
    }
}

/// The location of a savepoint, its metadata, and what its files say of their states.
type Found = (Location, CheckpointMetadata, Vec<StateHeader>);

/// The metadata at a place, all of whose files are there.
fn read(resolver: &StorageResolver, path: &str) -> Result<Found, Failure> {
    let place = directory(path)?;
    let read = read_metadata(resolver, &place).and_then(|EncodedMetadata { metadata, .. }| {
        let states = check_files(resolver, &place, &metadata)?;
        Ok((metadata, states))
    });
    match read {
        Ok((metadata, states)) => Ok((place, metadata, states)),
        Err(error @ MetadataError::Missing { .. }) => {
            Err(Failure::new(Exit::NotFound, error).hint("specify the directory that holds the file _metadata"))
        }
        Err(error) if is_denied(&error) => Err(Failure::new(Exit::Denied, error)),
        Err(error) => Err(Failure::new(Exit::Refused, error)),
    }
}

/// Whether the cluster rejected the client's token or certificate.
fn is_denied(error: &MetadataError) -> bool {
    let MetadataError::Read { source, .. } = error else { return false };
    matches!(source.get_ref().and_then(|cause| cause.downcast_ref()), Some(Unavailable::Denied { .. }))
}

/// Copies a savepoint or checkpoint, with all its files, into a directory of its own.
fn get(resolver: &StorageResolver, path: &str, directory: &str) -> Result<Exit, Failure> {
    let (place, metadata, _) = read(resolver, path)?;
    let to = Location::new(location(directory)?);
    let refused = |error: std::io::Error| Failure::new(Exit::Refused, anyhow::anyhow!("{}", error_chain(&error)));
    if !resolver.open(&to).and_then(|to| to.list("")).map_err(refused)?.is_empty() {
        let problem = anyhow::anyhow!("{to} is not empty");
        return Err(Failure::new(Exit::Refused, problem).hint("specify a directory that does not exist yet"));
    }
    copy_files(resolver, &place, &metadata, &to, &|| true).map_err(refused)?;
    write_metadata(resolver, &to, self_contained(metadata)).map_err(refused)?;
    output::line(format_args!("copied {place} to {to}"))?;
    Ok(Exit::Done)
}

fn inspect(resolver: &StorageResolver, path: &str, format: Format) -> Result<Exit, Failure> {
    let (place, metadata, states) = read(resolver, path)?;
    let shown = shown(&metadata, &states);
    let kind = match metadata.kind {
        SnapshotKind::Checkpoint | SnapshotKind::FullCheckpoint => "checkpoint",
        SnapshotKind::Savepoint => "savepoint",
        SnapshotKind::Suspend { .. } => "savepoint of a stopped job",
    };
    let answer = serde_json::json!({
        "location": place, "kind": kind, "job": metadata.job, "checkpoint": metadata.checkpoint.0,
        "at-ms": metadata.at_ms, "states": shown,
    });
    let rows = shown.iter().map(|state| {
        [
            state.uid.clone(),
            state.parallelism.to_string(),
            state.max_parallelism.to_string(),
            state.state.clone(),
            state.version.map_or_else(|| "-".to_owned(), |version| version.to_string()),
            format!("{}{}", if state.entries_is_upper_bound { "≤ " } else { "" }, output::thousands(state.entries)),
            output::thousands(state.bytes),
            state.types.clone(),
        ]
    });
    let header = ["UID", "PARALLELISM", "MAX PARALLELISM", "STATE", "VERSION", "ENTRIES", "BYTES", "TYPES"];
    output::show(format, [&place], &answer, || {
        format!(
            "Location:   {place}\nKind:       {kind}\nJob:        {}\nCheckpoint: {}\nTaken:      {} UTC\n\n{}",
            metadata.job,
            metadata.checkpoint,
            output::date(metadata.at_ms),
            output::table(header, rows)
        )
    })?;
    Ok(Exit::Done)
}

/// Every state of every operator, in the order of the vertices; of one operator the lists come first.
fn shown(metadata: &CheckpointMetadata, states: &[StateHeader]) -> Vec<Shown> {
    let mut all = Vec::new();
    for vertex in &metadata.vertices {
        let mut of_vertex: BTreeMap<(OperatorId, String), Shown> = BTreeMap::new();
        for operator in vertex.subtasks.iter().flat_map(|subtask| &subtask.operators) {
            let keyed = states.iter().filter(|state| state.operator == operator.operator);
            for state in keyed {
                let of = of_vertex.entry((operator.operator, state.name.clone())).or_default();
                of.version = Some(state.version);
                of.types = format!("{} -> {}", state.key_type, state.value_type);
            }
            if !operator.list.is_empty() {
                let of = of_vertex.entry((operator.operator, String::new())).or_default();
                of.entries += operator.list.len() as u64;
                of.bytes += operator.list.iter().map(|element| element.len() as u64).sum::<u64>();
                "list".clone_into(&mut of.types);
            }
        }
        let files = vertex.subtasks.iter().flat_map(|subtask| &subtask.operators).flat_map(|operator| &operator.keyed);
        let checksums = files.map(|file| (file.name.as_str(), (file.bytes, file.crc))).collect();
        for ((operator, name), mut of) in of_vertex {
            of.add_keyed(states.iter().filter(|state| state.operator == operator && state.name == name), &checksums);
            let info = vertex.operators.iter().find(|info| info.id == operator);
            of.uid = info.map_or_else(|| operator.to_string(), |info| info.uid.clone());
            (of.parallelism, of.max_parallelism) = (vertex.subtasks.len() as u32, vertex.max_parallelism);
            of.state = name;
            all.push(of);
        }
    }
    all
}

async fn check(
    (_, metadata, states): Found,
    allow_non_restored: bool,
    choice: &JobChoice,
    format: Format,
    global: &Global,
    config: &Configuration,
) -> Result<Exit, Failure> {
    let (prepared, _scratch) = prepare(choice, global, config).await?;
    let keyed: Vec<_> = states.iter().map(StateHeader::written).collect();
    let taken = Taken { metadata: &metadata, keyed: &keyed };
    let mut graph = graph_for(&taken, &prepared, config).await?;
    let fits = compare(&taken, &graph);
    let mut adapted = adapt(&taken, &mut graph, allow_non_restored);
    let inexact = STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT.key;
    let accepted = graph.config.get(inexact).or(prepared.request.config.get(inexact));
    if adapted.is_ok() && accepted.and_then(|value| <bool as ConfigValue>::parse(value)) != Some(true) {
        adapted = check_output(&taken, &graph);
    }
    let lines: Vec<[String; 4]> = fits.iter().map(fate).collect();
    let operator = |[uid, taken, wanted, fate]: &[String; 4]| serde_json::json!({ "uid": uid, "taken": taken, "now": wanted, "state": fate });
    let operators: Vec<_> = lines.iter().map(operator).collect();
    let refused = adapted.as_ref().err().map(ToString::to_string);
    let answer = serde_json::json!({ "operators": operators, "refused": refused });
    output::show(format, fits.iter().map(|fit| &fit.uid), &answer, || {
        let rows = fits.iter().map(|fit| fate_row(fit, "restored and redistributed", "starts empty"));
        output::table(["UID", "OLD PARALLELISM", "NEW PARALLELISM", "STATE"], rows)
    })?;
    match adapted {
        Ok(()) => {
            note_differences(&taken, &graph);
            Ok(Exit::Done)
        }
        Err(error) => {
            Err(Failure::new(Exit::Refused, anyhow::anyhow!("the job cannot start from this savepoint: {error}")))
        }
    }
}

/// What becomes of the state of an operator, in the released wording of the JSON.
fn fate(fit: &OperatorFit) -> [String; 4] {
    fate_row(fit, "restored and spread anew", "starts anew")
}

fn fate_row(fit: &OperatorFit, rescaled: &str, new: &str) -> [String; 4] {
    let count = |count: Option<u32>| count.map_or_else(|| "-".to_owned(), |count| count.to_string());
    let fate = match (fit.taken, fit.wanted) {
        (Some(_), Some(_)) if fit.values == Values::Converted => "restored, with values converted to the new type",
        (Some(_), Some(_)) if fit.values == Values::Unreadable => "cannot be read",
        (Some(taken), Some(wanted)) if taken == wanted => "restored",
        (Some(_), Some(_)) => rescaled,
        (None, _) => new,
        (Some(_), None) => "the job has no such operator",
    };
    [fit.uid.clone(), count(fit.taken), count(fit.wanted), fate.to_owned()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operator_has_its_fate() {
        let fate = |taken, wanted| {
            let uid = "x".to_owned();
            fate(&OperatorFit { operator: OperatorId::of_uid("x"), uid, taken, wanted, values: Values::Same }).join(" ")
        };
        assert_eq!(fate(Some(2), Some(2)), "x 2 2 restored");
        assert_eq!(fate(Some(2), Some(3)), "x 2 3 restored and spread anew");
        assert_eq!(fate(None, Some(3)), "x - 3 starts anew");
        assert_eq!(fate(Some(2), None), "x 2 - the job has no such operator");
    }

    #[test]
    fn each_run_counts_once_and_makes_the_entries_an_upper_bound() {
        let header = |runs: &[&str]| -> StateHeader {
            let run = |name| serde_json::json!({"name": name, "key_groups": {"first": 0, "last": 1}, "entries": 10, "bytes": 1000});
            let header = serde_json::json!({
                "operator": OperatorId::of_uid("x"), "uid": "x", "name": "state", "version": 0, "key_type": "u64", "value_type": "u64",
                "base": true, "entries": 1, "removed": 0, "bytes": 16, "rows_at": 0, "rows": 1, "removed_rows": 0,
                "runs": runs.iter().map(run).collect::<Vec<_>>(),
            });
            serde_json::from_str(&header.to_string()).unwrap()
        };
        let sum = |headers: &[StateHeader]| {
            let mut shown = Shown::default();
            shown.add_keyed(headers.iter(), &[("a", (1000, 1)), ("same-as-a", (1000, 1)), ("b", (1000, 2))].into());
            (shown.entries, shown.entries_is_upper_bound, shown.bytes)
        };
        assert_eq!(sum(&[header(&[]), header(&[])]), (2, false, 32));
        assert_eq!(sum(&[header(&["a", "compacted"]), header(&["same-as-a", "b"])]), (22, true, 2032));
        let mut in_memory = header(&["a", "b"]);
        in_memory.stores = serde_json::from_str(r#"[{"live_entries": 15}]"#).unwrap();
        assert_eq!(sum(&[in_memory]), (16, false, 2016));
    }
}
