//! What a table must contain while its schema changes. A [`Column`] stands for one field id, whatever its name becomes.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use fastrand::Rng;

/// Keys below this number are used repeatedly.
const SHARED_KEYS: u64 = 30;

/// A value that the job computes from an input row. Each has few distinct values, which limits the number of partitions.
#[derive(Debug)]
pub(super) struct Value {
    pub(super) name: &'static str,
    pub(super) iceberg_type: &'static str,
    pub(super) wider_type: Option<&'static str>,
    pub(super) transforms: &'static [&'static str],
    sql_type: &'static str,
    expression: &'static str,
    /// The text for a key and a row number.
    text: fn(u64, i64) -> String,
}

/// The first two identify a row, so they are never dropped.
pub(super) static VALUES: [Value; 7] = [
    Value {
        name: "id",
        iceberg_type: "int",
        wider_type: Some("long"),
        transforms: &["bucket[3]", "truncate[20]"],
        sql_type: "INT",
        expression: "id",
        text: |id, _| id.to_string(),
    },
    Value {
        name: "n",
        iceberg_type: "long",
        wider_type: None,
        transforms: &["bucket[2]", "truncate[100]"],
        sql_type: "BIGINT",
        expression: "n",
        text: |_, n| n.to_string(),
    },
    Value {
        name: "amount",
        iceberg_type: "int",
        wider_type: Some("long"),
        transforms: &["identity", "bucket[3]", "truncate[10]"],
        sql_type: "INT",
        expression: "CAST(MOD(n, 4) * 7 - 13 AS INT)",
        text: |_, n| (n % 4 * 7 - 13).to_string(),
    },
    Value {
        name: "price",
        iceberg_type: "decimal(9,2)",
        wider_type: Some("decimal(20,2)"),
        transforms: &["identity", "bucket[3]", "truncate[200]"],
        sql_type: "DECIMAL(9, 2)",
        expression: "CAST(CAST(MOD(n, 3) - 1 AS INT) * 1.25 AS DECIMAL(9, 2))",
        text: |_, n| format!("{:.2}", (n % 3 - 1) as f64 * 1.25),
    },
    Value {
        name: "ts",
        iceberg_type: "timestamptz",
        wider_type: None,
        transforms: &["identity", "bucket[3]", "year", "month", "day", "hour"],
        sql_type: "TIMESTAMP_LTZ(3)",
        expression: "TO_TIMESTAMP_LTZ((MOD(n, 4) - 1) * 20000000123, 3)",
        text: |_, n| ((n % 4 - 1) * 20_000_000_123_000).to_string(),
    },
    Value {
        name: "label",
        iceberg_type: "string",
        wider_type: None,
        transforms: &["identity", "bucket[3]", "truncate[2]"],
        sql_type: "STRING",
        expression: "'é' || CAST(MOD(n, 3) AS STRING) || '/x'",
        text: |_, n| format!("é{}/x", n % 3),
    },
    Value {
        name: "note",
        iceberg_type: "string",
        wider_type: None,
        transforms: &["identity", "bucket[3]", "truncate[6]"],
        sql_type: "STRING",
        expression: "'note ' || CAST(MOD(n, 2) AS STRING) || '!'",
        text: |_, n| format!("note {}!", n % 2),
    },
];

#[derive(Clone, Debug)]
pub(super) struct Column {
    /// The name in the table.
    pub(super) name: String,
    /// The name in the script and the value, if the job writes the column.
    pub(super) written: Option<(String, &'static Value)>,
    /// The value of rows that were written before the column was added.
    pub(super) initial_default: &'static str,
    /// The value of new rows, if the job does not write the column.
    pub(super) write_default: &'static str,
    /// Rows with lower numbers may have the initial default.
    pub(super) since: u64,
    pub(super) is_partition_source: bool,
}

impl Column {
    pub(super) fn unwritten(name: &str) -> Self {
        let name = name.to_owned();
        Self {
            name,
            written: None,
            initial_default: "null",
            write_default: "null",
            since: 0,
            is_partition_source: false,
        }
    }

    pub(super) fn written(name: &str, value: &'static Value, since: u64) -> Self {
        Self { written: Some((name.to_owned(), value)), since, ..Self::unwritten(name) }
    }

