//! Fields that had other names when a message was written.

use apache_avro::Schema;
use apache_avro::types::Value as Avro;

use super::types::Types;

impl Types {
    /// A value with the names that this schema has for its fields, where it knows the names that are written as aliases.
    pub(super) fn renamed(&self, written: Avro) -> Avro {
        self.rename(written, &self.schema)
    }

    fn rename(&self, written: Avro, schema: &Schema) -> Avro {
        match (written, schema) {
            (written, Schema::Ref { name }) => self.rename(written, self.names.get(name).unwrap_or(&Schema::Null)),
            (Avro::Union(index, value), schema) => Avro::Union(index, Box::new(self.rename(*value, schema))),
            (written, Schema::Union(union)) => {
                let branches = union.variants().iter();
                branches.fold(written, |written, schema| self.rename(written, schema))
            }
            (Avro::Record(mut fields), Schema::Record(record)) => {
                // A name that is still in use means the field that has it now.
                let is_free = |alias: &&String| record.fields.iter().all(|field| field.name != **alias);
                for wanted in &record.fields {
                    let at = |name: &String| fields.iter().position(|(known, _)| known == name);
                    let at = at(&wanted.name).or_else(|| wanted.aliases.iter().filter(is_free).find_map(at));
                    if let Some((known, value)) = at.and_then(|at| fields.get_mut(at)) {
                        known.clone_from(&wanted.name);
                        *value = self.rename(std::mem::replace(value, Avro::Null), &wanted.schema);
                    }
                }
                Avro::Record(fields)
            }
            (Avro::Array(items), Schema::Array(array)) => {
                Avro::Array(items.into_iter().map(|item| self.rename(item, &array.items)).collect())
            }
            (Avro::Map(entries), Schema::Map(map)) => {
                let renamed = |(name, value)| (name, self.rename(value, &map.types));
                Avro::Map(entries.into_iter().map(renamed).collect())
            }
            (written, _) => written,
        }
    }
}
