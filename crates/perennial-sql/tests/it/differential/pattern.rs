//! A view with a random `MATCH_RECOGNIZE`, and the same for PostgreSQL, which has no such clause.

use std::path::Path;

use fastrand::Rng;
use serde_json::Value;

/// Its columns are those of the tables.
pub(super) const VIEW: &str = "matched";

/// The rows of `appended` with their event time. The view reads it.
pub(super) const INPUT: &str = "timed";

const ROUND_MS: usize = 100;
/// The rows of a round are in any order within this time.
const DISORDER_MS: usize = 10;

const CONDITIONS: [&str; 6] = ["TRUE", "#.a > 0", "#.b < 3", "#.b > 1", "#.s <> 'p'", "(#.a IS NULL OR #.a <> #.b)"];

/// Gives rows of `appended` their times.
pub(super) fn add_times<'a>(rng: &mut Rng, rows: impl IntoIterator<Item = &'a mut Value>, round: usize) {
    for row in rows {
        row.as_object_mut().unwrap().insert("ms".to_owned(), (round * ROUND_MS + rng.usize(..DISORDER_MS)).into());
    }
}

/// A row with this time moves the watermark between the rows of this round and those of the next.
pub(super) fn end_of_round(round: usize) -> usize {
    round * ROUND_MS + ROUND_MS / 2
}

/// `PATTERN (A B{min,} C)`: from each row that satisfies `A`, the first later row that fails `B` has to satisfy `C`.
#[derive(Debug)]
pub(super) struct Pattern {
    partition: &'static str,
    conditions: [String; 3],
    min: u32,
    within_ms: Option<u32>,
}

impl Pattern {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let mut condition = |variable, skipped| {
            rng.choice(Vec::from_iter(CONDITIONS.iter().skip(skipped))).unwrap().replace('#', variable)
        };
        let [a, b, c] = [condition("A", 0), condition("B", 1), condition("C", 0)];
        let c = format!("{c} OR {}", rng.choice(["C.b >= A.b", "C.a <> A.a", "TRUE"]).unwrap());
        Self {
            partition: if rng.u32(..3) == 0 { "PARTITION BY s" } else { "" },
            conditions: [a, b, c],
            min: u32::from(rng.u32(..4) == 0),
            within_ms: rng.bool().then(|| rng.choice([4, 8, 105]).unwrap()),
        }
    }

    /// Declares the input and the view. The view ignores the rows from `first_marker` on.
    pub(super) fn for_perennial(&self, path: &Path, options: &str, first_marker: usize) -> String {
        let Self { partition, conditions: [a, b, c], min, within_ms } = self;
        let within = within_ms.map(|millis| format!("WITHIN INTERVAL '0.{millis:03}' SECOND")).unwrap_or_default();
        format!(
            "CREATE TABLE {INPUT} (id INT, a INT, b INT, s STRING, ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3),
                WATERMARK FOR ts AS ts - INTERVAL '0.{DISORDER_MS:03}' SECOND)
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json', 'scan.parallelism' = '1',
                'scan.watermark.emit.strategy' = 'on-event'{options});
            CREATE VIEW {VIEW} AS SELECT a, b, last_s AS s FROM (SELECT * FROM {INPUT} WHERE id < {first_marker}) MATCH_RECOGNIZE (
                {partition} ORDER BY ts, a, b, s MEASURES A.a AS a, SUM(B.b) AS b, C.s AS last_s
                PATTERN (A B{{{min},}} C) {within} DEFINE A AS {a}, B AS {b}, C AS {c});\n",
            path.display()
        )
    }

    /// Declares the view over `appended`.
    pub(super) fn for_postgres(&self) -> String {
        let Self { partition, conditions: [a, b, c], min, within_ms } = self;
        let is_later =
            format!("B.n > A.n{}", if partition.is_empty() { "" } else { " AND B.s IS NOT DISTINCT FROM A.s" });
        let within = within_ms.unwrap_or(u32::MAX);
        format!(
            "CREATE TEMPORARY VIEW {VIEW} AS WITH numbered AS (
                SELECT *, ROW_NUMBER() OVER ({partition} ORDER BY ms, a NULLS FIRST, b NULLS FIRST, s NULLS FIRST) AS n FROM appended)
            SELECT A.a, (SELECT CAST(SUM(B.b) AS INT) FROM numbered B WHERE {is_later} AND B.n < C.n) AS b, C.s
            FROM numbered A, LATERAL (SELECT * FROM numbered B WHERE {is_later} AND ({b}) IS NOT TRUE ORDER BY n LIMIT 1) C
            WHERE ({a}) AND ({c}) AND C.n > A.n + {min} AND C.ms - A.ms < {within};\n"
        )
    }
}
