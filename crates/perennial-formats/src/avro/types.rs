//! A schema, with the schemas that it refers to by name.

use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::schema::{Names, ResolvedSchema};
use serde::Serialize;

use super::encoder::Encoder;
use super::naming;
use crate::FormatError;

#[derive(Debug)]
pub(super) struct Types {
    pub(super) schema: Schema,
    /// Empty for a schema without references.
    pub(super) names: Names,
}

impl Types {
    /// Reads a schema in JSON.
    pub(super) fn parse(schema: &str) -> Result<Arc<Self>, FormatError> {
        naming::accept_any();
        let schema = Schema::parse_str(schema)?;
        let mut names = Names::new();
        if has_references(&schema) {
            let resolved = ResolvedSchema::new(&schema)?;
            names.extend(resolved.get_names().iter().map(|(name, schema)| (name.clone(), Schema::clone(schema))));
        }
        Ok(Self { schema, names }.into())
    }

    /// The schema that a reference names, or else the schema itself.
    #[inline]
    pub(super) fn definition<'s>(&'s self, schema: &'s Schema) -> &'s Schema {
        match schema {
            Schema::Ref { name } => self.names.get(name).unwrap_or(schema),
            _ => schema,
        }
    }

    /// Appends a record in Avro's binary encoding.
    pub(super) fn write(&self, record: &impl Serialize, out: &mut Vec<u8>) -> Result<(), FormatError> {
        Ok(record.serialize(Encoder::new(self, out))?)
    }
}

fn has_references(schema: &Schema) -> bool {
    match schema {
        Schema::Ref { .. } => true,
        Schema::Record(record) => record.fields.iter().any(|field| has_references(&field.schema)),
        Schema::Union(union) => union.variants().iter().any(has_references),
        Schema::Array(array) => has_references(&array.items),
        Schema::Map(map) => has_references(&map.types),
        _ => false,
    }
}
