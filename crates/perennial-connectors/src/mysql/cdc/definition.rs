//! The columns of the table at a position of the log.
//!
//! By default the log has neither the names of columns nor the labels of `ENUM` and `SET`. The server's catalog may be several
//! `ALTER TABLE` statements ahead of the source, so the source applies each statement to a list of its own. It
//! checks the result against the catalog in `stream/lookahead.rs`.

use perennial::Record;

use super::statement::{STRING, Token, keywords, skip, split, tokenize};
use crate::mysql::table::is_same_name;

/// What `ADD` and `DROP` can name instead of a column. These words are reserved.
const NOT_COLUMNS: [&str; 9] =
    ["INDEX", "KEY", "FULLTEXT", "SPATIAL", "CONSTRAINT", "PRIMARY", "UNIQUE", "FOREIGN", "CHECK"];

#[derive(Clone, Debug, PartialEq, Record)]
pub(super) struct Definition {
    /// In the order of the table.
    pub(super) columns: Vec<DefinedColumn>,
}

#[derive(Clone, Debug, PartialEq, Record)]
pub(super) struct DefinedColumn {
    pub(super) name: String,
    /// Of an `ENUM` or `SET`. Empty if they are not known for certain.
    pub(super) labels: Vec<String>,
}

enum Place<'a> {
    /// The end of the table for a new column, and the old place for a changed one.
    Default,
    First,
    After(&'a str),
}

impl Definition {
    /// From the names and types of `SHOW COLUMNS`, which escapes control characters and has `?` for characters of four bytes.
    pub(super) fn new(columns: Vec<[String; 2]>) -> Self {
        let define = |[name, ty]: [String; 2]| {
            let labels = labels(&tokenize(&ty)).filter(|_| !ty.contains(['?', '\\'])).unwrap_or_default();
            DefinedColumn { name, labels }
        };
        Self { columns: columns.into_iter().map(define).collect() }
    }

    pub(super) fn labels_of(&self, name: &str) -> &[String] {
        self.columns.iter().find(|column| is_same_name(&column.name, name)).map_or(&[], |column| &column.labels)
    }

    /// Whether both find these columns in the same places of a row, and with the same labels as far as both know them.
    pub(super) fn agrees_with(&self, other: &Self, names: &[String]) -> bool {
        let agrees = |name: &String| {
            let [own, others] = [self, other].map(|it| it.columns.iter().position(|it| is_same_name(&it.name, name)));
            let labels = [self, other].map(|it| it.labels_of(name));
            own == others && (labels.iter().any(|it| it.is_empty()) || labels.first() == labels.last())
        };
        self.columns.len() == other.columns.len() && names.iter().all(agrees)
    }

    /// The definition after a statement on the table. None if the statement does not fit. `latest` is the server's present definition.
    pub(super) fn altered(&self, tokens: &[Token], latest: &Self) -> Option<Self> {
        let clauses = match keywords(tokens).as_slice() {
            ["ALTER", "TABLE", _, ".", ..] => tokens.get(5..)?,
            ["ALTER", "TABLE", ..] => tokens.get(3..)?,
            _ => &[],
        };
        // As in the server, clauses name columns by their old names, and columns move after all other changes.
        let index = |name: &Token| self.columns.iter().position(|column| is_same_name(&column.name, &name.text));
        let (mut kept, mut placed) = (Vec::from_iter(self.columns.iter().cloned().map(Some)), Vec::new());
        let is_column = |tokens: &[Token]| tokens.first().is_some_and(|it| !NOT_COLUMNS.contains(&it.keyword.as_str()));
        for clause in split(without_partitioning(clauses)) {
            let Some((verb, rest)) = clause.split_first() else { continue };
            match (verb.keyword.as_str(), skip(rest, &["COLUMN"])) {
                (_, named) if !is_column(named) => {}
                ("ADD", [open, list @ .., _]) if open.keyword == "(" => {
                    for column in split(list).filter(|tokens| is_column(tokens)) {
                        placed.push(latest.parse(column)?);
                    }
                }
                ("ADD", column) => placed.push(latest.parse(column)?),
                ("DROP", [name, ..]) => *kept.get_mut(index(name)?)? = None,
                ("RENAME", [old, _, new]) if rest.first()?.keyword == "COLUMN" => {
                    kept.get_mut(index(old)?)?.as_mut()?.name.clone_from(&new.text);
                }
                ("CHANGE", [old, column @ ..]) | ("MODIFY", column @ [old, ..]) => {
                    let (column, place) = latest.parse(column)?;
                    *kept.get_mut(index(old)?)? = Some(column.clone());
                    placed.extend((!matches!(place, Place::Default)).then_some((column, place)));
                }
                _ => {}
            }
        }
        let mut columns = Vec::from_iter(kept.into_iter().flatten());
        for (column, place) in placed {
            columns.retain(|other| !is_same_name(&other.name, &column.name));
            let index = match place {
                Place::Default => columns.len(),
                Place::First => 0,
                Place::After(name) => columns.iter().position(|other| is_same_name(&other.name, name))? + 1,
            };
            columns.insert(index, column);
        }
        Some(Self { columns })
    }

