//! PostgreSQL as a sink, and as a table to look things up in.
//!
//! Records travel as a JSON array, and the server makes rows of it: the types of the columns are its business alone, and a batch of any size
//! is one statement with one parameter.

mod address;
mod at_least_once;
mod batch;
#[cfg(feature = "postgres-cdc")]
pub(crate) mod cdc;
mod constraints;
mod culprit;
mod error;
mod exactly_once;
mod fencing;
mod floats;
mod key;
mod lookup;
mod precision;
mod repeated;
mod row;
mod row_check;
mod row_count;
mod session;
mod sink;
mod staging;
mod statement;
mod swap;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use perennial::{DataStream, DataStreamSink, JobError, Record, UserError};
use serde::Serialize;
use tokio_postgres::error::SqlState;

pub use error::PostgresError;
pub use lookup::PostgresLookup;
pub use row_check::PostgresRowCheck;
pub use sink::PostgresSink;
pub use statement::is_postgres_table_name;

use at_least_once::AtLeastOnceSink;
use exactly_once::Postgres;
use session::{Session, Transaction};

use crate::DeliveryGuarantee;
use crate::resumable::Resumable;
use crate::transactional::ExactlyOnceSink;

/// Sinks that write to PostgreSQL.
pub trait PostgresSinks<T> {
    /// Into the table that the sink describes, or by its statement.
    fn sink_to_postgres(&self, sink: PostgresSink<T>) -> DataStreamSink;
}

impl<T: Record + Serialize> PostgresSinks<T> for DataStream<T> {
    fn sink_to_postgres(&self, sink: PostgresSink<T>) -> DataStreamSink {
        let settings = match sink.build() {
            Ok(settings) => Arc::new(settings),
            Err(problem) => {
                let (operator, remedy) = (NAME.to_owned(), "see `PostgresSink`".to_owned());
                self.environment().fail(JobError::Operator { operator, problem, remedy });
                return self.discard();
            }
        };
        let sink = match settings.guarantee {
            DeliveryGuarantee::AtLeastOnce => self.try_sink_to(move |_| AtLeastOnceSink::new(Arc::clone(&settings))),
            DeliveryGuarantee::ExactlyOnce => {
                let config = settings.config.clone();
                self.environment().check_at_submission(move || {
                    exactly_once::check_at_submission(&config)
                        .map_or(Ok(()), |obstacle| Err(JobError::Builder(obstacle.into())))
                });
                self.two_phase_sink_to(move |context| {
                    Postgres::new(Arc::clone(&settings))
                        .map(|database| Resumable(ExactlyOnceSink::new(database, context)))
                })
            }
        };
        sink.name(NAME)
    }
}

/// Runs statements in one transaction, and repeats it after a broken connection. For `perennial chaos`: not a stable API.
#[doc(hidden)]
pub fn execute_in_postgres(address: &str, statements: &str) -> Result<(), UserError> {
    let mut session = Session::new(&address::parse(address)?)?;
    Ok(session.transaction(async |transaction: &Transaction<'_>| transaction.control(statements).await)?)
}

/// Whether a table exists and has a row. It asks only once. For `perennial sql`: not a stable API.
#[doc(hidden)]
pub fn postgres_table_has_rows(address: &str, table: &str) -> Result<bool, UserError> {
    if !is_postgres_table_name(table) {
        return Err(format!("`{table}` is not the name of a table").into());
    }
    let query = format!("SELECT EXISTS (SELECT FROM {table})");
    let mut session = Session::new(&address::parse(address)?)?;
    match session.try_once(async |transaction: &Transaction<'_>| transaction.query_one::<bool>(&query, &[]).await) {
        Ok(found) => Ok(found == Some(true)),
        Err(failure) if failure.refusal().is_some_and(|it| *it.code() == SqlState::UNDEFINED_TABLE) => Ok(false),
        Err(failure) => Err(failure.into_cause()),
    }
}

/// The operator, unless the program names it.
const NAME: &str = "PostgreSQL Sink";
