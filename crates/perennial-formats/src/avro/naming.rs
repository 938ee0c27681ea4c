//! Names in schemas: any are read, and only valid ones are written to files.
//!
//! The specification allows ASCII letters, digits and `_`. Debezium and fastavro write others, and a reader cannot change them.

use std::sync::Once;

use apache_avro::schema::{ResolvedSchema, Schema};
use apache_avro::{AvroResult, validator};

use crate::FormatError;

/// A name that other readers may reject.
#[derive(Debug, thiserror::Error)]
#[error("`{0}` is not a valid Avro name: use ASCII letters, digits and `_`, and do not start with a digit")]
struct InvalidName(String);

/// Turns off the library's checks, which it configures only for the whole process.
pub(super) fn accept_any() {
    static ONCE: Once = Once::new();
    // These fail if the job has used the library itself before. Its rules stay in force then.
    ONCE.call_once(|| {
        let _ = validator::set_schema_name_validator(Box::new(AnyName));
        let _ = validator::set_schema_namespace_validator(Box::new(AnyName));
        let _ = validator::set_record_field_name_validator(Box::new(AnyName));
        let _ = validator::set_enum_symbol_name_validator(Box::new(AnyName));
    });
}

/// Checks the names of all types, fields and symbols against the specification.
pub(super) fn validate(schema: &Schema) -> Result<(), FormatError> {
    let is_valid = |name: &str| {
        name.starts_with(|first: char| !first.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    for (name, schema) in ResolvedSchema::new(schema)?.get_names() {
        let mut names = vec![name.name()];
        names.extend(name.namespace().into_iter().flat_map(|namespace| namespace.split_terminator('.')));
        match schema {
            Schema::Record(record) => names.extend(record.fields.iter().map(|field| field.name.as_str())),
            Schema::Enum(of) => names.extend(of.symbols.iter().map(String::as_str)),
            _ => {}
        }
        if let Some(name) = names.into_iter().find(|name| !is_valid(name)) {
            return Err(InvalidName(name.to_owned()).into());
        }
    }
    Ok(())
}

struct AnyName;

impl validator::SchemaNameValidator for AnyName {
    /// Returns the offset of the name after its namespace.
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

macro_rules! accept {
    ($($trait:ident)*) => { $(
        impl validator::$trait for AnyName {
            fn validate(&self, _: &str) -> AvroResult<()> {
                Ok(())
            }
        }
    )* };
}

accept! { SchemaNamespaceValidator RecordFieldNameValidator EnumSymbolNameValidator }
