//! Messages that are one value in Avro's binary encoding.

use std::fmt;
use std::sync::Arc;

use apache_avro::GenericSingleObjectReader;
use serde::de::DeserializeOwned;

use super::types::Types;
use crate::value::Value;
use crate::{FormatError, Partition};

/// Reads what was written with one schema.
#[derive(Clone)]
pub(super) struct Written {
    pub(super) types: Arc<Types>,
    /// The reader's schema, if the job has one. The library knows Avro's rules for it, and applies them to values that it has read itself.
    wanted: Option<(Arc<Types>, Arc<GenericSingleObjectReader>)>,
}

/// A message that goes on behind its record.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} bytes are left after the Avro record: the message was written with a different schema, or starts with a \
     header such as Confluent's schema id"
)]
struct LeftOver(usize);

impl Written {
    pub(super) fn new(types: Arc<Types>, wanted: Option<Arc<Types>>) -> Result<Self, FormatError> {
        // What stands before the value is for the caller to read.
        let reader = || GenericSingleObjectReader::builder().schema(types.schema.clone()).header(Vec::new()).build();
        let wanted = wanted.map(|wanted| reader().map(|reader| (wanted, reader.into()))).transpose()?;
        Ok(Self { types, wanted })
    }

    pub(super) fn read<T: DeserializeOwned>(&self, datum: &[u8], partition: &Partition) -> Result<T, FormatError> {
        let mut value = self.value(datum)?;
        value.add_partition(partition);
        Ok(T::deserialize(value)?)
    }

    #[inline]
    pub(super) fn value(&self, mut datum: &[u8]) -> Result<Value<'_>, FormatError> {
        let value = match &self.wanted {
            None => self.types.read(&self.types.schema, &mut datum)?,
            Some((wanted, reader)) => wanted.resolve(reader.read_value(&mut datum)?)?,
        };
        if datum.is_empty() { Ok(value) } else { Err(LeftOver(datum.len()).into()) }
    }
}

impl fmt::Debug for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Written").field("types", &self.types).finish_non_exhaustive()
    }
}
