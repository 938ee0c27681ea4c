//! No script makes the parser, the binder or the planner panic.

use std::panic::{AssertUnwindSafe, catch_unwind};

use fastrand::Rng;
use perennial_sql_expr::functions;
use perennial_test_seeds::seeds;

use super::errors::ERRORS;
use super::{COLUMNS, TABLES, cases, run, session};

const ODD_TOKENS: &str = "' ` \" /* /*+ */ -- ; \\ \0 \n \r\n é 🌊 $ $$ ? @ { } [ ] . .. : => >> 0 -1 1e .5 0x U&'\\ x'g' '' `` \
    2147483648 9223372036854775807 99999999999999999999999999999999999999 '999999999' NULL UPDATE DELETE MERGE";

/// Productions of queries with the columns `a`, `b` and `ts`. The first of each symbol does not recurse.
const QUERIES: &[&str] = &[
    "SELECT a, b, ts FROM t",
    "SELECT a, c AS b, ts FROM u",
    "SELECT #E a, #E b, ts FROM (#Q) WHERE #C",
    "SELECT DISTINCT * FROM (#Q) ORDER BY a DESC LIMIT #N OFFSET #N",
    "SELECT a, #A b, MAX(ts) ts FROM (#Q) GROUP BY a",
    "SELECT a, #A b, ts FROM (#Q) GROUP BY ROLLUP (a, ts) HAVING #A > #N",
    "SELECT a, #A b, window_time ts FROM #W GROUP BY a, window_start, window_end, window_time",
    "SELECT a, b, window_time ts FROM #W QUALIFY ROW_NUMBER() OVER (PARTITION BY window_start, window_end ORDER BY b) < #N",
    "SELECT * FROM (#Q) QUALIFY ROW_NUMBER() OVER (PARTITION BY #E ORDER BY ts DESC) <= #N",
    "SELECT a, #A OVER (PARTITION BY a ORDER BY ts ROWS #N PRECEDING) b, ts FROM (#Q)",
    "SELECT a, #A OVER (PARTITION BY #E) b, ts FROM (#Q) QUALIFY RANK() OVER (ORDER BY #E, ts) <= #N",
    "SELECT x.a, y.b, x.ts FROM (#Q) x #J JOIN (#Q) y ON x.a = y.a AND x.ts BETWEEN y.ts - #I AND y.ts + #I",
    "SELECT a, y.b, y.ts FROM (#Q) x #J JOIN (#Q) y USING (a)",
    "SELECT u.a, b, x.ts FROM (#Q) x #J JOIN u FOR SYSTEM_TIME AS OF x.ts ON x.b = u.a",
    "SELECT a, e b, ts FROM (#Q), UNNEST(ARRAY[a, b]) e",
    "SELECT * FROM (#Q) o WHERE NOT EXISTS (SELECT 1 FROM (#Q) WHERE a = o.b AND #C)",
    "SELECT a, (SELECT #A FROM (#Q) WHERE a = o.a) b, ts FROM (#Q) o",
    "SELECT x.a, y.b, x.ts FROM (#Q) x #J JOIN LATERAL (SELECT #E + x.b b FROM (#Q) WHERE a = x.a ORDER BY ts LIMIT #N) y ON x.a < y.b",
    "SELECT x.a, y.b, x.ts FROM (#Q) x, LATERAL (SELECT #A b FROM (#Q) WHERE a < x.a AND #C) y",
    "SELECT * FROM (#Q) MATCH_RECOGNIZE (PARTITION BY a ORDER BY ts MEASURES #A + LAST(X.b, #N) b, MATCH_ROWTIME() ts \
        AFTER MATCH SKIP TO Y PATTERN (X{#N,} Y+?) WITHIN #I DEFINE X AS #C, Y AS FIRST(#E) > #A)",
    "(#Q) #S (#Q)",
];

