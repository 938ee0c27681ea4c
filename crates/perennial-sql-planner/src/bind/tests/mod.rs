mod errors;
mod limits;
mod random;

use crate::catalog::{Catalog, Entry};
use crate::logical::Relation;
use crate::table::{Changes, Connectors, Table};
use crate::{Action, Session, SqlError};

const TABLES: &str = "\
    CREATE TABLE t (a INT, b INT, s STRING, p DECIMAL(8, 2), r ROW<x INT, l ARRAY<ROW<y STRING>>>, m MAP<STRING, INT>, \
        ts TIMESTAMP(3), pt AS PROCTIME(), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND) WITH ('k' = 'v'); \
    CREATE TABLE u (a INT PRIMARY KEY NOT ENFORCED, c BIGINT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) PARTITIONED BY (c);";

struct AnyConnector;

impl Connectors for AnyConnector {
    fn source(&self, table: &Table) -> Result<Changes, SqlError> {
        Ok(if table.primary_key.is_empty() { Changes::InsertOnly } else { Changes::Upsert })
    }

    fn sink(&self, table: &Table) -> Result<Changes, SqlError> {
        self.source(table)
    }

    fn lookup(&self, _: &Table) -> Result<(), SqlError> {
        Ok(())
    }
}

fn session() -> Session {
    let mut session = Session::new();
    run(&mut session, TABLES).unwrap();
    session
}

/// Parses, binds, plans and explains a script.
fn run(session: &mut Session, script: &str) -> Result<(), SqlError> {
    for statement in session.load("q.sql", script)? {
        if let Action::Query(job) | Action::Insert(job) = session.execute(&statement, &AnyConnector)? {
            assert!(!job.plan.explain().is_empty());
        }
    }
    Ok(())
}

fn bound(query: &str) -> Relation {
    let catalog = Catalog::of(&format!("{TABLES} CREATE VIEW v AS {query}"));
    let Ok(Entry::View(view)) = catalog.resolve(&vec![sqlparser::ast::Ident::new("v")].into(), &[]) else {
        panic!("{query}")
    };
    view.clone()
}

fn columns(relation: &Relation) -> String {
    relation.columns.iter().map(|column| format!("{} {}", column.name, column.ty)).collect::<Vec<_>>().join(", ")
}

/// Lines of `query ==> expectation`.
fn cases(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.trim().lines().map(|line| line.split_once(" ==> ").unwrap())
}

