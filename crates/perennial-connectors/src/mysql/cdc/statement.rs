//! What a statement that the log has as text does to the captured table.
//!
//! The log has any DDL of any client, which no available parser accepts completely. Keywords and names are enough here.

use mysql_async::consts::SqlMode;

use crate::mysql::table::is_same_name;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    /// The definition has to be checked again.
    Altered,
    /// Another table has taken its name, as at the end of an online schema change.
    Replaced,
    Truncated,
    /// A new foreign key changes what is captured.
    Cascades,
    /// Rows or captured columns have changed without row events. It says how.
    Unlogged(String),
}

pub(super) struct Watched {
    pub(super) database: String,
    pub(super) table: String,
    pub(super) columns: Vec<String>,
    /// In the names of databases and tables.
    pub(super) ignores_case: bool,
    pub(super) ignores_cascades: bool,
}

/// The keyword of a string in single quotes.
pub(super) const STRING: &str = "'";

#[derive(Clone)]
pub(super) struct Token {
    /// In upper case. Empty for a quoted name.
    pub(super) keyword: String,
    pub(super) text: String,
}

/// A statement of the log.
pub(super) struct Statement<'a> {
    /// The default of its session.
    database: &'a str,
    pub(super) tokens: Vec<Token>,
    /// Whether the server refuses to cut or replace a value that does not fit a column.
    pub(super) is_strict: bool,
}

impl<'a> Statement<'a> {
    pub(super) fn new(database: &'a str, text: &str, mode: SqlMode) -> Self {
        let is_strict = mode.intersects(SqlMode::MODE_STRICT_TRANS_TABLES | SqlMode::MODE_STRICT_ALL_TABLES);
        Self { database, tokens: tokenize_in(text, mode), is_strict }
    }
}

/// For the text of the catalog, which the source reads with an empty `sql_mode`.
pub(super) fn tokenize(text: &str) -> Vec<Token> {
    tokenize_in(text, SqlMode::empty())
}

/// Drops comments, and all after a semicolon. The server executes the content of `/*!80000 … */`.
fn tokenize_in(mut rest: &str, mode: SqlMode) -> Vec<Token> {
    let has_escapes = |quote| {
        let is_name = quote == '`' || quote == '"' && mode.contains(SqlMode::MODE_ANSI_QUOTES);
        !is_name && !mode.contains(SqlMode::MODE_NO_BACKSLASH_ESCAPES)
    };
    let ends_dashes = |text: &str| text.chars().next().is_none_or(|it| it == ' ' || it.is_ascii_control());
    let is_word = |it: char| it.is_ascii_alphanumeric() || !it.is_ascii() || it == '_' || it == '$';
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next().filter(|it| *it != ';') {
        rest = if let Some(content) = rest.strip_prefix("/*!") {
            content.trim_start_matches(|it: char| it.is_ascii_digit())
        } else if let Some(comment) = rest.strip_prefix("/*") {
            comment.split_once("*/").map_or("", |(_, after)| after)
        } else if let Some(after) = rest.strip_prefix("*/") {
            after
        } else if first == '#' || rest.strip_prefix("--").is_some_and(ends_dashes) {
            rest.split_once('\n').map_or("", |(_, after)| after)
        } else if matches!(first, '`' | '"' | '\'') {
            let (text, after) = unquote(rest, first, has_escapes(first));
            tokens.push(Token { keyword: if first == '\'' { STRING } else { "" }.to_owned(), text });
            after
        } else {
            let (text, after) = rest.split_at(rest.find(|it| !is_word(it)).unwrap_or(rest.len()).max(1));
            tokens.extend((first > ' ').then(|| Token { keyword: text.to_ascii_uppercase(), text: text.to_owned() }));
            after
        };
    }
    tokens
}

/// The content of the quotes at the start of `text`, and what follows them.
fn unquote(text: &str, quote: char, has_escapes: bool) -> (String, &str) {
    let (mut content, mut rest) = (String::new(), text.chars());
    rest.next();
    while let Some(character) = rest.next().filter(|it| *it != quote || rest.as_str().starts_with(quote)) {
        let is_escape = character == quote || character == '\\' && has_escapes;
        content.extend(if is_escape { rest.next() } else { Some(character) });
    }
    (content, rest.as_str())
}

