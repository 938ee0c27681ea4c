//! Rows of a table by key, as an asynchronous function.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use perennial::{AsyncFunction, Blocking, UserError};

use super::column::{Column, Value};
use super::connection::{Access, Connection, cell};
use super::error::{Failure, MySqlError};
use super::session::Session;
use super::table::{Table, quote};
use crate::cache::{CacheFirst, CachedJoin};

/// Of each subtask.
const CONNECTIONS: usize = 4;

pub struct LookupKey {
    /// An index into the columns of the [`Table`].
    pub column: usize,
    pub nulls_match: bool,
}

/// The server compares keys in their collation, so it may return rows whose keys differ in case, accents or trailing spaces.
pub struct Lookup {
    pub table: Table,
    /// Empty to read all rows.
    pub keys: Vec<LookupKey>,
    pub rows_max: usize,
    pub cached_keys: usize,
    pub cache_time: Duration,
}

type TextRow = Vec<Option<String>>;

impl Lookup {
    /// `key` gives a value for each key column. `read` converts a row, and the cache keeps its result.
    pub fn join<T: Send + 'static, R: Send + Sync + 'static>(
        self,
        key: impl Fn(&T) -> Vec<Value> + Send + Sync + 'static,
        read: impl Fn(TextRow) -> Result<R, UserError> + Send + Sync + 'static,
        join: impl Fn(T, &[R]) -> Result<Vec<T>, UserError> + Send + Sync + 'static,
    ) -> impl AsyncFunction<T, T> + Clone + Sync + 'static {
        let join = CachedJoin::new(self.cached_keys, self.cache_time, key, join);
        let shared = Arc::new((self, read, Arc::clone(&join)));
        let on_miss = Blocking::new(CONNECTIONS, move |context| {
            let (shared, columns) = (Arc::clone(&shared), OnceLock::new());
            let mut session = Session::new(&shared.0.table.address, Access::Read);
            session.retries.count(context);
            Ok::<_, UserError>(move |miss| {
                let (lookup, read, join) = &*shared;
                join.load_and_join(miss, |key| {
                    let rows = session.run(async |connection| lookup.query(connection, &columns, key).await);
                    rows.map_err(MySqlError::for_task)?.into_iter().map(read).collect()
                })
            })
        });
        CacheFirst { join, on_miss }
    }

    async fn query(
        &self,
        connection: &mut Connection,
        known: &OnceLock<Vec<Column>>,
        key: &[Value],
    ) -> Result<Vec<TextRow>, Failure> {
        let columns = match known.get() {
            Some(columns) => columns,
            None => self.table.readable_columns(connection).await.map(|columns| known.get_or_init(|| columns))?,
        };
        let mut query = self.table.select(columns) + " WHERE TRUE";
        for (key, value) in self.keys.iter().zip(key) {
            let column = columns
                .get(key.column)
                .ok_or_else(|| Failure::Client("a lookup key is not a column of the table".to_owned()))?;
            query.extend([" AND ", &quote(&column.name), if key.nulls_match { " <=> " } else { " = " }]);
            column.write_literal(value, &mut query);
        }
        let rows = match connection.rows(&format!("{query} LIMIT {}", self.rows_max)).await {
            // No row has a key that the column's character set or type cannot represent.
            Err(Failure::Refused { code: 1267 | 1525 | 3854 | 3988, .. }) if !key.is_empty() => Vec::new(),
            rows => rows?,
        };
        let text = |column: &Column, value: &[u8]| {
            let mut text = String::new();
            column.write_text(value, &mut text);
            Some(text).filter(|text| !(self.table.address.nulls_zero_dates && column.is_zero_date(text)))
        };
        let texts = |row| columns.iter().enumerate().map(|(index, column)| text(column, cell(&row, index)?)).collect();
        Ok(rows.into_iter().map(texts).collect())
    }
}
