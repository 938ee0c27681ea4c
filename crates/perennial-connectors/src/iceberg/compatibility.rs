//! Whether readers can read a pending file with the table's current schema. They match columns by field id.

use super::data_file::DataFile;
use super::layout::StoredLayout;
use super::schema::{Field, Schema, Type};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Incompatibility {
    #[error("the column `{0}` is required now, and the file may lack values of it")]
    Required(String),
    #[error("the column `{0}` was dropped and added again, so readers would not find its values")]
    Replaced(String),
    #[error("the type of the column `{0}` has changed")]
    Type(String),
    #[error("the key column `{0}` was dropped")]
    KeyDropped(String),
}

/// When a file is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Its rows can still be written again.
    Prepare,
    /// Its rows precede all changes of the table since the first check, so a column that was dropped since then takes their values.
    Commit,
}

/// Values of a dropped column are no obstacle: the table has lost the earlier ones too.
pub(super) fn check(
    file: &DataFile,
    written: &StoredLayout,
    current: &Schema,
    stage: Stage,
) -> Result<(), Incompatibility> {
    let checker = Checker { file, written, stage };
    if !file.is_delete_file() {
        return checker.fields(&written.schema.fields, &current.fields);
    }
    for key in written.schema.fields.iter().filter(|field| file.equality_ids.contains(&field.id)) {
        let column = current.fields.iter().find(|column| column.id == key.id);
        checker.nested(&key.ty, &column.ok_or_else(|| Incompatibility::KeyDropped(key.name.clone()))?.ty, &key.name)?;
    }
    Ok(())
}

struct Checker<'a> {
    file: &'a DataFile,
    written: &'a StoredLayout,
    stage: Stage,
}

impl Checker<'_> {
    fn fields(&self, written: &[Field], current: &[Field]) -> Result<(), Incompatibility> {
        let is_dropped = |field: &&Field| current.iter().all(|column| column.id != field.id);
        for column in current {
            let name = || column.name.clone();
            match written.iter().find(|field| field.id == column.id && field.ty.is_writable()) {
                Some(field) if column.required && !field.required && self.may_have_nulls(field) => {
                    return Err(Incompatibility::Required(name()));
                }
                Some(field) => self.nested(&field.ty, &column.ty, &column.name)?,
                None if column.required && column.initial_default.is_none() => {
                    return Err(Incompatibility::Required(name()));
                }
                None => {}
            }
            if self.stage == Stage::Prepare
                && written.iter().filter(is_dropped).any(|field| self.name_in_job(field) == Some(&column.name))
            {
                return Err(Incompatibility::Replaced(name()));
            }
        }
        Ok(())
    }

    fn nested(&self, written: &Type, current: &Type, column: &str) -> Result<(), Incompatibility> {
        match (written, current) {
            (Type::Struct { fields }, Type::Struct { fields: current }) => self.fields(fields, current),
            (
                Type::List { element, element_required: was_required, .. },
                Type::List { element: current, element_required, .. },
            ) if *was_required || !element_required => self.nested(element, current, column),
            (
                Type::Map { key, value, value_required: was_required, .. },
                Type::Map { key: current_key, value: current, value_required, .. },
            ) if *was_required || !value_required => {
                self.nested(key, current_key, column)?;
                self.nested(value, current, column)
            }
            (Type::Primitive(written), Type::Primitive(current)) if written.is_readable_as(*current) => Ok(()),
            _ => Err(Incompatibility::Type(column.to_owned())),
        }
    }

    fn may_have_nulls(&self, field: &Field) -> bool {
        !self.file.columns.iter().any(|column| column.id == field.id && column.nulls == Some(0))
    }

    /// `None` if the job does not write the field.
    fn name_in_job<'f>(&'f self, field: &'f Field) -> Option<&'f String> {
        if self.written.declared.is_empty() { Some(&field.name) } else { self.written.declared.get(&field.id) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::iceberg::data_file::ColumnMetrics;

    #[test]
    fn a_file_is_compared_with_the_current_schema_by_field_id() {
        use Incompatibility::{KeyDropped, Replaced, Required, Type};
        let field = |id: i32, name: &str, ty: &str| json!({"id": id, "name": name, "type": ty.trim_end_matches('!'), "required": ty.ends_with('!')});
        let schema = |fields: &[Value]| json!({"schema-id": 0, "fields": fields});
        let written: StoredLayout = serde_json::from_value(json!({
            "schema": schema(&[field(1, "a", "int"), field(2, "b", "int"), field(3, "unwritten", "int")]),
            "spec": {"spec-id": 0, "fields": []},
            "declared": {"1": "a", "2": "b"},
        }))
        .unwrap();
        let metrics = |id, nulls| ColumnMetrics { id, bytes: 1, nulls: Some(nulls), nans: None, bounds: None };
        let rows = DataFile { columns: vec![metrics(1, 0), metrics(2, 5)], ..DataFile::default() };
        let deletes = DataFile { equality_ids: vec![1], ..rows.clone() };
        let defaulted = json!({"id": 4, "name": "c", "type": "int", "required": true, "initial-default": 7});
        for (file, current, expected) in [
            (&rows, vec![field(2, "renamed", "long"), field(4, "c", "variant")], None),
            (&rows, vec![field(1, "a", "int!"), defaulted, field(5, "unwritten", "string")], None),
            (&rows, vec![field(2, "b", "int!")], Some(Required("b".into()))),
            (&rows, vec![field(4, "c", "int!")], Some(Required("c".into()))),
            (&rows, vec![field(4, "a", "int")], Some(Replaced("a".into()))),
            (&rows, vec![field(1, "a", "string")], Some(Type("a".into()))),
            (&deletes, vec![field(1, "key", "long"), field(4, "c", "int!")], None),
            (&deletes, vec![field(2, "b", "int")], Some(KeyDropped("a".into()))),
        ] {
            let current = serde_json::from_value(schema(&current)).unwrap();
            assert_eq!(check(file, &written, &current, Stage::Prepare).err(), expected);
            let expected = expected.filter(|problem| !matches!(problem, Replaced(_)));
            assert_eq!(check(file, &written, &current, Stage::Commit).err(), expected);
        }
    }
}
