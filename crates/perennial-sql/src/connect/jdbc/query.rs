//! Reads a database: by key for a lookup join, or a whole table as one lookup without a key.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial::{AsyncFunction, AsyncSettings, DataStream, StreamExecutionEnvironment, SuppressRestarts, UserError};
use perennial_connectors::PostgresLookup;
use perennial_sql_expr::{DataType, Evaluator, Row, Value};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::physical::Lookup;
use perennial_sql_planner::table::{Changes, Table};
use serde_json::value::RawValue;

use super::{Database, Server, StoredColumn, values};
use crate::connect::columns::set;
use crate::connect::watermark::Emit;
use crate::connect::{Input, Scan, TableSource};
use crate::operators::sorted::results;
use crate::operators::{Context, key_by};
use crate::options::Options;

/// The result of a query is in memory at once.
pub(super) const ROWS_MAX: usize = 1_000_000;

const CACHED_KEYS_DEFAULT: u32 = 1_000_000;

/// Flink's default. It leaves time for the connector's own retries.
const TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug, thiserror::Error)]
enum QueryError {
    #[error("a value in the column `{column}` of `{table}` is not a valid {ty}")]
    Value { table: String, column: String, ty: DataType },
    #[error(
        "a jdbc query returned more than {ROWS_MAX} rows, which is the limit; use a lookup join or a view with fewer \
         rows, or read the table through Debezium"
    )]
    TooManyRows,
}

/// By default nothing is cached.
#[derive(Clone, Copy, Default)]
pub(super) struct Cache {
    pub(super) keys: u32,
    pub(super) ttl: Duration,
}

impl Cache {
    pub(super) fn of(table: &Table) -> Result<Self, SqlError> {
        let options = Options::new(table, "lookup.");
        if options.get("partial-cache.cache-missing-key")? == Some(false) {
            let error = options.error("partial-cache.cache-missing-key", "cannot be `false`");
            return Err(error.hint(
                "lookups that find no row are always cached; shorten 'lookup.partial-cache.expire-after-write', \
                 or use no cache",
            ));
        }
        if options.choice("cache", &[("NONE", false), ("PARTIAL", true)])? == Some(true) {
            return match (options.get("partial-cache.max-rows")?, options.get("partial-cache.expire-after-write")?) {
                (None, None) => Err(options.missing("partial-cache.expire-after-write")),
                (keys, ttl) => {
                    Ok(Self { keys: keys.unwrap_or(CACHED_KEYS_DEFAULT), ttl: ttl.unwrap_or(Duration::MAX) })
                }
            };
        }
        match (options.get::<i32>("cache.max-rows")?, options.get("cache.ttl")?) {
            (Some(keys), Some(ttl)) => Ok(Self { keys: keys.try_into().unwrap_or(0), ttl }),
            (Some(_), None) => Err(options.missing("cache.ttl")),
            (None, Some(_)) => Err(options.missing("cache.max-rows")),
            (None, None) => Ok(Self::default()),
        }
    }
}

/// A checkpoint has either the request or all of its rows, so each row is read once although the query has no order.
pub(super) fn scan(scan: &Scan<'_>) -> Result<TableSource, SqlError> {
    let mut database = Database::with_columns(scan.table, scan.zone, &|column| scan.uses(column))?;
    database.cache = Cache::default();
    // In the order of the server, rows would be late at random.
    if scan.table.watermark.is_some() {
        let error = SqlError::unsupported(scan.table.span, "reading a jdbc table that has a WATERMARK");
        return Err(error.hint("remove the WATERMARK, or join the table FOR SYSTEM_TIME AS OF a PROCTIME() column"));
    }
    let add = move |env: &StreamExecutionEnvironment, context: &Context<'_>| {
        let request = env.generate(|_| Row::insert(Vec::new())).count(1);
        let request = request.uid(&format!("{}-request", context.step.uid)).name("Request");
        database.query(&request, Vec::new(), Matcher::default())
    };
    let (is_serial, is_bounded) = (false, true);
    Ok(TableSource {
        changes: Changes::InsertOnly,
        emit: Emit::Periodic,
        is_serial,
        is_bounded,
        input: Input::Own(Box::new(add)),
    })
}

/// Calls `function` for each row. A row that waits at a rescale moves with its values in `input_key`.
pub(super) fn look_up(
    rows: &DataStream<Row>,
    input_key: Option<&[usize]>,
    function: impl AsyncFunction<Row, Row> + Clone + Sync + 'static,
) -> DataStream<Row> {
    let settings = AsyncSettings::new(TIMEOUT).with_drain_on_stop();
    match input_key {
        Some(columns) => key_by(rows, columns, None).ordered_wait(settings, function),
        None => rows.ordered_wait(settings, function),
    }
}

/// A column that has to equal a column of the input.
pub(super) struct Key {
    pub(super) left: usize,
    pub(super) column: StoredColumn,
    /// Among the stored columns.
    pub(super) position: usize,
    pub(super) nulls_match: bool,
}

impl StoredColumn {
    fn quoted(&self) -> String {
        format!("\"{}\"", self.name.replace('"', "\"\""))
    }

    fn equals_parameter(&self, number: usize, nulls_match: bool) -> String {
        // Otherwise the parameter gets the column's type, and a key beyond its range fails instead of matching nothing.
        let cast = match self.ty {
            DataType::Decimal(..) => "::numeric",
            _ if self.ty.is_integer() => "::bigint",
            _ => "",
        };
        format!("{} {} ${number}{cast}", self.quoted(), if nulls_match { "IS NOT DISTINCT FROM" } else { "=" })
    }
}

