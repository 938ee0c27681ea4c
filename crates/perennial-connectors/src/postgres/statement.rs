//! The statements that write a batch. Each has one parameter: the records as a JSON array.

use std::collections::BTreeMap;

use crate::upsert_key::COLLISION;

/// Where rows go.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Table {
    /// As SQL names it, such as `shop.visits`.
    pub(super) name: String,
    pub(super) columns: Vec<String>,
    /// Columns that identify a row. Without, every record is a row more.
    pub(super) key: Vec<String>,
    /// The columns of the key in which different texts can be equal, by their type or collation.
    pub(super) loose_key: Vec<String>,
    /// Columns of `json` or `jsonb`, with that type, whose records have the text of the document as a string.
    pub(super) documents: BTreeMap<String, String>,
}

/// The field that marks a row as deleted. No column can have this name.
pub(super) const DELETED: &str = "";

/// The alias of a parsed record. A column of the same name would hide it.
const FIELDS: &str = "perennial_record";

/// The server truncates a longer name in a statement but not in JSON, so the column would be NULL.
const NAME_BYTES_MAX: usize = 63;

impl Table {
    /// What is wrong with it, as far as the program can tell.
    pub(super) fn check(&self) -> Result<(), String> {
        if !is_postgres_table_name(&self.name) {
            return Err(format!(
                "`{}` is not a table name such as visits, shop.visits or shop.\"Page views\"",
                self.name
            ));
        }
        let is_invalid = |column: &&String| !(1..=NAME_BYTES_MAX).contains(&column.len()) || column.contains('\0');
        if let Some(column) = self.columns.iter().find(is_invalid) {
            return Err(format!("`{column}` is not a column name: it needs 1 to {NAME_BYTES_MAX} bytes, and no NUL"));
        }
        if self.columns.is_empty() {
            return Err(format!("no columns of {} are specified", self.name));
        }
        match self.key.iter().find(|column| !self.columns.contains(column)) {
            Some(column) => Err(format!("the key column `{column}` is not one of the columns that the sink writes")),
            None => Ok(()),
        }
    }

    /// Adds a row for each record. With a key it replaces the row that has the same.
    pub(super) fn insert(&self) -> String {
        self.insert_from(&format!("{} AS new", self.records()), &self.latest())
    }

    /// Makes the table equal to the result of these batches, a subquery with the columns `part` and `records`.
    pub(super) fn replace(&self, batches: &str) -> [String; 2] {
        let (name, nulls) = (&self.name, self.nulls());
        let records = format!("{batches} AS batch, json_populate_recordset({nulls}, batch.records::json) AS new");
        let latest = self
            .latest_of(&format!("{batches} AS batch, json_array_elements(batch.records::json)"), "batch.part DESC, ");
        let mut delete = format!("DELETE FROM {name} AS old");
        if !self.key.is_empty() {
            delete += &format!(
                " WHERE NOT EXISTS (SELECT FROM {latest} WHERE NOT latest.deleted AND {})",
                self.has_same_key()
            );
        }
        [delete, self.insert_from(&records, &latest)]
    }

    /// Reads `latest` if the table has a key, and `records` otherwise.
    fn insert_from(&self, records: &str, latest: &str) -> String {
        let Self { name, columns, key, .. } = self;
        let alias = if self.loose_key.is_empty() { "" } else { " AS existing" };
        let into = format!("INSERT INTO {name}{alias} ({})", list(columns, |column| column));
        if key.is_empty() {
            return format!("{into} SELECT {} FROM {records}", self.values("new"));
        }
        let values = self.values("(latest.fields)");
        let others: Vec<_> = columns.iter().filter(|column| !key.contains(column)).cloned().collect();
        let update = |columns: &[String]| {
            format!("UPDATE SET {}", list(columns, |column| format!("{column} = excluded.{column}")))
        };
        let action = match (others.is_empty(), self.loose_key.is_empty()) {
            (true, true) => "NOTHING".to_owned(),
            (false, true) => update(&others),
            (true, false) => format!("{} WHERE NOT {}", update(key), self.guard()),
            (false, false) => format!("{} WHERE {}", update(&others), self.guard()),
        };
        let key = list(key, |column| column);
        format!("{into} SELECT {values} FROM {latest} WHERE NOT latest.deleted ON CONFLICT ({key}) DO {action}")
    }

