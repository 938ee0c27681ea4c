//! A table in Apache Iceberg's REST catalog: random sequences, and faults at chosen steps.

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use perennial::prelude::*;
use perennial::testing::stepped::{self, Moment, SteppedRun};
use perennial_connectors::prelude::*;
use perennial_formats::{AvroFile, DeserializationSchema, Parquet};
use perennial_test_servers::iceberg::{Catalog, Fault};
use perennial_types::{SnapshotKind, error_chain, local_path};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tempfile::TempDir;

use super::input::Input;
use super::target::Target;
use super::{SEQUENCES, check};
use crate::sorted;

#[derive(Clone, Record, Serialize, Deserialize)]
struct Number {
    n: u64,
}

/// The fields of manifest lists and manifests that lead to the data.
#[derive(Clone, Deserialize)]
struct Entry {
    manifest_path: Option<String>,
    data_file: Option<DataFile>,
}

#[derive(Clone, Deserialize)]
struct DataFile {
    file_path: String,
}

fn read<T>(mut format: impl DeserializationSchema<T>, location: &str) -> Vec<T> {
    let mut records = Vec::new();
    format.deserialize(&fs::read(local_path(location).unwrap()).unwrap(), &mut records).unwrap();
    records
}

const TOKEN: &str = "granted";

struct Table {
    uri: String,
    name: String,
}

impl Table {
    fn new(catalog: &Catalog) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        catalog.require_token(TOKEN);
        Self { uri: catalog.uri(), name: format!("t{}", COUNT.fetch_add(1, Ordering::Relaxed)) }
    }

    /// Runs a script in which `t` is this table.
    fn python(&self, catalog: &Catalog, script: &str) -> String {
        catalog.python(&format!("t = catalog.load_table('db.{}')\n{script}", self.name))
    }
}

impl Target for Table {
    fn write(&self, numbers: &DataStream<u64>, _accepts_loss: bool) {
        let table = IcebergTable::new(&self.uri, "db", &self.name).with_catalog_property("credential", "id:secret");
        numbers.map(|n| Number { n }).sink_to_iceberg(IcebergSink::new(table.with_column("n", "long"))).uid("out");
    }

    /// PyIceberg would take a second for each of the many calls.
    fn committed(&mut self) -> Vec<u64> {
        let request = ureq::get(format!("{}/v1/namespaces/db/tables/{}?snapshots=refs", self.uri, self.name));
        let table: Value = match request.header("authorization", format!("Bearer {TOKEN}")).call() {
            Err(ureq::Error::StatusCode(404)) => return Vec::new(),
            response => response.unwrap().body_mut().read_json().unwrap(),
        };
        let list = table["metadata"]["snapshots"][0]["manifest-list"].as_str();
        let manifests = list.into_iter().flat_map(|list| read::<Entry>(AvroFile::new(), list));
        let files = manifests.flat_map(|entry| read::<Entry>(AvroFile::new(), &entry.manifest_path.unwrap()));
        sorted(
            files
                .flat_map(|entry| read::<Number>(Parquet::new(), &entry.data_file.unwrap().file_path))
                .map(|row| row.n)
                .collect(),
        )
    }
}

struct Job {
    input: Input,
    checkpoints: TempDir,
}

impl Job {
    fn new() -> Self {
        Self { input: Input::default(), checkpoints: TempDir::new().unwrap() }
    }

    fn start(&self, table: &Table, options: &[(&str, &str)]) -> SteppedRun {
        let env = crate::env(1);
        env.enable_checkpointing(Duration::from_secs(3600));
        let mut all = BTreeMap::from([
            ("execution.checkpointing.min-pause", "1 h"),
            ("execution.checkpointing.dir", self.checkpoints.path().to_str().unwrap()),
            ("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION"),
            ("restart-strategy.type", "none"),
        ]);
        all.extend(options.iter().copied());
        all.into_iter().for_each(|(key, value)| _ = env.set_option(key, value));
        table.write(&self.input.read(&env), false);
        stepped::start(&env, None).unwrap()
    }

    /// Returns whether the job still runs.
    fn commit(&self, run: &mut SteppedRun, rows: u64) -> bool {
        self.input.add(rows);
        run.write_out() && run.snapshot(SnapshotKind::Checkpoint, None).is_ok() && run.write_out()
    }

    /// Returns a complete checkpoint whose only data file is not committed.
    fn die_before_commit(&self, table: &Table) -> String {
        let mut run = self.start(table, &[]);
        assert!(self.commit(&mut run, 0));
        self.input.add(2);
        assert!(run.write_out());
        run.die_in_snapshot(SnapshotKind::Checkpoint, None, Moment::Complete);
        run.remembered().newest_checkpoint().unwrap().to_owned()
    }

    fn failure(&self, mut run: SteppedRun) -> String {
        assert!(!self.commit(&mut run, 1));
        error_chain(&run.end().unwrap_err())
    }
}

