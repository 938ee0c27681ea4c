//! What a statement that the log has as text does to the captured table.
//!
//! The log has any DDL of any client, which no available parser accepts completely. Keywords and names are enough here.

use crate::mysql::table::is_same_name;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    /// The definition has to be checked again.
    Altered,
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

pub(super) struct Token {
    /// In upper case. Empty for a quoted name.
    pub(super) keyword: String,
    pub(super) text: String,
}

/// Drops comments. The server executes the content of `/*!80000 … */`.
pub(super) fn tokenize(mut rest: &str) -> Vec<Token> {
    let is_word = |it: char| it.is_ascii_alphanumeric() || !it.is_ascii() || it == '_' || it == '$';
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next() {
        let after = |end| rest.split_once(end).map_or("", |(_, after)| after);
        rest = if let Some(content) = rest.strip_prefix("/*!") {
            content.trim_start_matches(|it: char| it.is_ascii_digit())
        } else if rest.starts_with("/*") || rest.starts_with("*/") {
            after("*/")
        } else if first == '#' || rest.strip_prefix("--").is_some_and(|it| it.starts_with(char::is_whitespace)) {
            after("\n")
        } else if matches!(first, '`' | '"' | '\'') {
            let (text, after) = unquote(rest, first);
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
fn unquote(text: &str, quote: char) -> (String, &str) {
    let (mut content, mut rest) = (String::new(), text.chars());
    rest.next();
    while let Some(character) = rest.next().filter(|it| *it != quote || rest.as_str().starts_with(quote)) {
        let is_escape = character == quote || character == '\\' && quote != '`';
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

    /// `database` is the default of the statement's session.
    pub(super) fn effect(&self, database: &str, statement: &str) -> Effect {
        let mut tokens = tokenize(statement);
        tokens.retain(|token| token.keyword != STRING);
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
        let unlogged = |what: &str| Effect::Unlogged(what.to_owned());
        let as_statement = || {
            unlogged(
                "a change was logged without binlog_format=ROW, which CDC requires; set it on \
            the MySQL server and in every session",
            )
        };
        match words.as_slice() {
            ["TRUNCATE", ..] if is_mentioned() => Effect::Truncated,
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

    /// Whether an `ALTER TABLE` gives a captured column or the key a new definition, which can change rows without changing a type.
    pub(super) fn redefines_column(&self, statement: &str) -> bool {
        let tokens = tokenize(statement);
        tokens.iter().enumerate().any(|(index, token)| match token.keyword.as_str() {
            "MODIFY" | "CHANGE" => skip(tokens.get(index + 1..).unwrap_or_default(), &["COLUMN"])
                .first()
                .is_some_and(|name| self.columns.iter().any(|column| is_same_name(column, &name.text))),
            keyword => keyword == "CONVERT" || token.text.eq_ignore_ascii_case("PRIMARY"),
        })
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
            ("shop", "RENAME TABLE t TO old, new TO t", "renamed"),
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
            let effect = format!("{:?}", watched.effect(database, statement));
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
            clauses.map(|it| watched.redefines_column(&format!("ALTER TABLE t {it}"))),
            [true, true, true, false, true]
        );
    }
}
