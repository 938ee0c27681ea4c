//! Merging the changes of a batch must not change a final result.

use fastrand::Rng;
use perennial_sql::run_script;
use perennial_test_seeds::seed_or;
use perennial_test_servers::postgres::Server;
use tempfile::NamedTempFile;

use crate::connectors::table;
use crate::differential::jdbc;

const MERGED: &str = "SET 'table.exec.mini-batch.enabled' = 'true';";

/// The table `t`, with few keys, ties and nulls, and floats whose sum depends on their order.
fn input() -> (NamedTempFile, String) {
    let (file, mut rng) = (NamedTempFile::new().unwrap(), Rng::with_seed(seed_or(1)));
    let line = |id| {
        let n = if rng.u8(..8) == 0 { String::new() } else { rng.i32(-20..20).to_string() };
        format!("{id},{},{n},{},{}\n", rng.u8(..4), rng.f64() * 1e9, id / 4 + rng.i32(0..100))
    };
    std::fs::write(&file, String::from_iter((0..1500).map(line))).unwrap();
    let ddl = format!(
        "CREATE TABLE t (id INT, k INT, n INT, f DOUBLE, ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND)
        WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'csv.null-literal' = '');",
        file.path().display()
    );
    (file, ddl)
}

const EXACT: &str =
    "COUNT(*), COUNT(n), SUM(n), AVG(n), MIN(n), MAX(f), COUNT(DISTINCT n), SUM(DISTINCT n) FILTER (WHERE n > 3)";
const ORDERED: &str =
    "SUM(f), AVG(f), SUM(CAST(f AS FLOAT)), STDDEV_POP(f), FIRST_VALUE(n), LAST_VALUE(n), LAST_VALUE(DISTINCT n),
    PERCENTILE(f, 0.9, n), COLLECT(n), ARRAY_AGG(n), ARRAY_AGG(DISTINCT n), LISTAGG(CAST(n AS STRING)), COUNT(DISTINCT n, MOD(id, 3))";
const RANKED: &str = "(SELECT k, id, ROW_NUMBER() OVER (PARTITION BY k ORDER BY n DESC) AS r FROM t)";

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn merged_changes_are_fewer_and_add_up_to_the_same_table() {
    let (_file, ddl) = input();
    for query in [
        &format!("SELECT k, {EXACT}, {ORDERED} FROM t GROUP BY k"),
        "SELECT c, COUNT(*), COUNT(s), SUM(s), AVG(s) FROM (SELECT COUNT(*) AS c, NULLIF(SUM(n), 1) AS s FROM t GROUP BY MOD(id * id, 601)) GROUP BY c",
        "SELECT LAST_VALUE(m) FROM (SELECT MAX(id) AS m FROM t GROUP BY k, MOD(id, 3))",
        "SELECT SUM(s) FROM (SELECT SUM(n) AS s FROM t GROUP BY k)",
        "SELECT SUM(r), AVG(r), VAR_POP(r) FROM (SELECT SUM(f) / (COUNT(*) - 2) AS r FROM t GROUP BY MOD(id, 7))",
        &format!("SELECT * FROM {RANKED} WHERE r <= 20"),
        &format!("SELECT k, id FROM {RANKED} WHERE r BETWEEN 3 AND 15"),
    ] {
        let [each, merged] = ["", MERGED].map(|option| format!("{ddl} {option} {query}"));
        assert_eq!(table(&merged), table(&each), "{query}");
        let [each, merged] = [each, merged].map(|script| run_script(&script).unwrap()[0].rows.len());
        assert!(merged < each, "{merged} of {each} changes: {query}");
    }
}

/// A job with a TTL passes every change to its top-N.
#[test]
fn a_top_n_over_updates_emits_the_same_changes_with_and_without_its_buffer() {
    let (_file, ddl) = input();
    let sums =
        "SELECT MOD(k, 2) AS p, MOD(id * id, 601) AS g, SUM(f - 5e8) AS s FROM t GROUP BY MOD(k, 2), MOD(id * id, 601)";
    let query = format!(
        "SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY p ORDER BY s DESC) AS r FROM ({sums})) WHERE r <= 3"
    );
    let [buffered, plain] = ["", "SET 'table.exec.state.ttl' = '1 d';"]
        .map(|option| run_script(&format!("{ddl} {option} {query}")).unwrap().remove(0).rows);
    assert!(buffered.len() > 100);
    assert_eq!(buffered, plain);
}

#[test]
fn rows_of_a_source_with_its_own_parallelism_keep_their_order() {
    let (_file, ddl) = input();
    let source = ddl.split_once("WITH (").unwrap().1;
    let ddl =
        format!("CREATE TABLE t (id INT, k INT, n INT, f DOUBLE, ms BIGINT) WITH ('scan.parallelism' = '1', {source}");
    let query = "SELECT k, ARRAY_AGG(id), MAX(n), SUM(f), MAX(ms) FROM t GROUP BY k";
    assert_eq!(
        table(&format!("{ddl} {MERGED} SET 'parallelism.default' = '4'; {query}")),
        table(&format!("{ddl} {MERGED} {query}"))
    );
}

#[test]
fn combined_windows_equal_groups_that_take_each_row() {
    let (_file, ddl) = input();
    let short = "TABLE t, DESCRIPTOR(ts), INTERVAL '0.04' SECOND";
    for (windows, calls) in [
        (format!("TUMBLE({short})"), &*format!("{EXACT}, {ORDERED}")),
        (format!("HOP({short}, INTERVAL '0.12' SECOND)"), EXACT),
        (format!("CUMULATE({short}, INTERVAL '0.12' SECOND)"), EXACT),
    ] {
        let query = |keys| format!("{ddl} SELECT k, window_end, {calls} FROM TABLE({windows}) GROUP BY k, {keys}");
        assert_eq!(table(&query("window_start, window_end")), table(&query("window_end")), "{windows}");
    }
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn an_upsert_sink_needs_no_old_rows() {
    let ((_file, ddl), server) = (input(), Server::start());
    server.sql("CREATE TABLE results (k INT, r BIGINT, v BIGINT, PRIMARY KEY (k, r))");
    let sink = format!(
        "CREATE TABLE results (k INT, r BIGINT, v BIGINT, PRIMARY KEY (k, r) NOT ENFORCED) WITH ({});",
        jdbc(&server, "results")
    );
    for query in [
        &format!("SELECT k, r, id FROM {RANKED} WHERE r BETWEEN 2 AND 20"),
        "SELECT k, ms / 50, COUNT(*) FROM t GROUP BY k, ms / 50",
        "SELECT k, ms / 50, MAX(n) FROM t GROUP BY k, ms / 50",
        "SELECT k, ms / 50, COUNT(*) FROM t GROUP BY k, ms / 50 HAVING COUNT(*) < 45",
    ] {
        server.sql("DELETE FROM results");
        let written = table(&format!("{ddl} {sink} INSERT INTO results {query}; SELECT * FROM results"));
        assert_eq!(written, table(&format!("{ddl} {query}")), "{query}");
    }
}