    pub(super) fn value(&self) -> Option<&'static Value> {
        self.written.as_ref().map(|(_, value)| *value)
    }

    fn accepts(&self, text: &str, id: u64, n: u64) -> bool {
        let is_current = self.value().map_or(text == self.write_default, |value| text == (value.text)(id, n as i64));
        is_current || (n < self.since && text == self.initial_default)
    }
}

pub(super) struct Model {
    pub(super) upserts: bool,
    /// Starts with the columns of the key and the row number.
    pub(super) columns: Vec<Column>,
    /// The key of each input row, by row number.
    keys: Vec<u64>,
    random: Rng,
}

impl Model {
    pub(super) fn new(upserts: bool, random: Rng) -> Self {
        let mut columns = Vec::from_iter(VALUES.iter().map(|value| Column::written(value.name, value, 0)));
        if let Some(key) = columns.first_mut() {
            key.is_partition_source = upserts;
        }
        Self { upserts, columns, keys: Vec::new(), random }
    }

    pub(super) fn row_count(&self) -> u64 {
        self.keys.len() as u64
    }

    pub(super) fn names(&self) -> Vec<&str> {
        self.columns.iter().map(|column| column.name.as_str()).collect()
    }

    /// Records that the job knows the current schema, so that later rows have no initial defaults.
    pub(super) fn settle(&mut self) {
        let row_count = self.row_count();
        self.columns.iter_mut().for_each(|column| column.since = column.since.min(row_count));
    }

    /// The lines of a new input file. The last key is new, so the table is not exact before all of the file's rows are committed.
    pub(super) fn next_input(&mut self) -> String {
        let first = self.keys.len();
        self.keys.extend((0..7).map(|_| self.random.u64(..SHARED_KEYS)));
        self.keys.push(SHARED_KEYS + self.row_count());
        self.keys.iter().enumerate().skip(first).map(|(n, id)| format!("{id},{n}\n")).collect()
    }

    /// Declares and fills `lake.db.t`. With upserts, every third row of a key deletes the key.
    pub(super) fn statements(&self) -> String {
        let written = Vec::from_iter(self.columns.iter().filter_map(|column| column.written.as_ref()));
        let columns =
            Vec::from_iter(written.iter().map(|(name, value)| format!("`{name}` {}", value.sql_type))).join(", ");
        let values = Vec::from_iter(written.iter().map(|(_, value)| value.expression)).join(", ");
        match written.first().filter(|_| self.upserts) {
            None => format!("CREATE TABLE lake.db.t ({columns}); INSERT INTO lake.db.t SELECT {values} FROM input;"),
            Some((key, _)) => format!(
                "CREATE TABLE lake.db.t ({columns}, PRIMARY KEY (`{key}`) NOT ENFORCED)
                WITH ('partitioning' = 'bucket(2, {key})', 'write.upsert.table-wide-deletes' = 'true');
                INSERT INTO lake.db.t SELECT {values}
                FROM (SELECT id, MAX(n) AS n, COUNT(*) AS uses FROM input GROUP BY id) WHERE MOD(uses, 3) <> 0;"
            ),
        }
    }

    /// The key and the row number of each row that the table must have.
    pub(super) fn identities(&self) -> Vec<String> {
        let mut numbers = BTreeMap::<u64, Vec<usize>>::new();
        self.keys.iter().enumerate().for_each(|(n, id)| numbers.entry(*id).or_default().push(n));
        let rows = numbers.iter().flat_map(|(id, numbers)| {
            let hidden = if self.upserts { numbers.len() - usize::from(!numbers.len().is_multiple_of(3)) } else { 0 };
            numbers.iter().skip(hidden).map(move |n| format!("{id}|{n}"))
        });
        rows.collect()
    }

    /// Checks the values of a row that has the columns of [`names`](Self::names), and returns its identity.
    pub(super) fn check(&self, row: &str) -> Result<String> {
        let mut numbers = row.split('|').map(|text| text.parse().ok());
        let (id, n) =
            numbers.next().flatten().zip(numbers.next().flatten()).with_context(|| format!("the row {row}"))?;
        for (column, text) in self.columns.iter().zip(row.split('|')) {
            ensure!(column.accepts(text, id, n), "the row {row} has `{text}` in {column:?}");
        }
        Ok(format!("{id}|{n}"))
    }
}