const FROM: &str = "execution.state-recovery.path";

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn iceberg_has_each_row_once() {
    let catalog = Catalog::start();
    check("Iceberg", SEQUENCES, 4, |_| Box::new(Table::new(&catalog)));
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn a_commit_with_an_unknown_outcome_is_applied_once() {
    use Fault::{ApplyLate, Forbidden, LoseResponse, Unavailable};
    let (catalog, job) = (Catalog::start(), Job::new());
    let mut table = Table::new(&catalog);
    let mut run = job.start(&table, &[]);
    for faults in [&[ApplyLate][..], &[LoseResponse], &[Unavailable, LoseResponse], &[ApplyLate, ApplyLate], &[]] {
        catalog.fail_next_commits(faults);
        catalog.require_token(&format!("renewed-{}", job.input.count()));
        assert!(job.commit(&mut run, 1) && job.commit(&mut run, 0));
        assert_eq!(catalog.pending_faults(), 0);
    }
    catalog.require_token(TOKEN);
    assert_eq!(table.committed(), [0, 1, 2, 3, 4]);
    assert_eq!(table.python(&catalog, "print(len(t.snapshots()))"), "5", "a checkpoint without rows commits nothing");
    catalog.fail_next_commits(&[Forbidden]);
    let error = job.failure(run);
    assert!(error.contains(&format!("refused to commit to the table `db.{}` (status 403)", table.name)), "{error}");
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn pending_files_are_committed_to_their_own_table_or_reported() {
    let (catalog, job) = (Catalog::start(), Job::new());
    let [mut first, mut second, mut cleaned] = [(); 3].map(|()| Table::new(&catalog));
    let mut checkpoint = job.die_before_commit(&first);
    assert!(first.committed().is_empty());
    for table in [&second, &first] {
        let mut run = job.start(table, &[(FROM, &checkpoint)]);
        assert!(job.commit(&mut run, 1) && job.commit(&mut run, 0));
        checkpoint = run.remembered().newest_checkpoint().unwrap().to_owned();
    }
    assert_eq!([first.committed(), second.committed()], [vec![0, 1, 3], vec![2]]);
    first.python(&catalog, "catalog.drop_table(t.name())");
    let error = job.failure(job.start(&first, &[(FROM, &checkpoint)]));
    assert!(error.contains("was dropped, renamed or replaced"), "{error}");

    let job = Job::new();
    let checkpoint = job.die_before_commit(&cleaned);
    fs::remove_dir_all(catalog.warehouse().join("db").join(&cleaned.name).join("data")).unwrap();
    let error = job.failure(job.start(&cleaned, &[(FROM, &checkpoint)]));
    assert!(error.contains(".parquet is gone or damaged"), "{error}");
    let accepting = [(FROM, checkpoint.as_str()), ("execution.state-recovery.accept-inexact-output", "true")];
    assert!(job.commit(&mut job.start(&cleaned, &accepting), 0));
    assert_eq!(cleaned.committed(), [2]);
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn a_pending_commit_is_not_mistaken_for_another_of_its_number() {
    let (catalog, job) = (Catalog::start(), Job::new());
    let [first, second] = [(); 2].map(|()| Table::new(&catalog));
    let checkpoint = job.die_before_commit(&first);
    // As a job from an earlier savepoint would leave the property.
    let mut run = job.start(&first, &[(FROM, &checkpoint)]);
    assert!(job.commit(&mut run, 0));
    drop(run);
    first.python(
        &catalog,
        "key = next(key for key in t.properties if key.startswith('perennial.writer.'))
t.delete()
t.transaction().set_properties({key: '1-other'}).commit_transaction()",
    );
    let error = job.failure(job.start(&second, &[(FROM, &checkpoint)]));
    assert!(error.contains("committing that state's pending files may duplicate rows"), "{error}");
    let accepting = [(FROM, checkpoint.as_str()), ("execution.state-recovery.accept-inexact-output", "true")];
    assert!(job.commit(&mut job.start(&second, &accepting), 0));
    assert_eq!(first.python(&catalog, "print(sorted(t.scan().to_arrow()['n'].to_pylist()))"), "[0, 1]");
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn merged_manifests_keep_each_file_with_its_sequence_number() {
    let (catalog, job) = (Catalog::start(), Job::new());
    let table = Table::new(&catalog);
    let mut run = job.start(&table, &[]);
    assert!((0..105).all(|_| job.commit(&mut run, 1)));
    let read = table.python(
        &catalog,
        "manifests = t.current_snapshot().manifests(t.io)
entries = [entry for manifest in manifests for entry in manifest.fetch_manifest_entry(t.io)]
assert all(e.sequence_number == e.file_sequence_number == t.snapshot_by_id(e.snapshot_id).sequence_number for e in entries)
assert sorted(t.scan().to_arrow()['n'].to_pylist()) == list(range(105))
print(len(manifests), min(m.min_sequence_number for m in manifests), t.current_snapshot().summary['total-records'])",
    );
    assert_eq!(read, "6 1 105");
}

/// Removes all schemas and partition specs but the current ones, as the expiry of snapshots may.
const REMOVE_UNUSED_METADATA: &str = "
import requests
t.refresh()
updates = [
    {'action': 'remove-schemas', 'schema-ids': [key for key in t.schemas() if key != t.schema().schema_id]},
    {'action': 'remove-partition-specs', 'spec-ids': [key for key in t.specs() if key != t.spec().spec_id]},
]
url = f'{catalog.uri}/v1/namespaces/db/tables/{t.name()[-1]}'
response = requests.post(url, json={'requirements': [], 'updates': updates}, headers={'User-Agent': 'PyIceberg'}, timeout=60)
assert response.ok, response.text";

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn a_pending_file_survives_the_removal_of_its_schema_and_spec() {
    let (catalog, job) = (Catalog::start(), Job::new());
    let table = Table::new(&catalog);
    assert!(job.commit(&mut job.start(&table, &[]), 0));
    table.python(&catalog, "t.update_spec().add_field('n', 'bucket[1]').commit()");
    let checkpoint = job.die_before_commit(&table);
    let change = "t.update_spec().remove_field(t.spec().fields[0].name).add_field('n', 'truncate[9]').commit()
from pyiceberg.types import StringType
t.update_schema().add_column('note', StringType()).commit()";
    table.python(&catalog, &format!("{change}{REMOVE_UNUSED_METADATA}"));
    let mut run = job.start(&table, &[(FROM, &checkpoint)]);
    assert!(job.commit(&mut run, 1));
    let read = "print([t.scan(f'n = {n}').to_arrow().num_rows for n in range(4)], [len(spec.fields) for spec in t.specs().values()])";
    assert_eq!(table.python(&catalog, read), "[1, 1, 1, 0] [1, 0]");
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn a_renamed_column_is_followed_until_another_takes_its_name() {
    let (catalog, job) = (Catalog::start(), Job::new());
    let table = Table::new(&catalog);
    let mut run = job.start(&table, &[]);
    assert!(job.commit(&mut run, 1));
    table.python(&catalog, "t.update_schema().rename_column('n', 'm').commit()");
    assert!(job.commit(&mut run, 1));
    let checkpoint = run.remembered().newest_checkpoint().unwrap().to_owned();
    drop(run);
    let expire = "t.maintenance.expire_snapshots().by_ids([t.snapshots()[0].snapshot_id]).commit()";
    table.python(&catalog, &format!("{expire}{REMOVE_UNUSED_METADATA}"));
    let mut run = job.start(&table, &[(FROM, &checkpoint)]);
    assert!(job.commit(&mut run, 1));
    let checkpoint = run.remembered().newest_checkpoint().unwrap().to_owned();
    drop(run);

    table.python(
        &catalog,
        "from pyiceberg.types import LongType\nt.update_schema().add_column('n', LongType()).commit()",
    );
    let error = job.failure(job.start(&table, &[(FROM, &checkpoint)]));
    assert!(error.contains("writes as `n` was renamed to `m`"), "{error}");
    table.python(
        &catalog,
        "t.update_schema().rename_column('n', 'other').commit()\nt.update_schema().rename_column('m', 'n').commit()",
    );
    assert!(job.commit(&mut job.start(&table, &[(FROM, &checkpoint)]), 0));
    assert_eq!(table.python(&catalog, "print(t.scan().to_arrow().sort_by('n')['n'].to_pylist())"), "[0, 1, 2, 3]");
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn no_file_without_a_required_column_is_committed() {
    let (catalog, job) = (Catalog::start(), Job::new());
    let mut table = Table::new(&catalog);
    let require = |name| {
        format!(
            "from pyiceberg.types import LongType
t.update_schema(allow_incompatible_changes=True).add_column('{name}', LongType(), required=True).commit()"
        )
    };
    let checkpoint = job.die_before_commit(&table);
    table.python(&catalog, &require("tenant"));
    let error = job.failure(job.start(&table, &[(FROM, &checkpoint)]));
    assert!(error.contains("`tenant` is required") && table.committed().is_empty(), "{error}");

    table.python(&catalog, "t.update_schema().make_column_optional('tenant').commit()");
    let mut run = job.start(&table, &[(FROM, &checkpoint)]);
    assert!(job.commit(&mut run, 0));
    job.input.add(1);
    assert!(run.write_out());
    // The open file has the earlier schema, so its checkpoint must fail.
    table.python(&catalog, &require("region"));
    let error = job.failure(run);
    assert!(error.contains("has changed since") && error.contains("`region`"), "{error}");
    assert_eq!(table.committed(), [0, 1, 2]);
}