impl Database {
    /// For a changelog, the result is the input of [`results`].
    pub(in crate::connect) fn join(
        self,
        rows: &DataStream<Row>,
        lookup: &Lookup,
        is_updating: bool,
        input_key: Option<Vec<usize>>,
    ) -> Result<DataStream<Row>, SqlError> {
        let mut keys = Vec::new();
        for key in &lookup.keys {
            let column = self.columns.iter().cloned().enumerate().find(|(_, column)| column.index == key.right);
            let (position, column) =
                column.ok_or_else(|| SqlError::unsupported(lookup.table.span, "a lookup join on a computed column"))?;
            keys.push(Key { left: key.left, column, position, nulls_match: key.nulls_match });
        }
        let condition = lookup.condition.as_ref().map(|condition| Evaluator::new(condition, &self.zone));
        let padding = lookup.outer.then(|| vec![Value::Null; self.width]);
        Ok(self.query(rows, keys, Matcher { rechecked: Vec::new(), condition, padding, is_updating, input_key }))
    }

    /// Runs a query for each row.
    fn query(self, rows: &DataStream<Row>, keys: Vec<Key>, matcher: Matcher) -> DataStream<Row> {
        let address = match self.server.clone() {
            Server::Postgres(address) => address,
            Server::MySql(table) => return self.query_mysql(table, rows, keys, matcher),
        };
        let terms = (1..).zip(&keys).map(|(number, key)| key.column.equals_parameter(number, key.nulls_match));
        let filter = if keys.is_empty() { "true".to_owned() } else { Vec::from_iter(terms).join(" AND ") };
        let selected = self.columns.iter().map(|column| {
            let cast = if column.ty == DataType::String { "::text" } else { "" };
            format!("{}{cast} AS \"{}\"", column.quoted(), column.index)
        });
        let selected = selected.collect::<Vec<_>>().join(", ");
        let query = format!("SELECT {selected} FROM {} WHERE {filter} LIMIT {}", self.table, ROWS_MAX + 1);
        let lookup = PostgresLookup::new(&address, &query).with_cache(self.cache.keys as usize, self.cache.ttl);
        let (zone, input_key) = (self.zone.clone(), matcher.input_key.clone());
        let function = lookup.try_join(
            move |row: &Row| keys.iter().map(|key| values::write(row.get(key.left), &key.column.ty, &zone)).collect(),
            move |json| self.read(json),
            move |row, found| Ok(matcher.join(row, found)?),
        );
        look_up(rows, input_key.as_deref(), function)
    }

    /// Reads a JSON object whose keys are the indexes of columns.
    fn read(&self, json: &str) -> Result<Vec<Value>, UserError> {
        let fields: BTreeMap<usize, &RawValue> = serde_json::from_str(json)?;
        self.row(&mut |column| values::read(fields.get(&column.index)?.get(), &column.ty, &self.zone))
    }

    /// `read` gives the value of each stored column in turn, or none if it does not fit the declared type.
    pub(super) fn row(&self, read: &mut dyn FnMut(&StoredColumn) -> Option<Value>) -> Result<Vec<Value>, UserError> {
        let mut row = vec![Value::Null; self.width];
        for column @ StoredColumn { index, name, ty } in &self.columns {
            let Some(value) = read(column) else {
                let error = QueryError::Value { table: self.table.clone(), column: name.clone(), ty: ty.clone() };
                return Err(SuppressRestarts::new(error).into());
            };
            set(&mut row, *index, value);
        }
        Ok(row)
    }
}

/// Joins a row with what the database has returned for it.
#[derive(Default)]
pub(super) struct Matcher {
    /// Left and right columns that the server compares more loosely than SQL does.
    pub(super) rechecked: Vec<(usize, usize)>,
    condition: Option<Evaluator>,
    /// The nulls that a `LEFT JOIN` appends to a row without a match.
    padding: Option<Vec<Value>>,
    is_updating: bool,
    /// The columns within whose values the rows of the input have an order.
    pub(super) input_key: Option<Vec<usize>>,
}

impl Matcher {
    pub(super) fn join(&self, mut left: Row, found: &[Vec<Value>]) -> Result<Vec<Row>, SuppressRestarts> {
        if found.len() > ROWS_MAX {
            return Err(SuppressRestarts::new(QueryError::TooManyRows));
        }
        let mut matched = Vec::new();
        let has_key = |right: &&Vec<Value>| self.rechecked.iter().all(|&(a, b)| left.get(a) == Value::at(right, b));
        for right in found.iter().filter(has_key) {
            let matches =
                self.condition.as_ref().map_or(Ok(true), |condition| condition.test_pair(&left.values, right));
            matched.extend(matches.map_err(SuppressRestarts::new)?.then_some(right));
        }
        if self.is_updating {
            return Ok(vec![results::with_matches(left, matched.into_iter().cloned())]);
        }
        if matched.is_empty() {
            matched.extend(&self.padding);
        }
        if let [right] = matched.as_slice() {
            left.values.extend_from_slice(right);
            return Ok(vec![Row::insert(left.values)]);
        }
        Ok(matched.into_iter().map(|right| Row::insert([left.values.as_slice(), right].concat())).collect())
    }
}