    /// A condition that is true if the row of a conflict has exactly the key of the upsert. Otherwise a cast fails, and names both keys.
    fn guard(&self) -> String {
        let texts = |row: &str| list(&self.loose_key, |column| exact(&format!("{row}.{column}")));
        let (existing, new) = (texts("existing"), texts("excluded"));
        let start = literal(&format!("{COLLISION}{} has the key (", self.name));
        format!(
            "CASE WHEN ({existing}) = ({new}) THEN true \
             ELSE ({start} || concat_ws(', ', {existing}) || '), and an upsert has (' || concat_ws(', ', {new}) || ')')::boolean END"
        )
    }

    /// Adds a row for each record that the table does not have yet. No two rows have the same `unique` columns.
    pub(super) fn insert_missing(&self, unique: &[String]) -> String {
        let Self { name, columns, .. } = self;
        let same =
            columns.iter().map(|column| match (unique.contains(column), quoted(column), self.value("new", column)) {
                (true, old, new) => format!("old.{old} = {new}"),
                // Not every type can be compared, and the same document may be written in several ways.
                (false, old, new) => format!("to_jsonb(old.{old}) IS NOT DISTINCT FROM to_jsonb({new})"),
            });
        let (names, same) = (list(columns, |column| column), same.collect::<Vec<_>>().join(" AND "));
        let (values, records) = (self.values("new"), self.records());
        format!(
            "INSERT INTO {name} ({names}) SELECT {values} FROM {records} AS new \
             WHERE NOT EXISTS (SELECT FROM {name} AS old WHERE {same})"
        )
    }

    /// Removes the rows whose newest record of the batch says so.
    pub(super) fn delete(&self) -> String {
        let (name, latest, same) = (&self.name, self.latest(), self.has_same_key());
        format!("DELETE FROM {name} AS old USING {latest} WHERE latest.deleted AND {same}")
    }

    fn has_same_key(&self) -> String {
        let same = |column: &String| format!("old.{} = {}", quoted(column), self.value("(latest.fields)", column));
        let same_text = |column: &String| {
            format!("{} = {}", exact(&format!("old.{}", quoted(column))), exact(&self.value("(latest.fields)", column)))
        };
        Vec::from_iter(self.key.iter().map(same).chain(self.loose_key.iter().map(same_text))).join(" AND ")
    }

    /// Makes rows and drops them.
    pub(super) fn check_values(&self) -> String {
        let casts = self.documents.keys().map(|column| format!(", count({})", self.value("new", column)));
        format!("SELECT count(*){} FROM {} AS new", String::from_iter(casts), self.records())
    }

    /// A row of nulls. If the row itself were null, the server would check the domains of the columns that a record lacks.
    fn nulls(&self) -> String {
        format!("ROW((NULL::{0}).*)::{0}", self.name)
    }

    fn records(&self) -> String {
        format!("json_populate_recordset({}, $1::json)", self.nulls())
    }

    fn value(&self, record: &str, column: &str) -> String {
        let field = format!("{record}.{}", quoted(column));
        self.documents.get(column).map_or_else(|| field.clone(), |ty| format!("({field} #>> '{{}}')::{ty}"))
    }

    fn values(&self, record: &str) -> String {
        Vec::from_iter(self.columns.iter().map(|column| self.value(record, column))).join(", ")
    }

    /// The last record of each key: a statement can write a row only once. All sinks write in the order of the keys, so that two of them do
    /// not wait for each other.
    fn latest(&self) -> String {
        self.latest_of("json_array_elements($1::json)", "")
    }

