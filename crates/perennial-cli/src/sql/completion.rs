//! Tab completion in the shell: keywords, functions, tables and columns.

use std::collections::{BTreeMap, BTreeSet};

use perennial_sql_planner::Session;
use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};

/// Includes all reserved words, because a name among them is completed with backticks.
const KEYWORDS: &str = "ALL AND ARRAY AS ASC BEGIN BETWEEN BIGINT BOOLEAN BY BYTES CASE CAST CATALOG CATALOGS CONNECTOR CREATE \
    CROSS CUMULATE DATABASE DATABASES DATE DAY DECIMAL DESC DESCRIBE DESCRIPTOR DISTINCT DOUBLE DRAIN DROP ELSE END ENFORCED \
    EXCEPT EXECUTE EXISTS EXPLAIN FALSE FETCH FILTER FLOAT FOR FROM FULL FUNCTIONS GROUP HAVING HELP HOP HOUR IF IN INNER \
    INSERT INT INTERSECT INTERVAL INTO IS JOB JOBS JOIN KEY LATERAL LEFT LIKE LIMIT MAP MATCH_RECOGNIZE METADATA METHOD MINUS \
    MINUTE NATURAL NOT NULL OF OFFSET ON OR ORDER OUTER OVER PARTITION PARTITIONED PRECEDING PRIMARY QUALIFY QUIT RANGE RESET \
    RIGHT ROW ROWS SAVEPOINT SECOND SELECT SESSION SET SHOW SMALLINT STATEMENT STOP STRING SYSTEM_TIME TABLE TABLES \
    TABLESAMPLE TEMPORARY THEN TIME TIMESTAMP TIMESTAMP_LTZ TINYINT TRUE TUMBLE UNBOUNDED UNION UNNEST USE USER USING VALUE \
    VALUES VARCHAR VIEW VIEWS VIRTUAL WATERMARK WHEN WHERE WINDOW WITH";

/// The words that a table name follows.
const BEFORE_TABLE: [&str; 7] = ["FROM", "JOIN", "INTO", "TABLE", "VIEW", "DESCRIBE", "\\d"];

pub(super) struct Completion {
    /// The tables and views of the current database, with their columns.
    pub(super) tables: BTreeMap<String, Vec<String>>,
    /// The earlier lines of the statement.
    pub(super) earlier: String,
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || ['_', '`', '\\'].contains(&character)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character| !is_word(character)).map(|word| word.trim_matches('`')).filter(|word| !word.is_empty())
}

/// A name as a statement has to spell it.
fn quoted(name: &str) -> String {
    let is_plain = name.chars().all(|character| character.is_alphanumeric() || character == '_')
        && !name.starts_with(char::is_numeric)
        && !KEYWORDS.split(' ').any(|keyword| keyword.eq_ignore_ascii_case(name));
    if is_plain { name.to_owned() } else { format!("`{}`", name.replace('`', "``")) }
}

impl Completion {
    /// Where the word at the cursor starts, and what can replace it.
    fn candidates(&self, line: &str, cursor: usize) -> (usize, Vec<String>) {
        let typed = line.get(..cursor).unwrap_or(line);
        // A tab at the start of a line indents, as in pasted statements.
        if typed.trim().is_empty() {
            return (cursor, vec!["  ".to_owned()]);
        }
        let start = typed.trim_end_matches(is_word).len();
        let (before, word) = typed.split_at(start);
        let prefix = word.trim_start_matches('`').to_lowercase();
        let matches = |name: &str| name.to_lowercase().starts_with(&prefix);

        let statement = format!("{}\n{before}", self.earlier);
        let previous = words(&statement).last().unwrap_or_default();
        let tables: Vec<String> = self.tables.keys().filter(|name| matches(name)).map(|name| quoted(name)).collect();
        let is_qualified = before.ends_with('.');
        let expects_table = !is_qualified && BEFORE_TABLE.iter().any(|word| word.eq_ignore_ascii_case(previous));
        if expects_table && !tables.is_empty() {
            return (start, tables);
        }
        // Aliases are not resolved: an unknown qualifier can be any table of the statement.
        let columns = match self.tables.get(previous).filter(|_| is_qualified) {
            Some(columns) => columns.iter().collect(),
            None => self.columns_of(&format!("{}\n{line}", self.earlier)),
        };
        let mut found: BTreeSet<String> =
            columns.into_iter().filter(|name| matches(name)).map(|name| quoted(name)).collect();
        if !is_qualified && !word.is_empty() {
            found.extend(tables);
            let keywords = KEYWORDS.split(' ').chain(Session::function_names());
            let keywords = keywords.filter(|keyword| !word.starts_with('`') && matches(keyword));
            let is_lower = !word.contains(char::is_uppercase);
            found.extend(keywords.map(|keyword| if is_lower { keyword.to_lowercase() } else { keyword.to_owned() }));
        }
        (start, found.into_iter().collect())
    }

    /// The columns of the tables that a statement mentions, or of all tables if it mentions none yet.
    fn columns_of(&self, statement: &str) -> Vec<&String> {
        let mentioned: Vec<&String> = words(statement).filter_map(|word| self.tables.get(word)).flatten().collect();
        if mentioned.is_empty() { self.tables.values().flatten().collect() } else { mentioned }
    }
}

impl Completer for Completion {
    type Candidate = String;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(self.candidates(line, cursor))
    }
}

impl Hinter for Completion {
    type Hint = String;
}

impl Highlighter for Completion {}

impl Validator for Completion {}

impl Helper for Completion {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_context_decides_what_is_offered() {
        let mut session = Session::new();
        let script = "CREATE TABLE orders (customer STRING, cents INT, `user` INT) WITH ('connector' = 'datagen');
            CREATE VIEW outliers AS SELECT customer AS culprit FROM orders";
        for statement in session.load("test.sql", script).unwrap() {
            perennial_sql::execute(&mut session, &statement).unwrap();
        }
        // `|` is the cursor.
        for (earlier, line, expected) in [
            ("", "SEL|", "SELECT"),
            ("", "sel|", "select"),
            ("", "SELECT COALES|", "COALESCE"),
            ("", "SELECT * FROM o|", "orders outliers"),
            ("SELECT * FROM", " or|", "orders"),
            ("", "SELECT * FROM TAB|", "TABLE TABLES TABLESAMPLE"),
            ("", "SELECT 'é', cul|", "culprit"),
            ("", "SELECT cul| FROM orders", ""),
            ("", "SELECT outliers.| FROM orders, outliers", "culprit"),
            ("SELECT * FROM orders o", "WHERE o.c|", "cents customer"),
            ("", "SELECT `us|", "`user`"),
            ("SELECT", "|", "  "),
        ] {
            let completion = Completion { tables: session.tables(), earlier: earlier.to_owned() };
            let (_, found) = completion.candidates(&line.replace('|', ""), line.find('|').unwrap());
            assert_eq!(found.join(" "), expected, "{line}");
        }
    }
}