pub(super) fn keywords(tokens: &[Token]) -> Vec<&str> {
    tokens.iter().map(|token| token.keyword.as_str()).collect()
}

pub(super) fn skip<'a>(tokens: &'a [Token], keywords: &[&str]) -> &'a [Token] {
    tokens.split_at(tokens.iter().take_while(|token| keywords.contains(&token.keyword.as_str())).count()).1
}

/// Splits at the commas outside parentheses.
pub(super) fn split(tokens: &[Token]) -> impl Iterator<Item = &[Token]> {
    let mut depth = 0;
    tokens.split(move |token| {
        depth += i32::from(token.keyword == "(") - i32::from(token.keyword == ")");
        depth == 0 && token.keyword == ","
    })
}

/// Whether the tokens declare a foreign key that deletes rows of its own table, or changes one of these columns.
fn has_cascade(tokens: &[Token], columns: &[String]) -> bool {
    let words = keywords(tokens);
    let changes_column = |action: usize| {
        let before = tokens.iter().take(action).rev().skip_while(|token| token.keyword != "REFERENCES").skip(1);
        before
            .take_while(|token| token.keyword != "(")
            .any(|name| columns.iter().any(|it| is_same_name(it, &name.text)))
    };
    words.windows(3).enumerate().any(|(index, words)| match words {
        ["ON", "DELETE", "CASCADE"] => true,
        ["ON", "DELETE" | "UPDATE", "CASCADE" | "SET"] => changes_column(index),
        _ => false,
    })
}

impl Watched {
    pub(super) fn is_database(&self, name: &str) -> bool {
        name == self.database || self.ignores_case && is_same_name(name, &self.database)
    }

    pub(super) fn is_table(&self, database: &str, name: &str) -> bool {
        self.is_database(database) && (name == self.table || self.ignores_case && is_same_name(name, &self.table))
    }