    fn latest_of(&self, elements: &str, batch_order: &str) -> String {
        let field = |column: &String| format!("{FIELDS}.{}", quoted(column));
        let texts = self.loose_key.iter().map(|column| exact(&field(column)));
        let (nulls, key) = (self.nulls(), Vec::from_iter(self.key.iter().map(field).chain(texts)).join(", "));
        format!(
            "(SELECT DISTINCT ON ({key}) {FIELDS} AS fields, record.value ->> '{DELETED}' IS NOT NULL AS deleted \
             FROM {elements} WITH ORDINALITY AS record (value, number), \
             json_populate_record({nulls}, record.value) AS {FIELDS} ORDER BY {key}, {batch_order}record.number DESC) AS latest"
        )
    }
}

/// A value as text that equals only itself.
fn exact(value: &str) -> String {
    format!("{value}::text COLLATE \"C\"")
}

/// Whether a text is up to three identifiers separated by dots, and can therefore be put into a statement as it is.
pub fn is_postgres_table_name(name: &str) -> bool {
    let mut rest = name;
    for _ in 0..3 {
        let Some(after) = skip_identifier(rest.trim_ascii_start()).map(str::trim_ascii_start) else { return false };
        let Some(next) = after.strip_prefix('.') else { return after.is_empty() && !name.contains('\0') };
        rest = next;
    }
    false
}

/// What follows the plain or quoted identifier that a text begins with.
fn skip_identifier(text: &str) -> Option<&str> {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
    if text.starts_with(is_letter) {
        return Some(text.trim_start_matches(|c: char| is_letter(c) || c.is_ascii_digit() || c == '$'));
    }
    let mut rest = text;
    // A doubled quote reads as two quoted pieces in a row.
    while let Some(inside) = rest.strip_prefix('"') {
        rest = inside.split_once('"')?.1;
    }
    (text.len() - rest.len() > 2).then_some(rest)
}

pub(super) fn list<S: Into<String>>(columns: &[String], write: impl Fn(String) -> S) -> String {
    let all: Vec<String> = columns.iter().map(|column| write(quoted(column)).into()).collect();
    all.join(", ")
}

/// The name as it is, whatever is in it.
pub(super) fn quoted(column: &str) -> String {
    format!("\"{}\"", column.replace('"', "\"\""))
}

/// A string constant that does not depend on `standard_conforming_strings`.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(columns: &[&str], key: &[&str]) -> Table {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        Table { name: "shop.visits".to_owned(), columns: owned(columns), key: owned(key), ..Table::default() }
    }

    #[test]
    fn a_record_is_a_row_more_or_replaces_the_row_with_its_key() {
        assert_eq!(
            table(&["page", "a\"b"], &[]).insert(),
            "INSERT INTO shop.visits (\"page\", \"a\"\"b\") SELECT new.\"page\", new.\"a\"\"b\" \
             FROM json_populate_recordset(ROW((NULL::shop.visits).*)::shop.visits, $1::json) AS new"
        );
        let conflict = |table: Table| table.insert().split_once(" ON CONFLICT ").unwrap().1.to_owned();
        assert_eq!(
            conflict(table(&["a", "b", "c"], &["a"])),
            "(\"a\") DO UPDATE SET \"b\" = excluded.\"b\", \"c\" = excluded.\"c\""
        );
        assert_eq!(conflict(table(&["a", "b"], &["a", "b"])), "(\"a\", \"b\") DO NOTHING");
    }

    #[test]
    fn names_are_validated() {
        let is_valid = |name: &str| Table { name: name.to_owned(), ..table(&["a"], &[]) }.check().is_ok();
        for name in ["t", "Shop.größe_1$", "db . shop.t", r#""a.b"."say ""hi""; --""#] {
            assert!(is_valid(name), "{name}");
        }
        for name in [
            "",
            "page views",
            "page-views",
            "1t",
            "t;",
            "t --",
            "t (a)",
            "t.",
            "a.b.c.d",
            "\"t",
            "\"\"",
            "\"a\"b",
            "\"\0\"",
        ] {
            assert!(!is_valid(name), "{name}");
        }
        for column in ["", "a\0", &"é".repeat(32)] {
            assert!(table(&[column], &[]).check().is_err(), "{column}");
        }
    }
}