    /// Parses a column of a statement. Its labels are in the client's character set, so they count only if this definition has them too.
    fn parse<'a>(&self, tokens: &'a [Token]) -> Option<(DefinedColumn, Place<'a>)> {
        let (name, rest) = tokens.split_first()?;
        let place = match rest {
            [.., after, other] if after.keyword == "AFTER" => Place::After(&other.text),
            [.., first] if first.keyword == "FIRST" => Place::First,
            _ => Place::Default,
        };
        let known = self.labels_of(&name.text);
        let labels = labels(rest).filter(|labels| labels.iter().all(|label| known.contains(label))).unwrap_or_default();
        Some((DefinedColumn { name: name.text.clone(), labels }, place))
    }
}

/// Of a type that begins with `ENUM` or `SET`, if they are plain strings.
fn labels(ty: &[Token]) -> Option<Vec<String>> {
    let ["ENUM" | "SET", "(", ..] = keywords(ty).as_slice() else { return None };
    let list = ty.get(2..)?.split(|token| token.keyword == ")").next()?;
    let label = |tokens: &[Token]| match tokens {
        [label] if matches!(label.keyword.as_str(), "" | STRING) => Some(label.text.trim_end_matches(' ').to_owned()),
        _ => None,
    };
    split(list).map(label).collect()
}

/// Options of partitions follow the last clause without a comma.
fn without_partitioning(tokens: &[Token]) -> &[Token] {
    let words = keywords(tokens);
    let start = words.windows(2).position(|words| matches!(words, ["PARTITION", _] | ["REMOVE", "PARTITIONING"]));
    tokens.split_at(start.unwrap_or(tokens.len())).0
}

#[cfg(test)]
mod tests {
    use mysql_async::consts::SqlMode;

    use super::*;
    use crate::mysql::cdc::statement::Statement;

    #[test]
    fn statements_change_names_and_labels() {
        let of =
            |ty: &str| Definition::new([["a", "int"], ["b", "int"], ["e", ty]].map(|it| it.map(str::to_owned)).into());
        let (before, latest) = (of("enum('x','y')"), of("enum('y','it''s','x')"));
        for (clauses, expected) in [
            ("ADD c decimal(5, 2) DEFAULT 1 COMMENT 'first', ADD COLUMN `d` int FIRST", "d a b e:x:y c"),
            ("ADD (c int, INDEX (a, b), d int), ADD UNIQUE u (a), DROP KEY b, RENAME INDEX a TO b", "a b e:x:y c d"),
            ("ADD first int AFTER a, ADD after int AFTER first REMOVE PARTITIONING", "a first after b e:x:y"),
            ("DROP A, ADD a text PARTITION BY KEY (b, e)", "b e:x:y a"),
            ("CHANGE a b int, RENAME COLUMN b TO a, ALTER COLUMN e DROP DEFAULT", "b a e:x:y"),
            ("ADD c int AFTER a, MODIFY a int AFTER e", "c b e:x:y a"),
            ("MODIFY e ENUM('y', \"x \", 'it''s') NOT NULL FIRST", "e:y:x:it's a b"),
            ("MODIFY e ENUM('y', 'unknown')", "a b e"),
            ("MODIFY e ENUM(x'78')", "a b e"),
            ("ADD c int AFTER a; -- ticket", "a c b e:x:y"),
            ("ADD c int FIRST --", "c a b e:x:y"),
            ("ADD c int FIRST /*/ ; */ ;# x", "c a b e:x:y"),
            ("DROP missing", ""),
        ] {
            let after = before.altered(&tokenize(&format!("alter table shop.t {clauses}")), &latest);
            let columns = after.into_iter().flat_map(|after| after.columns);
            let shown = columns.map(|column| [vec![column.name], column.labels].concat().join(":"));
            assert_eq!(Vec::from_iter(shown).join(" "), expected, "{clauses}");
        }
        assert!(of("enum('?')").labels_of("e").is_empty());
    }

    #[test]
    fn the_mode_of_a_statement_decides_where_its_quotes_end() {
        let before = Definition::new(vec![["a".to_owned(), "int".to_owned()]]);
        for (mode, clauses, expected) in [
            (SqlMode::empty(), r"ADD b int COMMENT 'C:\' FIRST'", "a b"),
            (SqlMode::MODE_NO_BACKSLASH_ESCAPES, r"ADD b int COMMENT 'C:\' FIRST", "b a"),
            (SqlMode::MODE_ANSI_QUOTES, r#"ADD "b\" int FIRST"#, r"b\ a"),
        ] {
            let statement = Statement::new("shop", &format!("ALTER TABLE t {clauses}"), mode);
            let after = before.altered(&statement.tokens, &before).unwrap();
            assert_eq!(Vec::from_iter(after.columns.into_iter().map(|column| column.name)).join(" "), expected);
        }
    }
}