const COLUMNS: &str = "
SELECT a, a + 1, sample.a, (a), b top, b `order` FROM t sample ==> a INT, EXPR$1 INT, a0 INT, a1 INT, top INT, order INT
SELECT *, 1 FROM u ==> a INT, c BIGINT, ts TIMESTAMP(3), EXPR$3 INT
SELECT t.r.x, r.l[1].y, m['k'], CURRENT_DATE FROM t ==> x INT, EXPR$1 STRING, EXPR$2 INT, CURRENT_DATE DATE
SELECT r.* FROM t /*+ OPTIONS('k' = 'w') */ ==> x INT, l ARRAY<ROW<`y` STRING>>
SELECT -2147483648 a, 2147483648 b, 0.05 c, 1e0 d, x'00' e ==> a INT, b BIGINT, c DECIMAL(3, 2), d DOUBLE, e BYTES
SELECT TIMESTAMP '2025-01-01 00:00:00.12' a, TIME '01:00:00' b ==> a TIMESTAMP(2), b TIME(0)
SELECT CAST(NULL AS ROW(`a b` INT NOT NULL 'it''s', c INT ARRAY)) x ==> x ROW<`a b` INT, `c` ARRAY<INT>>
SELECT CAST(ts AS TIMESTAMP WITH LOCAL TIME ZONE) x, TRY_CAST(s AS DEC) y FROM t ==> x TIMESTAMP_LTZ(6), y DECIMAL(10, 0)
SELECT ts - INTERVAL '1 02:03:04.5' DAY(2) TO SECOND + INTERVAL a HOURS x FROM t ==> x TIMESTAMP(3)
SELECT TRIM(LEADING 'a' FROM s) || OVERLAY(s PLACING 'x' FROM 1 FOR POSITION('a' IN s)) x FROM t ==> x STRING
SELECT EXTRACT(DAY FROM FLOOR(ts TO HOUR)) + TIMESTAMPDIFF(DAY, ts, ts) x FROM t ==> x BIGINT
SELECT JSON_VALUE(s, '$.a' RETURNING INT DEFAULT 1 ON ERROR ERROR ON EMPTY) x FROM t WHERE s IS JSON ARRAY ==> x INT
SELECT JSON_OBJECT(KEY 'a' VALUE JSON_ARRAY(a, NULL NULL ON NULL), 'b': JSON_OBJECT()) x FROM t ==> x STRING
SELECT JSON_QUERY(s, '$' WITH ARRAY WRAPPER EMPTY OBJECT ON ERROR) x FROM t WHERE JSON_EXISTS(s, '$') ==> x STRING
SELECT CASE a WHEN 1, 2 THEN p END x FROM t WHERE a BETWEEN SYMMETRIC 1 AND b OR s LIKE 'a' ESCAPE '!' ==> x DECIMAL(8, 2)
VALUES (1, NULL), (2.5, 'a') ==> EXPR$0 DECIMAL(11, 1), EXPR$1 STRING
SELECT SUM(a) a, AVG(a) b, SUM(p) c, AVG(p) d FROM t ==> a INT, b INT, c DECIMAL(38, 2), d DECIMAL(38, 6)
SELECT a / 2 * 2 h, GROUPING(b) g FROM t GROUP BY a / 2, CUBE (b, (s, p)) HAVING COUNT(*) > 1 ==> h INT, g BIGINT
SELECT * FROM (SELECT b, a c FROM t) FULL JOIN u USING (c) ==> c BIGINT, b INT, a INT, ts TIMESTAMP(3)
SELECT x.*, y FROM t, UNNEST(m) x LEFT JOIN UNNEST(r.l) ON TRUE ==> KEY STRING, VALUE INT, y STRING
SELECT e FROM UNNEST(ARRAY[1]) AS e ==> e INT
SELECT x.* FROM t, UNNEST(m) WITH ORDINALITY x ==> KEY STRING, VALUE INT, ORDINALITY INT
SELECT user FROM (SELECT s AS `user` FROM t) ==> user STRING
SELECT c FROM t JOIN u FOR SYSTEM_TIME AS OF PROCTIME() ON t.a = u.a ==> c BIGINT
SELECT c FROM t LEFT JOIN u /*+ OPTIONS('a' = 'b') */ FOR SYSTEM_TIME AS OF t.ts v ON t.a = v.a ==> c BIGINT
WITH t (n) AS (SELECT a FROM t) SELECT n FROM t UNION SELECT c FROM u ORDER BY 1 FETCH FIRST 2 ROWS ONLY ==> n BIGINT
SELECT a FROM t INTERSECT ALL (SELECT b FROM t EXCEPT SELECT a FROM u) ==> a INT
SELECT HOP_ROWTIME(ts, INTERVAL '1' DAY, INTERVAL '2' DAY) x FROM t GROUP BY HOP(ts, INTERVAL '1' DAY, INTERVAL '2' DAY) ==> x TIMESTAMP(3)
SELECT window_time FROM TUMBLE(SIZE => INTERVAL '1' DAY, DATA => TABLE t, TIMECOL => DESCRIPTOR(pt)) ==> window_time TIMESTAMP_LTZ(3)
SELECT w.a FROM TABLE(SESSION(TABLE t PARTITION BY (a, b), DESCRIPTOR(ts), INTERVAL '1' DAY)) w ==> a INT
SELECT a FROM TABLE(CUMULATE((SELECT * FROM t), DESCRIPTOR(ts), INTERVAL '1' DAY, INTERVAL '1' WEEK)) ==> a INT
SELECT SUM(a) OVER (w ROWS 2 PRECEDING) x, LAG(s, 2, '') OVER w y FROM t WINDOW w AS (ORDER BY ts) ==> x INT, y STRING
SELECT ROW_NUMBER() OVER (ORDER BY SUM(b) DESC NULLS FIRST) n FROM t GROUP BY a QUALIFY n < 3 ==> n BIGINT
SELECT (SELECT MAX(c) FROM u WHERE u.a = t.a) x FROM t WHERE (a, b) NOT IN (SELECT a, c FROM u) ==> x BIGINT
SELECT /*+ BROADCAST(u) */ DISTINCT b FROM t WHERE EXISTS (SELECT 1 FROM u WHERE c > b LIMIT 1) LIMIT 1 ==> b INT
";

#[test]
fn columns_have_flinks_names_and_types() {
    for (query, expected) in cases(COLUMNS) {
        assert_eq!(run(&mut session(), query), Ok(()), "{query}");
        assert_eq!(columns(&bound(query)), expected, "{query}");
    }
}

/// These names are in savepoints.
#[test]
fn keys_and_aggregates_are_named_by_their_expressions() {
    const NAMES: &str = "
SELECT count(1) x, COUNT(*) y, Sum(z.a*2) FROM t z GROUP BY (b+1), a ==> b + 1 INT, a INT, COUNT(*) BIGINT, SUM(a * 2) INT
SELECT COUNT(DISTINCT a, b) FILTER (WHERE a>1) FROM t ==> COUNT(DISTINCT a, b) FILTER (WHERE a > 1) BIGINT
SELECT LISTAGG(s), STDDEV(a) FROM t ==> LISTAGG(s, ',') STRING, STDDEV_SAMP(a) INT
SELECT DISTINCT a + 1 AS x FROM t ==> a + 1 INT
SELECT a FROM t GROUP BY a, ROLLUP (b) ==> a INT, b OR NULL INT, GROUPING SETS ((a, b), (a)) INT";
    for (query, expected) in cases(NAMES) {
        assert_eq!(columns(&bound(query).inputs[0]), expected, "{query}");
    }
    let long = |last| columns(&bound(&format!("SELECT MAX(s || '{}{last}') FROM t", "x".repeat(999))).inputs[0]);
    assert!(long(1) != long(2) && long(1).len() < 300);
}
