use super::{run, session};

/// `before, opening, innermost, closing, after`, and a number of repetitions that is allowed.
const SHAPES: &[([&str; 5], usize)] = &[
    (["SELECT ", "(", "a", ")", " FROM t"], 64),
    (["SELECT ", "NULLIF(", "a", ", 1)", " FROM t"], 64),
    (["SELECT ", "ARRAY[", "a", "]", " FROM t"], 64),
    (["SELECT ", "NOT ", "a = 1", "", " FROM t"], 250),
    (["SELECT ", "- ", "a", "", " FROM t"], 250),
    (["SELECT ", "CASE WHEN a = 1 THEN ", "a", " END", " FROM t"], 250),
    (["SELECT ", "", "a", " + a", " FROM t"], 255),
    (["SELECT ", "", "a", " IS NULL", " FROM t"], 255),
    (["SELECT a FROM t WHERE ", "", "a = 0", " OR a = 1", ""], 1_999),
    (["SELECT CAST(NULL AS ", "ARRAY<", "INT", ">", ")"], 64),
    (["SELECT CAST(NULL AS ", "", "INT", " ARRAY", ")"], 64),
    (["SELECT a", "", "", ", a", " FROM t"], 4_095),
    (["SELECT 1 AS ", "", "", "x", ""], 256),
    (["", "SELECT a + a AS a FROM (", "SELECT a FROM t", ")", ""], 64),
    (["", "SELECT a FROM t WHERE a IN (", "SELECT a FROM t", ")", ""], 64),
    (["", "", "SELECT a FROM t", " UNION ALL SELECT a FROM t", ""], 500),
    (["", "", "SELECT a FROM t", " EXCEPT SELECT a FROM t", ""], 120),
    (["WITH v AS (SELECT a FROM t)", "", "", ", v AS (SELECT a + 1 a FROM v)", " SELECT * FROM v"], 250),
];

/// Each repetition doubles something.
const DOUBLING: &[[&str; 5]] = &[
    ["SELECT ", "(", "TRUE", " BETWEEN TRUE AND TRUE)", ""],
    ["SELECT ", "CASE ", "1", " WHEN 1, 2 THEN 1 END", ""],
    ["", "SELECT *, * FROM (", "SELECT 1", ")", ""],
    ["", "SELECT ROW(a, a) a FROM (", "SELECT 1 a", ")", ""],
    ["SELECT 1 FROM t GROUP BY CUBE (", "a, ", "a", "", ")"],
    ["WITH v AS (SELECT 1)", "", "", ", v AS (SELECT * FROM v UNION ALL SELECT * FROM v)", " SELECT 1"],
    ["SELECT a FROM t WHERE a IN (", "SELECT c + c c FROM (", "SELECT c FROM u WHERE c = b", ")", ")"],
];

fn repeated([before, opening, innermost, closing, after]: [&str; 5], times: usize) -> String {
    [before, &opening.repeat(times), innermost, &closing.repeat(times), after].concat()
}

fn assert_exceeds_limit(shape: [&str; 5], times: usize) {
    let result = run(&mut session(), &repeated(shape, times));
    assert!(result.as_ref().is_err_and(|error| error.message.contains("limit of")), "{shape:?}: {result:?}");
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn statements_are_planned_up_to_the_limits_and_refused_beyond() {
    for (shape, allowed) in SHAPES {
        assert_eq!(run(&mut session(), &repeated(*shape, *allowed)), Ok(()), "{shape:?}");
        assert_exceeds_limit(*shape, allowed * 3);
    }
    assert_exceeds_limit(["SELECT 1", "", "", "+1", ""], 100_000);
    assert_exceeds_limit(["SELECT * FROM (", "INSERT INTO t ", "SELECT 1", "", ")"], 1_000);
}

#[test]
fn exponential_expansion_is_refused() {
    DOUBLING.iter().for_each(|shape| assert_exceeds_limit(*shape, 60));
}

/// With exponential backtracking, these would never end.
#[test]
fn deeply_nested_syntax_errors_are_found() {
    for opening in ["a.f(", "CAST(", "f(x => ", "a IN (", "a IN ((SELECT ", "(SELECT * FROM ((SELECT ", "CASE ("] {
        assert!(
            run(&mut session(), &repeated(["SELECT ", opening, "?", "", ""], 64 / opening.matches('(').count()))
                .is_err()
        );
    }
}
