//! Messages in JSON.

mod checked;
mod envelope;
mod partitioned;
mod respelled;

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error};
use serde_json::Deserializer;
use serde_json::de::Read;

use self::checked::Checked;
use crate::field_names::fields;
use crate::partition::Partition;
use crate::text::text;
use crate::value::Misfit;
use crate::{DeserializationSchema, FieldNames, FormatError, SerializationSchema, header};

/// A record is a value in JSON, read and written by serde.
///
/// A message has one value or several with white space between them, such as JSON lines. A message of white space has no record.
///
/// Numbers and flags are read in any common spelling: an integer also of `1.0` and `"1"`, a `bool` also of `1` and `"t"`.
#[derive(Debug)]
pub struct Json<T> {
    has_lists: bool,
    record: PhantomData<fn() -> T>,
}

impl<T> Json<T> {
    /// Messages whose values are records.
    pub const fn new() -> Self {
        Self { has_lists: false, record: PhantomData }
    }

    /// Messages whose values are lists of records, such as the answers of many web services. Only reading heeds it.
    #[must_use]
    pub const fn with_lists(mut self) -> Self {
        self.has_lists = true;
        self
    }
}

impl<T: DeserializeOwned> Json<T> {
    /// Appends the records of all values, as far as serde reads them by itself.
    fn read<'a>(&self, values: Deserializer<impl Read<'a>>, out: &mut Vec<T>) -> serde_json::Result<()> {
        if self.has_lists {
            values.into_iter::<Checked<Vec<T>>>().try_for_each(|list| list.map(|list| out.extend(list.0)))
        } else {
            values.into_iter::<Checked<T>>().try_for_each(|value| value.map(|value| out.push(value.0)))
        }
    }

    /// The same with partition columns.
    fn read_partitioned(&self, message: &str, partition: &Partition, out: &mut Vec<T>) -> serde_json::Result<()> {
        let values = Deserializer::from_str(message);
        let mut push = |json| partitioned::read(json, partition).map(|record| out.push(record));
        if self.has_lists {
            values.into_iter::<Vec<_>>().try_for_each(|list| list?.into_iter().try_for_each(&mut push))
        } else {
            values.into_iter().try_for_each(|json| push(json?))
        }
    }

    /// Rejects a change of Debezium that lacks a value which `T` reads.
    #[cfg(feature = "debezium")]
    fn check_available(&self, message: &[u8]) -> Result<(), FormatError> {
        use crate::UnavailableValue;
        if UnavailableValue::may_be_in::<T>(message) {
            let check = if self.has_lists { UnavailableValue::check::<Vec<T>> } else { UnavailableValue::check::<T> };
            respelled::values(text(envelope::open::<T>(content(message)))?)?.into_iter().try_for_each(check)?;
        }
        Ok(())
    }

    /// Appends the records of a message that serde_json has rejected.
    fn read_respelled(
        &self,
        message: &str,
        partition: &Partition,
        error: serde_json::Error,
        out: &mut Vec<T>,
    ) -> Result<(), FormatError> {
        if self.has_lists {
            out.extend(respelled::read::<Vec<T>>(message, partition, error)?.into_iter().flatten());
        } else {
            out.extend(respelled::read(message, partition, error)?);
        }
        Ok(())
    }
}

// The derived implementation would require `T: Clone`, although no `T` is stored.
impl<T> Clone for Json<T> {
    fn clone(&self) -> Self {
        Self { has_lists: self.has_lists, record: PhantomData }
    }
}

impl<T> Default for Json<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// The text of a message: without the header of a schema registry, and without the byte-order mark of Windows.
fn content(message: &[u8]) -> &[u8] {
    let message = header::split(message).map_or(message, |(_, behind)| behind);
    message.strip_prefix("\u{feff}".as_bytes()).unwrap_or(message)
}

impl<T: DeserializeOwned + 'static> DeserializationSchema<T> for Json<T> {
    fn partition_fields(&self) -> FieldNames {
        fields::<T>()
    }

    fn deserialize(&mut self, message: &[u8], out: &mut Vec<T>) -> Result<(), FormatError> {
        #[cfg(feature = "debezium")]
        self.check_available(message)?;
        let (message, before) = (envelope::open::<T>(content(message)), out.len());
        // It is quicker to check the whole message than each of its texts. Fields that nobody reads need not be UTF-8.
        let read = match str::from_utf8(message) {
            Ok(message) => self.read(Deserializer::from_str(message), out),
            Err(_) => self.read(Deserializer::from_slice(message), out),
        };
        let Err(error) = read else { return Ok(()) };
        out.truncate(before);
        // The parser does not say that the encoding is the cause.
        self.read_respelled(text(message)?, Partition::NONE, error, out)
    }

    fn deserialize_partitioned(
        &mut self,
        message: &[u8],
        partition: &Partition,
        out: &mut Vec<T>,
    ) -> Result<(), FormatError> {
        #[cfg(feature = "debezium")]
        self.check_available(message)?;
        let message = text(envelope::open::<T>(content(message)))?;
        let before = out.len();
        let Err(error) = self.read_partitioned(message, partition, out) else { return Ok(()) };
        out.truncate(before);
        self.read_respelled(message, partition, error, out)
    }
}

