//! Writes Apache Iceberg tables, exactly once. `docs/design/sources-and-sinks.md` has the protocol.
//!
//! ```text
//! rows ──> writer (parallel) ── data and delete files ──> committer (one subtask) ──> manifests, catalog
//! ```

mod avro;
mod catalog;
mod columns;
mod commit_client;
mod committer;
mod compatibility;
mod data_file;
mod delete_scope;
mod error;
mod layout;
mod manifest;
mod manifest_list;
mod manifest_writer;
mod metadata;
mod murmur;
mod open_files;
mod parquet_schema;
mod partition;
mod pending;
mod progress;
mod properties;
mod row_check;
mod schema;
mod snapshot;
mod storage;
mod table;
mod table_writer;
mod value;
mod vended;
mod writer;

use std::sync::Arc;

use perennial::operator::OperatorSetup;
use perennial::{DataStream, DataStreamSink, JobError, Record, UserError};
use perennial_formats::FormatError;
use perennial_formats::dynamic::ParquetRow;
use perennial_types::config::options::PIPELINE_OBJECT_STORE;
use serde::Serialize;

pub use table::IcebergTable;

use committer::Committer;
use error::IcebergError;
use writer::{Encode, Writer};

const NAME: &str = "Iceberg Sink";

/// Appends records to an [`IcebergTable`], with one snapshot for each checkpoint.
pub struct IcebergSink<T> {
    table: IcebergTable,
    encode: Encode<T>,
    is_deletion: fn(&T) -> bool,
    parallelism: Option<u32>,
}

impl<T: 'static> IcebergSink<T> {
    /// Writes the fields of a record to the columns of the same names. A field without a column fails the job.
    pub fn new(table: IcebergTable) -> Self
    where
        T: Serialize,
    {
        Self::with_encoder(table, |record, row| row.fill(record), |_| false)
    }

    /// For Perennial's SQL, whose rows do not know their columns. `is_deletion` matters only if the table takes upserts.
    #[doc(hidden)]
    pub fn with_encoder(
        table: IcebergTable,
        encode: impl Fn(&T, &mut ParquetRow) -> Result<(), FormatError> + Send + Sync + 'static,
        is_deletion: fn(&T) -> bool,
    ) -> Self {
        Self { table, encode: Arc::new(encode), is_deletion, parallelism: None }
    }

    /// The number of subtasks that write data files, instead of the job's parallelism.
    pub fn with_write_parallelism(self, parallelism: u32) -> Self {
        Self { parallelism: Some(parallelism), ..self }
    }
}

/// Sinks for Apache Iceberg.
pub trait IcebergSinks<T> {
    /// Appends each record exactly once. The result is the committer, which has the state and always one subtask.
    fn sink_to_iceberg(&self, sink: IcebergSink<T>) -> DataStreamSink;
}

impl<T: Record> IcebergSinks<T> for DataStream<T> {
    fn sink_to_iceberg(&self, sink: IcebergSink<T>) -> DataStreamSink {
        let (env, table) = (self.environment(), Arc::new(sink.table));
        if let Err(error) = table.validate() {
            env.fail(refusal(error));
            return self.discard();
        }
        let checked = Arc::clone(&table);
        env.check_at_submission(move || checked.check().map_err(refusal));
        // Only the catalog knows whether the table is in S3.
        env.set_option(PIPELINE_OBJECT_STORE.key, "s3://");
        let writer = Writer::new(Arc::clone(&table), sink.encode, sink.is_deletion);
        let files = self.transform(OperatorSetup::new("Iceberg Writer").stateless(), writer);
        if let Some(parallelism) = sink.parallelism {
            files.set_parallelism(parallelism);
        }
        commit(&files, table)
    }
}

fn commit(files: &DataStream<data_file::WrittenFile>, table: Arc<IcebergTable>) -> DataStreamSink {
    let committer = files.global().two_phase_sink_to(move |_| Ok::<_, UserError>(Committer::new(Arc::clone(&table))));
    committer.name(NAME).set_parallelism(1).set_max_parallelism(1)
}

fn refusal(error: IcebergError) -> JobError {
    let (operator, remedy) = (NAME.to_owned(), "see docs/iceberg.md".to_owned());
    JobError::Operator { operator, problem: error.to_string(), remedy }
}

/// A name that no other file or commit has.
fn unique_name() -> Result<String, IcebergError> {
    Ok(format!("{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?))
}
