//! Rows of the database for records of a stream.

use std::error::Error;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use perennial::{AsyncFunction, Blocking, UserError};
use perennial_formats::read_json;
use serde::de::DeserializeOwned;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};

use super::address::parse;
use super::error::PostgresError;
use super::session::{Session, Transaction};
use crate::cache::{CacheFirst, CachedJoin};

/// Asks PostgreSQL for rows by a key, as a function for `ordered_wait` and `unordered_wait`. Flink's lookup join.
///
/// A row is anything that serde can read: a struct whose fields are columns.
///
/// ```
/// # use std::time::Duration;
/// # use perennial::prelude::*;
/// # use perennial_connectors::prelude::*;
/// #[derive(Clone, serde::Deserialize)]
/// struct Customer {
///     name: String,
/// }
///
/// fn with_names(orders: &DataStream<(u64, u64)>) -> DataStream<(u64, String)> {
///     let customers = PostgresLookup::new("postgresql://etl@db/shop", "SELECT name FROM customers WHERE id = $1")
///         .with_cache(10_000, Duration::from_secs(60))
///         .join(
///             |&(_, customer): &(u64, u64)| customer,
///             |(order, _), found: &[Customer]| found.iter().map(|customer| (order, customer.name.clone())).collect(),
///         );
///     orders.ordered_wait(AsyncSettings::new(Duration::from_secs(30)), customers)
/// }
/// ```
pub struct PostgresLookup {
    address: String,
    query: String,
    connections: usize,
    entries_max: usize,
    cache_time: Duration,
}

impl PostgresLookup {
    /// A query with the key as its parameter `$1`.
    pub fn new(address: &str, query: &str) -> Self {
        let (address, query) = (address.to_owned(), query.to_owned());
        Self { address, query, connections: 4, entries_max: 0, cache_time: Duration::ZERO }
    }

    /// Remembers the rows of so many keys for some time. The subtasks of a process remember them together.
    pub fn with_cache(self, keys: usize, time: Duration) -> Self {
        Self { entries_max: keys, cache_time: time, ..self }
    }

    /// Connections of each subtask: 4, unless it is said here.
    pub fn with_connections(self, connections: usize) -> Self {
        Self { connections, ..self }
    }

    /// The function: `key` says what to ask for, and `join` what follows from a record and the rows for it, perhaps none.
    ///
    /// Neither should block: `key` runs on the task's thread, and so does `join` if the rows are cached.
    pub fn join<T, K, R, U>(
        self,
        key: impl Fn(&T) -> K + Send + Sync + 'static,
        join: impl Fn(T, &[R]) -> Vec<U> + Send + Sync + 'static,
    ) -> impl AsyncFunction<T, U> + Clone + Sync + 'static
    where
        T: Send + 'static,
        K: Display + 'static,
        R: DeserializeOwned + Send + Sync + 'static,
        U: Send + 'static,
    {
        self.try_join(
            move |record| vec![Some(key(record).to_string())],
            |row| Ok(read_json(row)?),
            move |record, rows| Ok(join(record, rows)),
        )
    }

    /// As [`join`](Self::join), with any number of parameters and with functions that can fail.
    ///
    /// `parameters` gives `$1`, `$2` and so on, as text or null. `read` gets each row as a JSON object, and the cache keeps its result.
    pub fn try_join<T, R, U>(
        self,
        parameters: impl Fn(&T) -> Vec<Option<String>> + Send + Sync + 'static,
        read: impl Fn(&str) -> Result<R, UserError> + Send + Sync + 'static,
        join: impl Fn(T, &[R]) -> Result<Vec<U>, UserError> + Send + Sync + 'static,
    ) -> impl AsyncFunction<T, U> + Clone + Sync + 'static
    where
        T: Send + 'static,
        R: Send + Sync + 'static,
        U: Send + 'static,
    {
        let Self { address, query, connections, entries_max, cache_time } = self;
        // Queries are copied with the semicolon at their end, and with a comment behind them.
        let query = query.trim_end_matches(|character: char| character == ';' || character.is_whitespace());
        let query = format!("SELECT row_to_json(found)::text FROM (\n{query}\n) AS found");
        let join = CachedJoin::new(entries_max, cache_time, parameters, join);
        let shared = Arc::new((query, read, Arc::clone(&join)));
        let on_miss = Blocking::new(connections, move |context| {
            let config = parse(&address)?;
            let mut session = Session::new(&config)?;
            session.count_retries(context);
            let shared = Arc::clone(&shared);
            Ok::<_, UserError>(move |miss| {
                let (query, read, join) = &*shared;
                join.load_and_join(miss, |parameters| {
                    ask(&mut session, query, parameters)?.into_iter().map(|row| read(&row)).collect()
                })
            })
        });
        CacheFirst { join, on_miss }
    }
}

fn ask(session: &mut Session, query: &str, parameters: &[Option<String>]) -> Result<Vec<String>, UserError> {
    let values: Vec<_> = parameters.iter().map(|text| text.as_deref().map(AsText)).collect();
    let parameters: Vec<_> = values.iter().map(|value| (value as &(dyn ToSql + Sync), Type::UNKNOWN)).collect();
    session.request(async |request: &Transaction<'_>| request.query::<String>(query, &parameters).await).map_err(
        |error| match error {
            PostgresError::Refused { server, what, message, state } => {
                PostgresError::Refused { server, what: format!("{what} `{query}`"), message, state }.for_task()
            }
            other => other.for_task(),
        },
    )
}

/// A value as it is written in SQL. The server finds out of which type it is.
#[derive(Debug)]
struct AsText<'a>(&'a str);

impl ToSql for AsText<'_> {
    fn to_sql(&self, _: &Type, out: &mut bytes::BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        out.extend_from_slice(self.0.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}