    /// The line of `SHOW CREATE TABLE` with a foreign key that changes what is captured.
    pub(super) fn cascade<'a>(&self, definition: &'a str) -> Option<&'a str> {
        let mut columns = self.columns.clone();
        // A generated column changes with the columns of its expression, and only earlier ones of those are generated.
        for line in definition.lines().rev().filter(|line| line.contains(" GENERATED ALWAYS AS ")) {
            let mut names = tokenize(line).into_iter().filter(|token| token.keyword.is_empty()).map(|token| token.text);
            if names.next().is_some_and(|name| columns.iter().any(|column| is_same_name(column, &name))) {
                columns.extend(names);
            }
        }
        definition.lines().find(|line| !self.ignores_cascades && has_cascade(&tokenize(line), &columns))
    }

    pub(super) fn effect(&self, Statement { database, tokens, .. }: &Statement<'_>) -> Effect {
        let tokens = Vec::from_iter(tokens.iter().filter(|token| token.keyword != STRING).cloned());
        let words = keywords(&tokens);
        let from = |index: usize| tokens.get(index..).unwrap_or_default();
        let is_named = |tokens: &[Token]| match tokens {
            [database, dot, table, ..] if dot.keyword == "." => self.is_table(&database.text, &table.text),
            [table, ..] => self.is_table(database, &table.text),
            [] => false,
        };
        let follows = |accepts: &dyn Fn(&str) -> bool| {
            (1..).zip(&words).any(|(next, word)| accepts(word) && is_named(from(next)))
        };
        let is_mentioned = || follows(&|word| word != ".");
        // `RENAME TABLE` lists old and new names in turn, and applies the pairs in their order.
        let is_last_target = || {
            let names = from(2).split(|token| matches!(token.keyword.as_str(), "," | "TO"));
            names.enumerate().filter(|(_, name)| is_named(name)).last().is_some_and(|(index, _)| index % 2 == 1)
        };
        let unlogged = |what: &str| Effect::Unlogged(what.to_owned());
        let as_statement = || {
            unlogged(
                "a change was logged without binlog_format=ROW, which CDC requires; set it on \
            the MySQL server and in every session",
            )
        };
        match words.as_slice() {
            ["TRUNCATE", ..] if is_mentioned() => Effect::Truncated,
            ["RENAME", "TABLE" | "TABLES", ..] if is_last_target() => Effect::Replaced,
            ["DROP" | "RENAME", "TABLE" | "TABLES", ..] if is_mentioned() => {
                unlogged("the table was dropped or renamed")
            }
            ["DROP", "DATABASE" | "SCHEMA", ..] if from(2).iter().any(|name| self.is_database(&name.text)) => {
                unlogged("the database was dropped")
            }
            ["DROP", "INDEX", ..] if is_mentioned() => Effect::Altered,
            ["ALTER", "TABLE", ..]
                if is_named(from(2)) && !self.ignores_cascades && has_cascade(&tokens, &self.columns) =>
            {
                Effect::Cascades
            }
            ["ALTER", "TABLE", _, rest @ ..] if is_named(from(2)) => {
                self.alteration(from(if rest.first() == Some(&".") { 5 } else { 3 }))
            }
            ["ALTER", "TABLE", ..] if follows(&|word| word == "TABLE") => {
                unlogged("the table was exchanged with a partition")
            }
            ["INSERT" | "REPLACE", ..]
                if is_named(skip(from(1), &["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "IGNORE", "INTO"])) =>
            {
                as_statement()
            }
            ["UPDATE" | "DELETE" | "WITH" | "LOAD", ..] if is_mentioned() => as_statement(),
            _ => Effect::None,
        }
    }

    /// The captured columns to which an `ALTER TABLE` gives a new definition, each with the keywords from its type on.
    pub(super) fn redefinitions<'a>(&self, tokens: &'a [Token]) -> Vec<(&'a str, Vec<&'a str>)> {
        let redefinition = |(index, token): (usize, &Token)| {
            let name_count = match token.keyword.as_str() {
                "MODIFY" => 1,
                "CHANGE" => 2,
                _ => return None,
            };
            let clause = split(skip(tokens.get(index + 1..)?, &["COLUMN"])).next()?;
            let name = clause.first().filter(|name| self.columns.iter().any(|it| is_same_name(it, &name.text)))?;
            Some((name.text.as_str(), keywords(clause.get(name_count..)?)))
        };
        tokens.iter().enumerate().filter_map(redefinition).collect()
    }

    /// Whether an `ALTER TABLE` gives a captured column or the key a new definition, which can change rows without changing a type.
    pub(super) fn redefines_column(&self, tokens: &[Token]) -> bool {
        !self.redefinitions(tokens).is_empty()
            || tokens.iter().any(|token| token.keyword == "CONVERT" || token.text.eq_ignore_ascii_case("PRIMARY"))
    }

    /// `clauses` follow the table's name in `ALTER TABLE`.
    fn alteration(&self, clauses: &[Token]) -> Effect {
        for clause in clauses.split(|token| token.keyword == ",") {
            let names = skip(clause, &["DROP", "CHANGE", "RENAME", "COLUMN"]);
            let is_at =
                |index: usize, column: &str| names.get(index).is_some_and(|name| is_same_name(&name.text, column));
            let column = self.columns.iter().find(|column| is_at(0, column));
            return Effect::Unlogged(match (keywords(clause).as_slice(), column) {
                (["DROP" | "TRUNCATE", "PARTITION", ..], _) => return Effect::Truncated,
                (["EXCHANGE" | "DISCARD" | "IMPORT", "PARTITION" | "TABLESPACE", ..], _) => {
                    "the table's files were replaced by an EXCHANGE, DISCARD or IMPORT of a partition or \
                     tablespace"
                        .to_owned()
                }
                (["DROP" | "RENAME", "INDEX" | "KEY" | "PRIMARY" | "FOREIGN" | "CHECK" | "CONSTRAINT", ..], _)
                | (["RENAME", "COLUMN", ..], None) => continue,
                (["CHANGE", ..], Some(column)) if is_at(1, column) => continue,
                (["DROP" | "CHANGE", ..] | ["RENAME", "COLUMN", ..], Some(column)) => {
                    format!("the column `{column}` was dropped or renamed")
                }
                (["RENAME", ..], _) => "the table was renamed".to_owned(),
                _ => continue,
            });
        }
        Effect::Altered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_judged_by_their_effect_on_the_table() {
        let columns = vec!["v".to_owned(), "key".to_owned()];
        let watched = Watched {
            database: "shop".to_owned(),
            table: "t".to_owned(),
            columns,
            ignores_case: false,
            ignores_cascades: false,
        };
        for (database, statement, expected) in [
            ("shop", "truncate t", "Truncated"),
            ("", "/* it's */ TRUNCATE -- x\n TABLE # y\n `shop` . \"t\"", "Truncated"),
            ("shop", "/*!40000 TRUNCATE */ t", "Truncated"),
            ("shop", "ALTER TABLE t ALGORITHM = INPLACE, DROP PARTITION p", "Truncated"),
            ("other", "TRUNCATE t", "None"),
            ("shop", "TRUNCATE other.t", "None"),
            ("shop", "TRUNCATE `t``` /* t */", "None"),
            ("shop", "TRUNCATE T", "None"),
            ("shop", "TRUNCATE té", "None"),
            ("shop", "DROP TEMPORARY TABLE t", "None"),
            ("shop", "CREATE TABLE u LIKE t", "None"),
            ("shop", "ALTER TABLE u ADD FOREIGN KEY (v) REFERENCES t (v) ON DELETE CASCADE", "None"),
            ("shop", "REPLACE INTO checksums SELECT COUNT(*) FROM t", "None"),
            (
                "shop",
                "ALTER TABLE t ADD w int COMMENT 'a\\', DROP v', DROP KEY v, CHANGE v V bigint, RENAME COLUMN x TO y",
                "Altered",
            ),
            ("shop", "DROP TABLE IF EXISTS `u`,`t` /* generated by server */", "dropped"),
            ("shop", "RENAME TABLE t TO old, new TO t", "Replaced"),
            ("", "rename /* gh-ost */ table `shop`.`t` to `shop`.`_t_del`, `shop`.`_t_gho` to `shop`.`t`", "Replaced"),
            ("shop", "RENAME TABLE new TO t, t TO old", "renamed"),
            ("shop", "RENAME TABLE t TO other.t", "renamed"),
            ("shop", "/*/ DROP */ TRUNCATE t; --", "Truncated"),
            ("shop", "ALTER TABLE t RENAME u", "renamed"),
            ("", "DROP SCHEMA IF EXISTS shop", "database"),
            ("", "ALTER TABLE shop.t DROP V, ADD v int", "`v`"),
            ("shop", "ALTER TABLE t ADD w int, RENAME COLUMN `key` TO x", "`key`"),
            ("shop", "ALTER TABLE t CHANGE COLUMN v w int", "`v`"),
            ("shop", "ALTER TABLE u EXCHANGE PARTITION p WITH TABLE t", "exchanged"),
            ("shop", "ALTER TABLE t IMPORT TABLESPACE", "replaced"),
            ("shop", "ALTER TABLE t ADD FOREIGN KEY (v) REFERENCES u (v) ON DELETE SET NULL", "Cascades"),
            ("shop", "ALTER TABLE t ADD FOREIGN KEY (w) REFERENCES u (v) ON DELETE CASCADE", "Cascades"),
            (
                "shop",
                "ALTER TABLE t ADD FOREIGN KEY v (w) REFERENCES u (v) ON UPDATE CASCADE ON DELETE SET NULL",
                "Altered",
            ),
            ("shop", "INSERT IGNORE t VALUES (1)", "binlog_format"),
            ("shop", "UPDATE u JOIN t SET v = '", "binlog_format"),
        ] {
            let effect = format!("{:?}", watched.effect(&Statement::new(database, statement, SqlMode::empty())));
            assert!(effect.contains(expected), "{statement}: {effect}");
        }
        let clauses = [
            "ADD w int, MODIFY COLUMN `v` char(9)",
            "CHANGE V v int",
            "CONVERT TO CHARSET ascii",
            "MODIFY w int",
            "DROP INDEX `PRIMARY`",
        ];
        assert_eq!(
            clauses.map(|it| watched.redefines_column(&tokenize(&format!("ALTER TABLE t {it}")))),
            [true, true, true, false, true]
        );
    }
}
