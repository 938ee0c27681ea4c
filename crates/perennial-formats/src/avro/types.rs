//! A schema, with the schemas that it refers to by name.

use std::sync::Arc;

use apache_avro::schema::{Names, ResolvedSchema};
use apache_avro::{Schema, write_avro_datum_ref};
use serde::Serialize;

use crate::FormatError;

#[derive(Debug)]
pub(super) struct Types {
    pub(super) schema: Schema,
    /// Empty for a schema without references, because writing copies this table for each record.
    pub(super) names: Names,
}

impl Types {
    /// Reads a schema in JSON.
    pub(super) fn parse(schema: &str) -> Result<Arc<Self>, FormatError> {
        let schema = Schema::parse_str(schema)?;
        let mut names = Names::new();
        if has_references(&schema) {
            let resolved = ResolvedSchema::new(&schema)?;
            names.extend(resolved.get_names().iter().map(|(name, schema)| (name.clone(), Schema::clone(schema))));
        }
        Ok(Self { schema, names }.into())
    }

    /// Appends a record in Avro's binary encoding.
    pub(super) fn write(&self, record: &impl Serialize, out: &mut Vec<u8>) -> Result<(), FormatError> {
        let names = self.names.iter().map(|(name, schema)| (name.clone(), schema)).collect();
        write_avro_datum_ref(&self.schema, &names, record, out)?;
        Ok(())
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
