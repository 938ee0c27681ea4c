//! Filters, projections and `UNNEST` move values out of rows. No other reader may miss them.

use perennial_sql::run_script;

const NUMBERS: &str = "SET 'parallelism.default' = '2';
    CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '4');
    CREATE VIEW lists AS SELECT DISTINCT ARRAY[n, n + 10] AS a FROM t WHERE n < 3;";

#[test]
fn every_reader_gets_its_values() {
    let cases: [(&str, &[i64]); 6] = [
        (
            "SELECT n FROM t WHERE n < 3 UNION ALL SELECT n + 10 FROM t WHERE n > 1 UNION ALL SELECT n FROM t WHERE n IN (2, 3)",
            &[1, 2, 2, 3, 12, 13, 14],
        ),
        ("SELECT n FROM t UNION ALL SELECT n FROM t UNION ALL VALUES (9)", &[1, 1, 2, 2, 3, 3, 4, 4, 9]),
        ("SELECT e FROM lists, UNNEST(a) AS u (e)", &[1, 2, 11, 12]),
        ("SELECT e + a[1] FROM lists, UNNEST(a) AS u (e)", &[2, 4, 12, 14]),
        ("SELECT e + f FROM lists, UNNEST(a) AS u (e), UNNEST(a) AS v (f) WHERE e < f", &[12, 14]),
        ("SELECT e FROM (SELECT COLLECT(n / 2) AS m FROM t), UNNEST(m) AS u (e)", &[0, 1, 1, 2]),
    ];
    for (query, expected) in cases {
        let results = run_script(&format!("{NUMBERS} {query};")).unwrap_or_else(|error| panic!("{error}"));
        let mut numbers = Vec::new();
        for row in &results[0].rows {
            let number = row.get(0).as_int().unwrap();
            if row.kind.is_retraction() {
                numbers.remove(numbers.iter().position(|other| *other == number).unwrap());
            } else {
                numbers.push(number);
            }
        }
        numbers.sort_unstable();
        assert_eq!(numbers, expected, "{query}");
    }
}
