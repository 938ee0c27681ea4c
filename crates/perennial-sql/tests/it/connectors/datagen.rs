use super::{COLUMNS, NUMBERS, table};

#[test]
fn a_sequence_has_each_number_once() {
    assert_eq!(
        table(&format!("{NUMBERS} SELECT COUNT(*), COUNT(DISTINCT n), MIN(n), MAX(n) FROM numbers")),
        ["100|100|1|100"]
    );
}

#[test]
fn random_values_follow_their_options() {
    let ddl = format!(
        "CREATE TABLE g ({COLUMNS}, r ROW<x INT>, m MAP<STRING, INT>, ms MULTISET<INT>) WITH ('connector' = 'datagen',
            'number-of-rows' = '200', 'scan.parallelism' = '2', 'fields.id.min' = '-1', 'fields.id.max' = '1', 'fields.ok.null-rate' = '1',
            'fields.d.min' = '-0.5', 'fields.d.max' = '0.5', 'fields.p.min' = '1.5', 'fields.p.max' = '2', 'fields.s.length' = '4',
            'fields.s.var-len' = 'true', 'fields.a.length' = '2', 'fields.a.element.length' = '5', 'fields.r.x.max' = '0',
            'fields.ltz.max-past' = '1 h');"
    );
    let query = "SELECT * FROM g WHERE ABS(id) <= 1 AND ok IS NULL AND ABS(d) <= 0.5 AND p BETWEEN 1.5 AND 2 AND r.x <= 0
        AND CHAR_LENGTH(s) BETWEEN 1 AND 4 AND CARDINALITY(a) = 2 AND CHAR_LENGTH(a[2]) = 5 AND ltz > NOW() - INTERVAL '2' HOUR";
    assert_eq!(table(&(ddl + query)).len(), 200);
}
