//! Iceberg's types in their JSON form, and which of them a column accepts.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename = "struct", rename_all = "kebab-case")]
pub(super) struct Schema {
    pub(super) schema_id: i32,
    pub(super) fields: Vec<Field>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Field {
    #[serde(default)]
    pub(super) id: i32,
    pub(super) name: String,
    #[serde(default)]
    pub(super) required: bool,
    #[serde(rename = "type")]
    pub(super) ty: Type,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase", rename_all_fields = "kebab-case")]
pub(super) enum Type {
    Struct {
        fields: Vec<Field>,
    },
    List {
        #[serde(default)]
        element_id: i32,
        #[serde(default)]
        element_required: bool,
        element: Box<Self>,
    },
    Map {
        #[serde(default)]
        key_id: i32,
        key: Box<Self>,
        #[serde(default)]
        value_id: i32,
        #[serde(default)]
        value_required: bool,
        value: Box<Self>,
    },
    #[serde(untagged)]
    Primitive(Primitive),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) enum Primitive {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    /// Precision and scale.
    Decimal(u8, u8),
    Date,
    Time,
    Timestamp,
    Timestamptz,
    String,
    Uuid,
    Fixed(i32),
    Binary,
}

impl From<Primitive> for String {
    fn from(ty: Primitive) -> Self {
        match ty {
            Primitive::Fixed(length) => format!("fixed[{length}]"),
            _ => format!("{ty:?}").to_lowercase(),
        }
    }
}

impl TryFrom<String> for Primitive {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        use Primitive::{Binary, Boolean, Date, Double, Float, Int, Long, Time, Timestamp, Timestamptz, Uuid};
        let decimal = || {
            let (precision, scale) = name.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(',')?;
            let precision = precision.trim().parse().ok().filter(|digits| (1..=38).contains(digits))?;
            Some(Self::Decimal(precision, scale.trim().parse().ok()?))
        };
        let fixed = || name.strip_prefix("fixed[")?.strip_suffix(']')?.trim().parse().ok().map(Self::Fixed);
        let simple =
            [Boolean, Int, Long, Float, Double, Date, Time, Timestamp, Timestamptz, Self::String, Uuid, Binary];
        simple.into_iter().find(|ty| String::from(*ty) == name).or_else(decimal).or_else(fixed).ok_or(name)
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Struct { .. } => f.write_str("struct"),
            Self::List { .. } => f.write_str("list"),
            Self::Map { .. } => f.write_str("map"),
            Self::Primitive(ty) => f.write_str(&String::from(*ty)),
        }
    }
}

/// A type from its name or its JSON.
pub(super) fn parse(text: &str) -> Option<Type> {
    Type::deserialize(&serde_json::from_str(text).unwrap_or_else(|_| Value::from(text))).ok()
}

impl Schema {
    pub(super) fn with_new_ids(mut fields: Vec<Field>) -> Self {
        let mut last_id = 0;
        fields.iter_mut().for_each(|field| assign_ids(&mut field.id, &mut field.ty, &mut last_id));
        Self { schema_id: 0, fields }
    }
}

fn assign_ids(id: &mut i32, ty: &mut Type, last_id: &mut i32) {
    *last_id += 1;
    *id = *last_id;
    match ty {
        Type::Struct { fields } => {
            fields.iter_mut().for_each(|field| assign_ids(&mut field.id, &mut field.ty, last_id))
        }
        Type::List { element_id, element, .. } => assign_ids(element_id, element, last_id),
        Type::Map { key_id, key, value_id, value, .. } => {
            assign_ids(key_id, key, last_id);
            assign_ids(value_id, value, last_id);
        }
        Type::Primitive(_) => {}
    }
}

/// Why the columns of a job do not fit a table.
#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("it has no column `{0}`")]
    Unknown(String),
    #[error("its column `{0}` is required, but the job does not write it")]
    Missing(String),
    #[error("its column `{column}` has the type {stored}, but the job writes {declared}")]
    Type { column: String, stored: String, declared: String },
}

/// `parent` is the path of the enclosing struct with a final dot. Nulls in required columns are found row by row.
pub(super) fn check_fields(declared: &[Field], stored: &[Field], parent: &str) -> Result<(), Mismatch> {
    for field in declared {
        let path = format!("{parent}{}", field.name);
        let Some(column) = stored.iter().find(|column| column.name == field.name) else {
            return Err(Mismatch::Unknown(path));
        };
        check_type(&field.ty, &column.ty, &path)?;
    }
    let missing =
        stored.iter().find(|column| column.required && declared.iter().all(|field| field.name != column.name));
    missing.map_or(Ok(()), |column| Err(Mismatch::Missing(format!("{parent}{}", column.name))))
}

fn check_type(declared: &Type, stored: &Type, path: &str) -> Result<(), Mismatch> {
    match (declared, stored) {
        (Type::Struct { fields }, Type::Struct { fields: stored }) => check_fields(fields, stored, &format!("{path}.")),
        (Type::List { element, .. }, Type::List { element: stored, .. }) => {
            check_type(element, stored, &format!("{path}.element"))
        }
        (Type::Map { key, value, .. }, Type::Map { key: stored_key, value: stored_value, .. }) => {
            check_type(key, stored_key, &format!("{path}.key"))?;
            check_type(value, stored_value, &format!("{path}.value"))
        }
        (Type::Primitive(declared), Type::Primitive(stored)) if accepts(*stored, *declared) => Ok(()),
        _ => {
            Err(Mismatch::Type { column: path.to_owned(), stored: stored.to_string(), declared: declared.to_string() })
        }
    }
}

/// Iceberg's type promotions, and the types that stand for `uuid` and `fixed` in SQL.
fn accepts(stored: Primitive, declared: Primitive) -> bool {
    use Primitive::{Binary, Decimal, Double, Fixed, Float, Int, Long, String, Uuid};
    match (declared, stored) {
        (Int, Long) | (Float, Double) | (String | Binary, Uuid) | (Binary, Fixed(_)) => true,
        (Decimal(precision, scale), Decimal(precision_max, stored_scale)) => {
            precision <= precision_max && scale == stored_scale
        }
        _ => declared == stored,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let mismatch = check_type(&parse(declared).unwrap(), &parse(stored).unwrap(), "c").err();
            assert_eq!(mismatch.map(|error| error.to_string()).unwrap_or_default(), expected);
        }
        assert!(["variant", "decimal(39,0)", "{"].iter().all(|name| parse(name).is_none()));
    }
}