/// Reads a single value, such as a line of a file or a row of a database.
pub fn read_json<T: DeserializeOwned>(json: &str) -> Result<T, FormatError> {
    serde_json::from_str(json).map(|Checked(record)| record).or_else(|error| {
        let mut records = respelled::read(json, Partition::NONE, error)?;
        let record = records.pop().filter(|_| records.is_empty());
        record.ok_or_else(|| Misfit::custom("the text is not a single JSON value").into())
    })
}

impl<T: Serialize + 'static> SerializationSchema<T> for Json<T> {
    fn serialize(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        Ok(serde_json::to_writer(out, record).map_err(explain_map_key)?)
    }
}

/// The library's message names neither the map nor the format.
#[cold]
fn explain_map_key(error: serde_json::Error) -> serde_json::Error {
    if error.to_string() == "key must be a string" {
        serde::ser::Error::custom("JSON needs strings or numbers as map keys, but a map in the record has other keys")
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use proptest::prelude::*;
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Order {
        id: u64,
        product: String,
        price: Option<f64>,
    }

    fn read(mut format: Json<Order>, message: &[u8]) -> Result<Vec<u64>, String> {
        let kept = Order { id: 0, product: String::new(), price: None };
        let mut out = vec![kept];
        let read = format.deserialize(message, &mut out).map_err(|error| error.to_string());
        let ids = out.iter().map(|order| order.id).skip(1).collect();
        if read.is_err() {
            assert_eq!(out.len(), 1, "a bad message leaves no records");
        }
        read.map(|()| ids)
    }

    #[test]
    fn a_message_has_no_record_or_some() {
        let json = Json::new;
        assert_eq!(read(json(), b" \r\n"), Ok(vec![]));
        assert_eq!(read(json(), b"{\"id\":1,\"product\":\"\",\"other\":\"\xe9\"}"), Ok(vec![1]), "Latin-1, not read");
        assert_eq!(read(json(), b"\0\0\0\0\x07{\"id\":1,\"product\":\"\"}"), Ok(vec![1]), "with the id of a schema");
        assert_eq!(read(json(), "\u{feff}{\"id\":1,\"product\":\"é\",\"other\":[]}\r".as_bytes()), Ok(vec![1]));
        assert_eq!(read(json(), b"{\"id\":1,\"product\":\"\"}\n\n{\"id\":2,\"product\":\"\"}\n"), Ok(vec![1, 2]));
        assert_eq!(
            read(json().with_lists(), b"[{\"id\":1,\"product\":\"\"},{\"id\":2,\"product\":\"\"}]"),
            Ok(vec![1, 2])
        );
    }

    /// As Jackson reads it, and with it Flink.
    #[test]
    fn what_other_readers_take_is_taken() {
        #[derive(Clone, Deserialize)]
        struct Named {
            name: String,
        }
        for (name, expect) in [
            (r#""a\ud83d""#, "a\u{fffd}"),
            (r#""\udc4db\ud83d\ud83d\udc4d""#, "\u{fffd}b\u{fffd}\u{1f44d}"),
            (r#""\\ud83d\"\ud83d""#, "\\ud83d\"\u{fffd}"),
            (r#""first","id":1,"name":"last""#, "last"),
        ] {
            let mut out = Vec::<Named>::new();
            Json::new().deserialize(format!("{{\"name\":{name}}}").as_bytes(), &mut out).unwrap();
            assert_eq!(out[0].name, expect);
        }
    }

    #[test]
    fn errors_say_where_and_why() {
        let error = |message: &[u8]| read(Json::new(), message).unwrap_err();
        assert_eq!(
            error(b"{\"id\":1,\"product\":\"caf\xe9\"}"),
            "the text is not UTF-8: byte 22 is 0xe9; is the text Latin-1 or UTF-16?"
        );
        assert_eq!(error(b"{\"id\":1,\"product\":\"\"}{\"id\":2}"), "JSON value 2: missing field `product`");
        assert_eq!(error(b"{\"id\":1,\"pro"), "EOF while parsing a string at line 1 column 12");
    }

    proptest! {
        #![proptest_config(seeded(256))]

        #[test]
        fn records_round_trip(id: u64, product: String, price in proptest::option::of(proptest::num::f64::NORMAL)) {
            let order = Order { id, product, price };
            let (mut message, mut out) = (Vec::new(), Vec::<Order>::new());
            Json::new().serialize(&order, &mut message).unwrap();
            Json::new().deserialize(&message, &mut out).unwrap();
            prop_assert_eq!(out, [order]);
        }
    }
}
