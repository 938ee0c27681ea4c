//! Messages in Avro whose schemas are in a registry.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::marker::PhantomData;
use std::sync::Arc;

use apache_avro::Schema;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::datum::Written;
use super::types::Types;
use super::value::read_long;
use crate::field_names::fields;
use crate::value::Value;
use crate::{
    DeserializationSchema, FieldNames, FormatError, Framing, Partition, SchemaRegistry, SerializationSchema, header,
};

/// A record is a value in Avro, behind the id that its schema has in a registry. Flink's format `avro-confluent`.
///
/// Each message is read with the schema that it was written with. serde finds the fields by their names, as for [`Avro`](crate::Avro).
#[derive(Debug, Clone)]
pub struct AvroConfluent<T> {
    registry: SchemaRegistry,
    /// The schema into which messages are read, if it is not for serde alone to find their fields.
    wanted: Option<Arc<Types>>,
    /// Schemas of messages that were read, by their ids.
    written: HashMap<u32, Written>,
    subject: Option<Subject>,
    record: PhantomData<fn() -> T>,
}

/// Where the schema of messages that are written is registered.
#[derive(Debug, Clone)]
struct Subject {
    name: String,
    text: String,
    schema: Arc<Types>,
    /// Known from the registry when the format is open.
    id: Option<u32>,
}

impl<T> AvroConfluent<T> {
    /// Messages with schemas of this registry. Without more they can be read, but not written.
    pub fn new(registry: SchemaRegistry) -> Self {
        Self { registry, wanted: None, written: HashMap::new(), subject: None, record: PhantomData }
    }

    /// Writes messages with this schema. It is registered under the subject, which is `TOPIC-value` for most programs, when the job starts.
    pub fn with_subject(mut self, name: &str, schema: &str) -> Result<Self, FormatError> {
        let (name, text, schema) = (name.to_owned(), schema.to_owned(), Types::parse(schema)?);
        self.subject = Some(Subject { name, text, schema, id: None });
        Ok(self)
    }

    /// Reads messages into this schema by Avro's rules, as [`Avro::with_reader_schema`](crate::Avro::with_reader_schema) does.
    pub fn with_reader_schema(mut self, schema: &str) -> Result<Self, FormatError> {
        self.wanted = Some(Types::parse(schema)?);
        Ok(self)
    }

    /// Reads a message without a record type.
    #[doc(hidden)] // for Perennial's SQL
    pub fn read_value(&mut self, message: &[u8]) -> Result<Value<'_>, FormatError> {
        let (written, datum) = self.split(message)?;
        written.value(datum)
    }

    /// Writes a record of any type.
    #[doc(hidden)] // for Perennial's SQL
    pub fn write_value(&self, record: &impl Serialize, out: &mut Vec<u8>) -> Result<(), FormatError> {
        let Some(Subject { schema, id: Some(id), .. }) = &self.subject else { return Err(NotOpen.into()) };
        header::write(*id, out);
        let start = out.len();
        schema.write(record, out)?;
        if matches!(schema.schema, Schema::Bytes) {
            // Readers would take the length for a part of the value.
            let length = read_long(&mut out.get(start..).unwrap_or_default())?;
            out.drain(start..out.len() - length as usize);
        }
        Ok(())
    }

    /// The schema that a message names, and the bytes after its header.
    fn split<'m>(&mut self, message: &'m [u8]) -> Result<(&Written, &'m [u8]), FormatError> {
        let (id, datum) = header::split(message).ok_or(NoSchemaId)?;
        let written = match self.written.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(Written::new(Types::parse(&self.registry.schema(id)?)?, self.wanted.clone())?)
            }
        };
        Ok((written, datum))
    }
}

/// A message without the header of a registry.
#[derive(Debug, thiserror::Error)]
#[error("the message has no schema id: it does not begin with the Confluent header (a zero byte and a four-byte id)")]
struct NoSchemaId;

impl<T: DeserializeOwned + Clone + 'static> DeserializationSchema<T> for AvroConfluent<T> {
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
        let (written, datum) = self.split(message)?;
        #[cfg(feature = "debezium")]
        if crate::UnavailableValue::may_be_in::<T>(datum) {
            crate::UnavailableValue::check::<T>(written.value(datum)?)?;
        }
        out.push(match written.types.schema {
            // Confluent's serializers leave out the length of bytes that are the whole value.
            Schema::Bytes => T::deserialize(Value::Bytes(datum.to_vec()))?,
            _ => written.read(datum, partition)?,
        });
        Ok(())
    }

    fn framing(&self) -> Framing {
        Framing::LengthPrefixed
    }
}

impl<T: Serialize + Clone + 'static> SerializationSchema<T> for AvroConfluent<T> {
    fn open(&mut self) -> Result<(), FormatError> {
        let subject = self.subject.as_mut().ok_or(NotOpen)?;
        subject.id = Some(self.registry.id_of(&subject.name, &subject.text, "AVRO")?);
        Ok(())
    }

    fn serialize(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        self.write_value(record, out)
    }

    fn framing(&self) -> Framing {
        Framing::LengthPrefixed
    }
}

/// A format that cannot write yet.
#[derive(Debug, thiserror::Error)]
#[error("the schema of the messages is not registered: use `with_subject`, and call `open` first")]
struct NotOpen;
