//! Finds the field id of each declared column: the column that has its name, or else the one that had it before a rename.

use std::collections::{BTreeMap, BTreeSet};

use super::schema::{Field, Primitive, Schema, Type};

/// The job's name for each field that it writes, by field id. Nested fields have their own name, not a path.
pub(super) type ColumnNames = BTreeMap<i32, String>;

/// Why the columns of a job do not fit a table.
#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("it has no column `{0}`; declare its present name, remove it from the job, or add it to the table")]
    Unknown(String),
    #[error(
        "its column `{0}` is required, but the job does not write it; make the column optional, or add it to the job"
    )]
    Missing(String),
    #[error(
        "the column that this job writes as `{name}` was renamed to `{renamed}`, and another column would get its values. Rename the \
         columns back, or declare `{renamed}` in the job"
    )]
    Reassigned { name: String, renamed: String },
    #[error(
        "the column that this job writes as `{name}` was renamed to `{renamed}`, and would also get the values of another column. Rename \
         the columns back, or declare their present names in the job"
    )]
    WrittenTwice { name: String, renamed: String },
    #[error("its column `{0}` has a default value that is not primitive; add the column to the job")]
    NestedDefault(String),
    #[error("its column `{column}` has the type {stored}, but the job writes {declared}")]
    Type { column: String, stored: String, declared: String },
}

/// `former` has the names that field ids are known to have had.
pub(super) fn resolve(
    declared: &[Field],
    schema: &Schema,
    former: &BTreeSet<(i32, String)>,
) -> Result<ColumnNames, Mismatch> {
    let mut resolver = Resolver { former, existing: schema.field_ids(), names: ColumnNames::new() };
    resolver.fields(declared, &schema.fields, "")?;
    Ok(resolver.names)
}

struct Resolver<'a> {
    former: &'a BTreeSet<(i32, String)>,
    existing: BTreeSet<i32>,
    names: ColumnNames,
}

