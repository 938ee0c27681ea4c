//! An executable that runs SQL scripts with functions of its own.

use std::process::ExitCode;

use perennial::JobRegistry;
use perennial_sql_expr::functions::user::{self, Declaration, UserFunction};
use perennial_sql_planner::is_reserved_function_name;

use crate::functions::Function;

/// The `main` of a job that is a SQL script with scalar and table functions in Rust.
///
/// ```no_run
/// fn main() -> std::process::ExitCode {
///     perennial_sql::SqlProgram::new().function("domain", |url: &str| url.split('/').nth(2).map(str::to_owned)).run()
/// }
/// ```
///
/// The executable has one job, `sql`, which runs the script that `--file NAME` names.
#[derive(Debug, Default)]
#[must_use]
pub struct SqlProgram {
    functions: Vec<UserFunction>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum RegistrationError {
    #[error("`{0}` is not a valid name for a function; use ASCII letters, digits and `_`, and start with a letter")]
    InvalidName(String),
    #[error("`{0}` is a built-in function that cannot be replaced; register yours under another name")]
    BuiltIn(String),
    #[error("the function `{0}` is registered twice; names are case-insensitive, and cannot be overloaded")]
    Duplicate(String),
    #[error("a process can run only one SqlProgram")]
    SecondProgram,
}

impl SqlProgram {
    /// A program with only the built-in functions.
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a function under a case-insensitive name. Its signature follows from its [Rust types](crate::functions).
    ///
    /// One that returns a `Vec` is also a table function: `LATERAL TABLE(name(x))` has a row for each element. An error or a panic
    /// fails the job.
    pub fn function<Signature>(mut self, name: &str, function: impl Function<Signature>) -> Self {
        let (parameters, result, code) = function.into_parts();
        let declaration =
            Declaration { name: name.to_ascii_uppercase(), parameters, result, is_volatile: false, version: 0 };
        self.functions.push(UserFunction { declaration, code });
        self
    }

    /// Declares that the function registered last may return different results for equal arguments. It is then never evaluated ahead
    /// of time, and is refused where an update would have to repeat its result.
    pub fn volatile(self) -> Self {
        self.with_last(|last| last.is_volatile = true)
    }

    /// Gives the function registered last a version; the default is 0. Raise it when its results change: an upgrade then treats
    /// the calls as changed expressions, and does not silently keep state that the old code has computed.
    pub fn version(self, version: u32) -> Self {
        self.with_last(|last| last.version = version)
    }

    /// Runs the program as [`JobRegistry::run`] does. The argument `functions` prints the signatures as JSON instead.
    pub fn run(self) -> ExitCode {
        let declarations = serde_json::json!(Vec::from_iter(self.functions.iter().map(|it| &it.declaration)));
        if let Err(error) = self.install() {
            eprintln!("error: {error}");
            return ExitCode::FAILURE;
        }
        if std::env::args_os().skip(1).eq(["functions"]) {
            println!("{declarations}");
            return ExitCode::SUCCESS;
        }
        JobRegistry::new().job("sql", crate::job::build).run()
    }

    fn with_last(mut self, change: impl FnOnce(&mut Declaration)) -> Self {
        if let Some(last) = self.functions.last_mut() {
            change(&mut last.declaration);
        }
        self
    }

