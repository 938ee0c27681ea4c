//! Messages in Avro.

mod aliases;
mod compound;
#[cfg(feature = "schema-registry")]
mod confluent;
mod datum;
mod encoder;
mod file;
mod naming;
mod resolved;
mod scalar;
mod types;
mod value;

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::datum::Written;
use self::types::Types;
use crate::field_names::fields;
use crate::value::Value;
use crate::{DeserializationSchema, FieldNames, FormatError, Framing, Partition, SerializationSchema};

#[cfg(feature = "schema-registry")]
pub use confluent::AvroConfluent;
pub use file::{AvroFile, open_avro};

/// A record is a value in Avro's binary encoding, and all messages have the same schema. Flink's format `avro`.
///
/// serde finds the fields by their names. When reading, the schema may have others, and a field that is an `Option` or has `#[serde(default)]` may be
/// missing in it. Amounts of money are read into text, numbers and types such as `rust_decimal::Decimal`, times into text, `i64` and types of `chrono`
/// and `jiff`. A type that reads a field also writes it, and a value that does not fit is an error. When writing, the record needs all fields of the
/// schema that have no default.
#[derive(Debug, Clone)]
pub struct Avro<T> {
    written: Written,
    record: PhantomData<fn() -> T>,
}

impl<T> Avro<T> {
    /// Messages with this schema, which is in JSON as in a file `.avsc`.
    pub fn new(schema: &str) -> Result<Self, FormatError> {
        Ok(Self { written: Written::new(Types::parse(schema)?, None)?, record: PhantomData })
    }

    /// Reads messages into this schema by Avro's rules, before serde sees them: with its defaults and wider types.
    pub fn with_reader_schema(self, schema: &str) -> Result<Self, FormatError> {
        Ok(Self { written: Written::new(self.written.types, Some(Types::parse(schema)?))?, record: PhantomData })
    }

    /// Reads a message without a record type.
    #[doc(hidden)] // for Perennial's SQL
    pub fn read_value(&self, message: &[u8]) -> Result<Value<'_>, FormatError> {
        self.written.value(message)
    }

    /// Writes a record of any type.
    #[doc(hidden)] // for Perennial's SQL
    pub fn write_value(&self, record: &impl Serialize, out: &mut Vec<u8>) -> Result<(), FormatError> {
        self.written.types.write(record, out)
    }
}

impl<T: DeserializeOwned + Clone + 'static> DeserializationSchema<T> for Avro<T> {
    fn partition_fields(&self) -> FieldNames {
        fields::<T>()
    }

    fn deserialize(&mut self, message: &[u8], out: &mut Vec<T>) -> Result<(), FormatError> {
        self.deserialize_partitioned(message, Partition::NONE, out)
    }

    fn deserialize_partitioned(
        &mut self,
        message: &[u8],
        partition: &Partition,
        out: &mut Vec<T>,
    ) -> Result<(), FormatError> {
        out.push(self.written.read(message, partition)?);
        Ok(())
    }

    fn framing(&self) -> Framing {
        Framing::LengthPrefixed
    }
}

impl<T: Serialize + Clone + 'static> SerializationSchema<T> for Avro<T> {
    fn serialize(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        self.written.types.write(record, out)
    }

    fn framing(&self) -> Framing {
        Framing::LengthPrefixed
    }
}

#[cfg(test)]
mod tests;
