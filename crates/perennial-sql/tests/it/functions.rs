//! Scalar functions, from SQL text to values.

use perennial_sql::run_script;
use perennial_sql_expr::text;

/// Each line is `expression => value`, with the value as a cast to `STRING` writes it.
fn assert_values(zone: &str, cases: &str) {
    let cases: Vec<(&str, &str)> = cases.trim().lines().map(|line| line.trim().split_once(" => ").unwrap()).collect();
    let expressions: Vec<&str> = cases.iter().map(|(expression, _)| *expression).collect();
    let script = format!("SET 'table.local-time-zone' = '{zone}';\nSELECT {};", expressions.join(",\n"));
    let result = run_script(&script).unwrap_or_else(|error| panic!("{error}")).remove(0);
    let values = &result.rows.first().unwrap().values;
    assert_eq!(values.len(), cases.len());
    let actual =
        values.iter().zip(&result.columns).map(|(value, column)| text::format(value, &column.ty, &result.zone));
    let wrong: Vec<_> = cases.iter().zip(actual).filter(|((_, expected), actual)| expected != actual).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn numbers() {
    assert_values(
        "UTC",
        "-9 / 2 => -4
        9 / 4.0 => 2.250000
        -9.5 % 4 => -1.5
        CAST(2147483647 AS BIGINT) + 1 => 2147483648
        -9223372036854775808 % -1 => 0
        ARRAY[TRY_CAST(3000000000 AS INT), TRY_CAST(1e10 AS INT), TRY_CAST(SQRT(-1) AS INT)] => [NULL, NULL, NULL]
        ARRAY[TRY_CAST('1e999' AS DOUBLE), TRY_CAST(1e39 AS FLOAT), 1e0 / 0, POWER(0, -1)] => [NULL, NULL, Infinity, Infinity]
        NULLIF(CAST('9e37' AS DECIMAL(38, 0)), 0.5) > 0 => TRUE
        CAST(1 AS DECIMAL(38, 18)) / CAST(-1.5 AS DECIMAL(38, 18)) => -0.666667
        CAST(1000 AS DECIMAL(38, 18)) * CAST(1000.5 AS DECIMAL(38, 18)) => 1000500.000000
        CAST(0.01 AS DECIMAL(38, 2)) > 0.005 => TRUE
        CAST('9e37' AS DECIMAL(38, 0)) > 0.5 => TRUE
        CAST('9e37' AS DECIMAL(38, 0)) IN (0.5, CAST('8e37' AS DECIMAL(38, 0))) => FALSE
        TRY_CAST(99.95 AS DECIMAL(3, 1)) => NULL
        TRY_CAST('128' AS TINYINT) => NULL
        TRY_CAST('inf' AS DOUBLE) => NULL
        ARRAY[1e7, 9999999e0, 1e-3, 1e-4] => [1.0E7, 9999999.0, 0.001, 1.0E-4]
        ROUND(2.675e0, 2) => 2.68
        ROUND(-1250, -2) => -1300
        ROUND(9.99, 1) => 10.0
        TRUNCATE(-9.99, 1) => -9.9
        CEIL(-1.5) => -1
        SQRT(-1) = SQRT(-1) => FALSE
        SQRT(-1) IN (SQRT(-1), 0) => FALSE
        1 NOT IN (2, NULL) => NULL
        NULLIF(1, 1.0) => NULL
        IF(TRUE, 1, 1 / 0) => 1
        HEX(-1) || BIN(5) => FFFFFFFFFFFFFFFF101",
    );
}

#[test]
fn strings() {
    assert_values(
        "UTC",
        r"UPPER('straße') => STRASSE
        PRINTF('%,.2f %.1f %.2f %.0e', 1234.565, 0.04, 0.005e0, 0e0) => 1,234.57 0.0 0.01 0e+00
        SUBSTRING(JSON_QUOTE('🌊'), 2, 12) => \ud83c\udf0a
        SUBSTRING('añejo', -4, 2) => ñe
        SUBSTRING('abc', 1, -1) => NULL
        RPAD('é', 4, 'ñx') => éñxñ
        OVERLAY('abcdef' PLACING 'X' FROM 2 FOR 3) => aXef
        OVERLAY('abc' PLACING 'X' FROM 2 FOR 0) => aXbc
        TRY_CAST(x'ff' AS STRING) => NULL
        POSITION('j' IN 'añejo') => 4
        INSTR('abcabcab', 'ab', -2, 2) => 1
        REPLACE('ab', '', '-') => -a-b-
        SPLIT('añ', '') => [a, ñ]
        'aba' LIKE 'ab%ba' => FALSE
        'a' || CHR(10) LIKE 'a_' => TRUE
        'a.7' SIMILAR TO '(a|b).[[:DIGIT:]]{1,2}' => TRUE
        REGEXP_REPLACE('baac', 'a*', '-') => -b--c-
        REGEXP_EXTRACT('é a-b.c', '[\w-.]+') => a-b.c
        REGEXP_EXTRACT('1+é!', '\Q1+\E\p{L}+\p{Punct}') => 1+é!
        REGEXP('<a>', '^\<\ba\b\>$') => TRUE
        STR_TO_MAP('a=1=2,b,') => {a=1=2, b=NULL}
        PARSE_URL('http://me@a.example:81/x?y=1', 'HOST') => a.example
        SPLIT_INDEX('a b', 32, 1) => b
        TRANSLATE('añejo', 'ñañj', 'nA') => Aneo
        ARRAY[IS_DIGIT('07'), IS_DIGIT('-7'), IS_DIGIT(''), IS_DIGIT(NULL)] => [TRUE, FALSE, FALSE, FALSE]
        ARRAY[IS_ALPHA('añ'), IS_ALPHA('a b'), IS_DECIMAL('-.5'), IS_DECIMAL('1,0')] => [TRUE, FALSE, TRUE, FALSE]
        URL_ENCODE('a é*+') => a+%C3%A9*%2B
        ARRAY[URL_DECODE('a+%c3%A9'), URL_DECODE('%2')] => [a é, NULL]
        REGEXP_EXTRACT_ALL('a1 b c3', '[a-z](\d)?') => [1, NULL, 3]
        REGEXP_EXTRACT_ALL('a', 'a') => NULL
        HASH_CODE('abc') => 96354
        DECODE(ENCODE('é🌍', 'UTF-16'), 'utf-16') => é🌍
        LEFT(SHA2('abc', 512), 16) => ddaf35a193617aba
        UUID() = UUID() => FALSE",
    );
}

#[test]
fn times() {
    assert_values(
        "America/New_York",
        "DATE '2020-02-29' + INTERVAL '1' YEAR => 2021-02-28
        TIME '00:30:00' - INTERVAL '1' HOUR * 1.5 => 23:00:00
        TIMESTAMPADD(HOUR, 1, DATE '2021-01-01') => 2021-01-01 01:00:00.000000
        TIMESTAMPDIFF(YEAR, DATE '2021-01-01', DATE '2019-01-02') => -1
        WEEK(DATE '2021-01-01') => 53
        HOUR(TIMESTAMP '1969-12-31 23:00:00') => 23
        FLOOR(DATE '2021-01-01' TO WEEK) => 2020-12-27
        CEIL(TIMESTAMP '2021-10-01 00:00:01' TO QUARTER) => 2022-01-01 00:00:00
        FLOOR(TO_TIMESTAMP_LTZ(1636300000, 0) TO DAY) => 2021-11-07 00:00:00.000
        DATE_FORMAT(FLOOR(TO_TIMESTAMP_LTZ(1636266600, 0) TO HOUR), 'HH:mmXXX') => 01:00-05:00
        DATE_FORMAT(TIMESTAMP '2021-12-26 00:00:00', 'YYYY-ww EEEE MMMM D k') => 2022-01 Sunday December 360 24
        DATE_FORMAT('2021-03-04 05:06:07', 'yy/M') => 21/3
        TO_TIMESTAMP('2021-03-04T05:06Z', 'yyyy-MM-dd''T''HH:mm[:ss]X') => 2021-03-04 05:06:00.000
        TO_TIMESTAMP('4 Mar 21 12:30 AM', 'd MMM yy h:mm a') => 2021-03-04 00:30:00.000
        TO_TIMESTAMP('2021-04-31 00:00:00') => NULL
        TO_TIMESTAMP('2021-13-01 00:00:00') => NULL
        CAST('2021-12-31 24:00:00' AS TIMESTAMP(0)) => 2022-01-01 00:00:00
        TO_DATE('20210431', 'yyyyMMdd') => NULL
        TO_TIMESTAMP_LTZ('2021-01-01 12:00:00') => 2021-01-01 07:00:00.000
        TO_TIMESTAMP_LTZ('2021-01-01 12:00+02:00', 'yyyy-MM-dd HH:mmXXX', 'Asia/Tokyo') => 2021-01-01 05:00:00.000
        TO_TIMESTAMP_LTZ(1636300000.25, 0) => 2021-11-07 10:46:40.250
        EXTRACT(EPOCH FROM TO_TIMESTAMP_LTZ(1636300000, 0)) => 1636300000
        TO_DATE('2024-02-29 23:00:00 and more', 'yyyy-MM-dd') => 2024-02-29
        ARRAY[UNIX_TIMESTAMP('2021-02-29 00:00:00'), UNIX_TIMESTAMP('2021-02-28 25:00:00'), UNIX_TIMESTAMP('')] => [NULL, NULL, NULL]
        ARRAY[UNIX_TIMESTAMP('1970-01-01 00:00:01.5Z'), UNIX_TIMESTAMP('1970-01-01 00:00:01.5')] => [1, 18001]
        CONVERT_TZ('2021-07-01 12:00:00', 'IST', 'PST') => 2021-06-30 23:30:00
        CAST('10:00:00.123000' AS TIME(6)) = TIME '10:00:00.123000' => TRUE
        UNIX_TIMESTAMP('1970-01-01 08:01 +0800', 'yyyy-MM-dd HH:mm Z') => 60
        UNIX_TIMESTAMP() > 0 AND CURRENT_DATE <= LOCALTIMESTAMP => TRUE
        CONVERT_TZ('2021-07-01 00:00:00', 'GMT+08:00', 'Europe/London') => 2021-06-30 17:00:00",
    );
}

#[test]
fn collections_and_json() {
    assert_values(
        "UTC",
        r#"ARRAY_SORT(ARRAY[1, NULL, 2], FALSE) => [2, 1, NULL]
        ARRAY_SORT(ARRAY[1, NULL, 2], FALSE, TRUE) => [NULL, 2, 1]
        ARRAY_SLICE(ARRAY[1, 2, 3], -2) => [2, 3]
        ARRAY_UNION(ARRAY[2, 1], ARRAY[1.0, 0.5]) => [2.0, 1.0, 0.5]
        ARRAY_CONTAINS(ARRAY[1, NULL], NULL) => TRUE
        MAP['a', 1, 'a', 2]['a'] => 2
        JSON_VALUE('{"a b": [1, 0.10000000000000000001]}', '$[''a b''][-1]') => 0.10000000000000000001
        JSON_VALUE('{}', 'strict $.a' DEFAULT 'empty' ON EMPTY DEFAULT 'error' ON ERROR) => error
        JSON_QUERY('[{"a": 1}, {}, {"a": "\u00e9"}]', '$[*].a') => [1,"é"]
        JSON_QUERY('1', '$' WITH CONDITIONAL ARRAY WRAPPER) => [1]
        MAP_ENTRIES(MAP['a', 1]) => [(a, 1)]
        JSON_ARRAY(12345678.5e0, 1e-4, -2.5e20, CAST(0.1 AS FLOAT)) => [12345678.5,0.00010,-2.5E+20,0.10000000149011612]
        JSON_QUERY('[1e2, -0, -0.5, 0.00000015, true, 1e99999999999]', '$') => [1E+2,0,-0.5,1.5E-7,true,1e99999999999]
        JSON_VALUE('[15e-1]', '$[0]') => 1.5
        ' [] ' IS JSON ARRAY => TRUE
        JSON_OBJECT('b' VALUE JSON_ARRAY(1.50, NULL), 'a' VALUE '[]') => {"a":"[]","b":[1.50]}"#,
    );
}

#[test]
fn errors_name_their_cause() {
    for (expression, expected) in [
        ("UPPER(1)", "cannot apply `UPPER` to (INT)"),
        ("MOD('a', 2)", "cannot apply `MOD` to (STRING, INT)"),
        ("CURRENT_DATE - CURRENT_DATE", "TIMESTAMPDIFF"),
        ("REGEXP(UUID(), 'a(?=b)')", "look-around"),
        ("REGEXP(UUID(), 'a' || '++')", "possessive"),
        ("UUID() LIKE 'a!' ESCAPE '!'", "must be followed by"),
        ("DATE_FORMAT(NOW(), 'yyyy-MM-ddTHH')", "`T` is not supported"),
        ("TO_DATE(UUID(), 'YYYY')", "the year is `yyyy`"),
        ("CONVERT_TZ(UUID(), 'UTC', 'Nowhere')", "time zone 'Nowhere'"),
        ("JSON_VALUE(UUID(), '$..a')", "JSON path"),
        ("ARRAY[1][0]", "array indexes start at 1"),
        ("1.5 / 0", "division by zero"),
        (
            "1500000000 * 1000",
            "1500000000 * 1000 does not fit INT; cast an operand to BIGINT, or SET 'table.exec.integer-",
        ),
        ("CAST(3000000000 AS INT)", "3000000000 does not fit INT; use `TRY_CAST`"),
        ("CAST(99.95 AS DECIMAL(3, 1))", "99.95 does not fit DECIMAL(3, 1)"),
        ("CAST(ARRAY[300] AS ARRAY<TINYINT>)", "300 does not fit TINYINT"),
        ("CAST(1e19 AS BIGINT)", "does not fit BIGINT"),
        ("CAST(SQRT(-1) AS INT)", "cannot cast 'NaN'"),
        ("CAST(MAP[1.1, 1, 1.2, 2] AS MAP<INT, INT>)", "two of its keys are equal"),
        ("CAST('9e37' AS DECIMAL(38, 0)) * 2", "does not fit DECIMAL(38, 0)"),
        ("CAST(3e38 AS FLOAT) * 2", "does not fit FLOAT"),
        ("1e308 / 1e-9", "does not fit DOUBLE"),
        ("POWER(10, 400)", "does not fit DOUBLE"),
        ("ROUND(2147483647, -1)", "does not fit INT"),
        ("ROUND(1.7e308, -308)", "does not fit DOUBLE"),
        ("INTERVAL '1' DAY * 1e30", "does not fit INTERVAL"),
        ("TIMESTAMPADD(DAY, 9000000000000, DATE '2026-01-01')", "does not fit INTERVAL"),
        ("TIMESTAMPADD(YEAR, 2000000000, DATE '2026-01-01')", "does not fit DATE"),
        ("TIMESTAMPADD(YEAR, 2000000000, TIMESTAMP '2026-01-01 00:00:00')", "does not fit TIMESTAMP"),
        ("TIMESTAMPDIFF(SECOND, DATE '1950-01-01', DATE '2026-01-01')", "use a larger unit"),
        ("TO_TIMESTAMP_LTZ(1636300000000, 0)", "3 for milliseconds"),
        ("FROM_UNIXTIME(9223372036854775807)", "that far from 1970"),
        ("CONVERT_TZ('2026-01-01 00:00:00', 'UTC', z) FROM (VALUES ('UTC'), ('Mars')) AS t (z)", "time zone 'Mars'"),
        ("TIME '10:00:00.1234'", "more digits than a TIME holds"),
        ("CAST('10:00:00.1234' AS TIME(6))", "cannot cast '10:00:00.1234'"),
        ("FROM_BASE64('/w==')", "not UTF-8"),
        ("ENCODE('水', 'ISO-8859-1')", "lacks one of its characters"),
        ("DECODE(x'ff', 'UTF-8')", "not valid UTF-8"),
        ("REPEAT('ab', 2000000000)", "larger than 64 MiB"),
    ] {
        let error = run_script(&format!("SELECT {expression};")).err().unwrap().to_string();
        assert!(error.contains(expected), "{expression}: {error}");
    }
}

#[test]
fn periods_fractions_and_slices() {
    assert_values(
        "UTC",
        "(DATE '2026-01-01', DATE '2026-01-10') OVERLAPS (DATE '2026-01-12', INTERVAL '-2' DAY) => TRUE
        (DATE '2026-01-01', DATE '2026-01-10') OVERLAPS (DATE '2026-01-11', DATE '2026-01-12') => FALSE
        EXTRACT(DAY FROM (TIMESTAMP '2026-03-01 00:00:00' - TIMESTAMP '2026-01-01 00:00:01') DAY TO SECOND) => 58
        EXTRACT(MONTH FROM (DATE '2027-03-01' - DATE '2026-01-01') YEAR TO MONTH) => 2
        TO_TIMESTAMP_LTZ('2026-01-01 00:00:00.123456', 'yyyy-MM-dd HH:mm:ss.SSSSSS') => 2026-01-01 00:00:00.123456
        ARRAY_SLICE(ARRAY[1, 2, 3], -5, -6) => []",
    );
}