fn productions(symbol: &str) -> &'static [&'static str] {
    match symbol {
        "Q" => QUERIES,
        "E" => &["a", "b", "#N", "(#E + #E)", "#E / #E", "CASE WHEN #C THEN #E END", "CAST(NULL AS INT)"],
        "C" => &["a < b", "FALSE", "#E = #E", "(#C OR #C)", "#C AND #C", "NOT #C", "b IN (SELECT a FROM (#Q))"],
        "A" => &["COUNT(*)", "SUM(#E)", "MIN(b) FILTER (WHERE #C)", "COUNT(DISTINCT #E)"],
        "N" => &["1", "0", "3", "9223372036854775807"],
        "I" => &["INTERVAL '1' SECOND", "INTERVAL '1' HOUR", "INTERVAL '999999999' WEEK * #N"],
        "W" => &[
            "TUMBLE((#Q), DESCRIPTOR(ts), #I)",
            "HOP((#Q), DESCRIPTOR(ts), #I, #I)",
            "SESSION((#Q), DESCRIPTOR(ts), #I)",
        ],
        "J" => &["INNER", "LEFT", "RIGHT", "FULL"],
        _ => &["UNION ALL", "UNION", "INTERSECT", "EXCEPT ALL"],
    }
}

fn generate(rng: &mut Rng, symbol: &str, depth: u32) -> String {
    let choices = productions(symbol);
    let mut parts = choices[if depth == 0 { 0 } else { rng.usize(..choices.len()) }].split('#');
    let start = parts.next().unwrap().to_owned();
    parts.fold(start, |text, part| text + &generate(rng, &part[..1], depth.saturating_sub(1)) + &part[1..])
}

fn call(rng: &mut Rng) -> String {
    let operands: Vec<_> =
        "a s p r r.l m ts pt NULL TRUE '' 'DAY' '%(' 0 -1 0.5 1e300 -9223372036854775808".split(' ').collect();
    let arguments: Vec<_> = (0..rng.usize(..4)).map(|_| *rng.choice(&operands).unwrap()).collect();
    format!("SELECT `{}`({}) FROM t", rng.choice(functions::all()).unwrap().name, arguments.join(", "))
}

fn tokens(text: &str) -> Vec<&str> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || b"_'".contains(byte);
    text.as_bytes()
        .chunk_by(|a, b| *b == b' ' || is_word(a) && is_word(b))
        .map(|token| str::from_utf8(token).unwrap())
        .collect()
}

fn mutate(rng: &mut Rng, corpus: &[String]) -> String {
    let odd: Vec<_> = ODD_TOKENS.split(' ').collect();
    let mut script = tokens(rng.choice(corpus).unwrap());
    for _ in 0..rng.usize(1..4) {
        let start = rng.usize(..=script.len());
        let end = script.len().min(start + rng.usize(..4));
        let donor = tokens(rng.choice(corpus).unwrap());
        let replacement = match rng.u8(..8) {
            0 => Vec::new(),
            1 => script[start..end].repeat(1 << rng.u8(1..9)),
            2 | 3 => vec![*rng.choice(&odd).unwrap(), " "],
            _ => donor[rng.usize(..donor.len())..].iter().copied().take(rng.usize(1..6)).chain([" "]).collect(),
        };
        script.splice(start..end, replacement);
    }
    script.concat()
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn no_script_panics() {
    let mut corpus: Vec<_> = cases(COLUMNS).chain(cases(ERRORS)).map(|(query, _)| query.replace('^', "")).collect();
    corpus.extend(TABLES.split_inclusive(';').map(|table| table.replace("TABLE ", "TABLE new_")));
    corpus.push(
        "SET 'table.exec.state.ttl' = '1 h'; CREATE VIEW v (n) AS VALUES (1); DESCRIBE v; DROP VIEW v".to_owned(),
    );
    corpus.push(
        "CREATE TABLE l LIKE t (EXCLUDING ALL); EXECUTE STATEMENT SET BEGIN INSERT INTO l (a) VALUES (1); END"
            .to_owned(),
    );
    let seeds = seeds(1_000);
    let mut planned = 0;
    for seed in seeds.clone() {
        let rng = &mut Rng::with_seed(seed);
        let script = match seed % 8 {
            0 => generate(rng, "Q", 3),
            1 => format!("INSERT INTO u SELECT * FROM ({}) ON CONFLICT DO DEDUPLICATE", generate(rng, "Q", 2)),
            2 | 3 => call(rng),
            _ => mutate(rng, &corpus),
        };
        let mut session = session();
        let outcome =
            catch_unwind(AssertUnwindSafe(|| run(&mut session, &script).map_err(|error| session.render(&error))));
        match outcome.unwrap_or_else(|_| panic!("seed {seed}: {script}")) {
            Ok(()) => planned += 1,
            Err(message) => assert!(message.contains(".sql:"), "seed {seed} has no position: {message}"),
        }
    }
    assert!(planned > seeds.count() / 8, "only {planned} scripts reached the end of the planner");
}
