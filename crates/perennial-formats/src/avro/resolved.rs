//! Values that the library has read, and has changed by Avro's rules for a reader's schema.

use apache_avro::Schema;
use apache_avro::types::Value as Avro;
use apache_avro::writer::datum::GenericDatumWriter;

use super::types::Types;
use crate::FormatError;
use crate::value::Value;

impl Types {
    /// A value that was written with another schema, as this schema has it.
    pub(super) fn resolve(&self, written: Avro) -> Result<Value<'_>, FormatError> {
        self.convert(self.renamed(written).resolve_with_names(&self.schema, &self.names)?, &self.schema)
    }

    fn convert<'s>(&'s self, value: Avro, schema: &'s Schema) -> Result<Value<'s>, FormatError> {
        Ok(match (value, schema) {
            (value, Schema::Ref { name }) => self.convert(value, self.names.get(name).unwrap_or(&Schema::Null))?,
            (Avro::Union(index, value), Schema::Union(union)) => {
                let (index, branches) = (index as usize, union.variants());
                let value = self.convert(*value, branches.get(index).unwrap_or(&Schema::Null))?.into();
                Value::Branch { index, branches: branches.len(), value }
            }
            (Avro::Record(values), Schema::Record(record)) => {
                let mut fields = Vec::with_capacity(values.len());
                for ((name, value), field) in values.into_iter().zip(&record.fields) {
                    fields.push((name.into(), self.convert(value, &field.schema)?));
                }
                Value::Fields(fields)
            }
            (Avro::Array(items), Schema::Array(array)) => {
                Value::List(items.into_iter().map(|item| self.convert(item, &array.items)).collect::<Result<_, _>>()?)
            }
            (Avro::Map(entries), Schema::Map(map)) => {
                let entry =
                    |(name, value): (String, _)| self.convert(value, &map.types).map(|value| (name.into(), value));
                Value::Fields(entries.into_iter().map(entry).collect::<Result<_, _>>()?)
            }
            (Avro::Null, _) => Value::Null,
            (Avro::Boolean(flag), _) => Value::Flag(flag),
            (Avro::Int(number), _) => Value::Integer(number.into()),
            (Avro::Long(number), _) => Value::Integer(number),
            (Avro::Double(number), _) => Value::Float(number),
            (Avro::String(text) | Avro::Enum(_, text), _) => Value::Text(text),
            // Times, amounts and the like go through their bytes, so that one reader knows what they stand for.
            (value, schema) => {
                let bytes = GenericDatumWriter::builder(schema).validate(false).build()?.write_value_to_vec(value)?;
                self.read(schema, &mut bytes.as_slice())?
            }
        })
    }
}