    fn install(self) -> Result<(), RegistrationError> {
        let names = || self.functions.iter().map(|function| &function.declaration.name);
        for (index, name) in names().enumerate() {
            if !name.starts_with(|c: char| c.is_ascii_alphabetic())
                || name.contains(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            {
                return Err(RegistrationError::InvalidName(name.clone()));
            } else if is_reserved_function_name(name) {
                return Err(RegistrationError::BuiltIn(name.clone()));
            } else if names().take(index).any(|earlier| earlier == name) {
                return Err(RegistrationError::Duplicate(name.clone()));
            }
        }
        user::install(self.functions).then_some(()).ok_or(RegistrationError::SecondProgram)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::{Duration, SystemTime};

    use perennial_sql_expr::text;

    use super::*;
    use crate::run_script;

    fn answer(script: &str) -> String {
        let result = match run_script(script) {
            Ok(mut results) => results.pop().unwrap(),
            Err(error) => return error.to_string(),
        };
        let cells = result.rows.iter().flat_map(|row| row.values.iter().zip(&result.columns));
        let text =
            cells.map(
                |(value, column)| {
                    if value.is_null() { "-".to_owned() } else { text::format(value, &column.ty, &result.zone) }
                },
            );
        format!("={}", Vec::from_iter(text).join("|"))
    }

    #[test]
    fn names_that_sql_could_not_call_are_refused() {
        let refusal = |name| SqlProgram::new().function("one", || 1).function(name, || 2).install().unwrap_err();
        assert!(matches!(refusal("a b"), RegistrationError::InvalidName(_)));
        assert!(matches!(refusal("ONE"), RegistrationError::Duplicate(_)));
        for name in ["trim", "cast", "json_value", "row", "not", "sum", "row_number", "tumble", "tumble_start"] {
            assert!(matches!(refusal(name), RegistrationError::BuiltIn(_)), "{name}");
        }
    }

    #[test]
    fn queries_call_registered_functions() {
        let program = SqlProgram::new()
            .function("domain", |url: &str| url.split('/').nth(2).map(str::to_owned))
            .version(2)
            .function("or_else", |value: Option<i64>, other: i64| value.unwrap_or(other))
            .function("words", |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned).zip(1..)))
            .version(3)
            .function("total", |map: BTreeMap<&str, Vec<f64>>| map.values().flatten().sum::<f64>())
            .function("earlier", |time: SystemTime| time - Duration::from_micros(1500))
            .function("to_number", |text: &str| text.parse::<i32>())
            .function("sha224", |_: &str| "own".to_owned())
            .function("sha256", |_: &str| "own".to_owned())
            .function("coalesce", |_: Option<i32>, _: Option<i32>| -1)
            .function("inverse", |n: i32| 100 / n)
            .function("ticket", || fastrand::i64(..))
            .volatile();
        program.install().unwrap();
        let texts = "(VALUES ('a b'), ('')) AS t (s)";
        for (script, expected) in [
            ("SELECT domain('a://b/c'), Domain('a'), domain(NULL)", "=b|-|-"),
            ("SELECT or_else(NULL, 1), or_else(2, NULL)", "=1|-"),
            ("SELECT total(MAP['a', ARRAY[1, 2]]), total(MAP['a', ARRAY[1, NULL]])", "=3.0|-"),
            ("SELECT earlier(TO_TIMESTAMP_LTZ(0, 3))", "=1969-12-31 23:59:59.998"),
            (&format!("SELECT w, n FROM {texts}, LATERAL TABLE(words(s)) AS u (w, n)"), "=a|1|b|2"),
            (&format!("SELECT f0 FROM {texts} LEFT JOIN LATERAL TABLE(words(s)) ON TRUE"), "=a|b|-"),
            ("CREATE TEMPORARY FUNCTION host AS 'domain' LANGUAGE RUST; SELECT host('a://b')", "=b"),
            ("SELECT CASE WHEN n <> 0 THEN inverse(n) END FROM (VALUES (0), (5)) AS t (n)", "=-|20"),
            ("SELECT n FROM (VALUES (0), (5)) AS t (n) WHERE n <> 0 AND inverse(n) > 1", "=5"),
            ("SELECT sha224('a'), SUBSTRING(SHA2('a', 224), 1, 6)", "=own|abd375"),
            ("SELECT sha256('a'), SUBSTRING(SHA2('a', 256), 1, 6)", "=own|ca9781"),
            ("SELECT COALESCE(n, 1), IFNULL(n, 1) FROM (VALUES (CAST(NULL AS INT)), (2)) AS t (n)", "=-1|1|-1|2"),
            ("CREATE FUNCTION md5 AS 'domain' LANGUAGE RUST; SELECT md5('a://b')", "=b"),
            ("SELECT ticket() = ticket()", "=FALSE"),
            ("SELECT inverse(0)", "the function `INVERSE` panicked: attempt to divide by zero"),
            ("SELECT to_number('a')", "the function `TO_NUMBER` failed: invalid digit"),
            ("SELECT domain(1)", "write `DOMAIN(STRING)`"),
            ("SELECT domian('a')", "did you mean `DOMAIN`?"),
            (&format!("SELECT * FROM {texts}, LATERAL TABLE(domain(s))"), "is not a table function"),
            ("CREATE FUNCTION f AS 'g' LANGUAGE RUST", "its functions are DOMAIN(STRING), OR_ELSE(BIGINT, BIGINT)"),
            ("CREATE FUNCTION ceil AS 'domain' LANGUAGE RUST", "is a built-in function"),
            (&format!("SELECT SUM(n + ticket()) FROM (SELECT COUNT(*) AS n FROM {texts})"), "is not deterministic"),
        ] {
            let answer = answer(script);
            assert!(
                answer == expected || !expected.starts_with('=') && answer.contains(expected),
                "{script}: {answer}"
            );
        }
        for (query, expected) in [
            ("SELECT COUNT(*) FROM t GROUP BY domain(s)", "DOMAIN@2("),
            ("SELECT COUNT(site) FROM t", "DOMAIN@2("),
            ("SELECT COUNT(*) FROM t GROUP BY sha224(s)", "SHA224("),
            ("SELECT COUNT(f0) FROM t, LATERAL TABLE(words(s))", "WORDS@3("),
        ] {
            let script = format!(
                "CREATE TABLE t (s STRING, site AS domain(s)) WITH ('connector' = 'datagen');
                 CREATE TABLE counts WITH ('connector' = 'blackhole') AS {query}"
            );
            let job = crate::job::only_insert(&mut Default::default(), "job.sql", &script).unwrap();
            let definitions = format!("{:?}", crate::definition::of(&job.plan));
            assert!(definitions.contains(expected), "{query}: {definitions}");
        }
    }
}