impl Resolver<'_> {
    /// `parent` is the path of the enclosing struct with a final dot. Nulls in required columns are found row by row.
    fn fields(&mut self, declared: &[Field], stored: &[Field], parent: &str) -> Result<(), Mismatch> {
        for field in declared {
            let path = format!("{parent}{}", field.name);
            let column = stored.iter().find(|column| column.name == field.name);
            let Some(column) = column.or_else(|| self.renamed(&field.name, stored)) else {
                return Err(Mismatch::Unknown(path));
            };
            let is_claimed =
                self.names.contains_key(&column.id) || declared.iter().any(|other| other.name == column.name);
            if column.name != field.name && is_claimed {
                return Err(Mismatch::WrittenTwice { name: path, renamed: column.name.clone() });
            }
            self.names.insert(column.id, field.name.clone());
            self.nested(&field.ty, &column.ty, &path)?;
        }
        for column in stored.iter().filter(|column| !self.names.contains_key(&column.id)) {
            let path = || format!("{parent}{}", column.name);
            match &column.write_default {
                Some(_) if !matches!(column.ty, Type::Primitive(_)) => return Err(Mismatch::NestedDefault(path())),
                None if column.required => {
                    let former = declared.iter().find(|field| self.former.contains(&(column.id, field.name.clone())));
                    return Err(match former {
                        Some(field) => Mismatch::Reassigned { name: field.name.clone(), renamed: column.name.clone() },
                        None => Mismatch::Missing(path()),
                    });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The newest field that has had this name. If that one was dropped, an older one does not take its place.
    fn renamed<'f>(&self, name: &str, siblings: &'f [Field]) -> Option<&'f Field> {
        let sibling = |id: i32| siblings.iter().find(|field| field.id == id);
        let mut ids = self.former.iter().rev().filter(|(_, former)| former == name).map(|(id, _)| *id);
        sibling(ids.find(|id| sibling(*id).is_some() || !self.existing.contains(id))?)
    }

    fn nested(&mut self, declared: &Type, stored: &Type, path: &str) -> Result<(), Mismatch> {
        match (declared, stored) {
            (Type::Struct { fields }, Type::Struct { fields: stored }) => {
                self.fields(fields, stored, &format!("{path}."))
            }
            (Type::List { element, .. }, Type::List { element: stored, .. }) => {
                self.nested(element, stored, &format!("{path}.element"))
            }
            (Type::Map { key, value, .. }, Type::Map { key: stored_key, value: stored_value, .. }) => {
                self.nested(key, stored_key, &format!("{path}.key"))?;
                self.nested(value, stored_value, &format!("{path}.value"))
            }
            (Type::Primitive(declared), Type::Primitive(stored)) if accepts(*stored, *declared) => Ok(()),
            _ => Err(Mismatch::Type {
                column: path.to_owned(),
                stored: stored.to_string(),
                declared: declared.to_string(),
            }),
        }
    }
}

/// Iceberg's type promotions, and the types that stand for `uuid` and `fixed` in SQL.
fn accepts(stored: Primitive, declared: Primitive) -> bool {
    use Primitive::{Binary, Fixed, String, Uuid};
    declared.is_readable_as(stored) || matches!((declared, stored), (String | Binary, Uuid) | (Binary, Fixed(_)))
}

/// A name under which the job wrote one column and would now write another, with the first column's present name.
///
/// A job that declares the first column under a new name has been adapted to the change.
pub(super) fn reassigned<'a>(
    before: &'a ColumnNames,
    after: &ColumnNames,
    schema: &'a Schema,
) -> Option<(&'a str, &'a str)> {
    schema.structs().into_iter().find_map(|siblings| {
        let has = |names: &ColumnNames, name: &String| siblings.iter().any(|field| names.get(&field.id) == Some(name));
        siblings.iter().find_map(|field| {
            let name = before.get(&field.id).filter(|name| after.get(&field.id) != Some(name) && has(after, name))?;
            let is_adapted = after.get(&field.id).is_some_and(|new_name| !has(before, new_name));
            (!is_adapted).then_some((name.as_str(), field.name.as_str()))
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::iceberg::schema::parse;

    /// `1a 2b` has the column `a` with the id 1, and `b` with the id 2.
    fn names(text: &str) -> impl Iterator<Item = (i32, String)> {
        text.split_whitespace().map(|word| (word[..1].parse().unwrap(), word[1..].to_owned()))
    }

    fn schema(text: &str) -> Schema {
        let fields = Vec::from_iter(names(text).map(|(id, name)| json!({"id": id, "name": name, "type": "int"})));
        serde_json::from_value(json!({"schema-id": 0, "fields": fields})).unwrap()
    }

    #[test]
    fn a_declared_column_follows_a_rename() {
        for (declared, current, former, expected) in [
            ("0a 0b", "2b 1a 3c", "", Some("1a 2b")),
            ("0a", "1x", "1a", Some("1a")),
            ("0a", "1x", "", None),
            ("0a", "1x 2a", "1a", Some("2a")),
            ("0a", "1x 2y", "1a 2a", Some("2a")),
            ("0a", "1x", "1a 2a", None),
            ("0a 0x", "1x", "1a", None),
            ("0a 0b", "1x", "1a 1b", None),
        ] {
            let resolved = resolve(&schema(declared).fields, &schema(current), &names(former).collect());
            assert_eq!(resolved.ok(), expected.map(|text| names(text).collect()), "{declared} in {current}");
        }
    }

    #[test]
    fn a_name_that_passes_to_another_column_is_noticed() {
        for (before, after, current, expected) in [
            ("1a", "1a", "1x", None),
            ("1a", "2a", "2a", None),
            ("1a", "1x", "1x", None),
            ("1a 2b", "2b", "1a 2b", None),
            ("1a", "2a", "1x 2a", Some(("a", "x"))),
            ("1a", "1x 2a", "1x 2a", None),
            ("1a 2b", "1b 2a", "1b 2a", Some(("a", "b"))),
        ] {
            let (before, after, current) = (names(before).collect(), names(after).collect(), schema(current));
            assert_eq!(reassigned(&before, &after, &current), expected, "{before:?} {after:?}");
        }
    }

    #[test]
    fn a_mismatch_names_its_column() {
        let list = |element| format!(r#"{{"type": "list", "element": "{element}"}}"#);
        let record = |name| {
            format!(r#"{{"type": "struct", "fields": [{{"name": "{name}", "type": "int", "required": true}}]}}"#)
        };
        for (declared, stored, expected) in [
            ("int", "long", ""),
            ("decimal(5,2)", "decimal(9, 2)", ""),
            (
                "decimal(5,3)",
                "decimal(9,2)",
                "its column `c` has the type decimal(9, 2), but the job writes decimal(5, 3)",
            ),
            ("timestamp", "timestamptz", "its column `c` has the type timestamptz, but the job writes timestamp"),
            (&list("long"), &list("int"), "its column `c.element` has the type int, but the job writes long"),
            (&record("a"), &record("b"), "it has no column `c.a`"),
            (
                r#"{"type": "struct", "fields": []}"#,
                &record("b"),
                "its column `c.b` is required, but the job does not write it",
            ),
        ] {
            let mut resolver =
                Resolver { former: &BTreeSet::new(), existing: BTreeSet::new(), names: ColumnNames::new() };
            let mismatch = resolver.nested(&parse(declared).unwrap(), &parse(stored).unwrap(), "c").err();
            assert_eq!(mismatch.map(|error| error.to_string()).unwrap_or_default().split(';').next(), Some(expected));
        }
        assert!(["variant", "decimal(39,0)", "{", &list("variant")].iter().all(|name| parse(name).is_none()));
    }
}
