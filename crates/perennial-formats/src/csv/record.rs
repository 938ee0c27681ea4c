//! Makes records of serde of the fields of rows.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::error::Error;
use std::num::ParseFloatError;
use std::str::FromStr;

use perennial_types::{CsvField, spelling};
use serde::de::value::{Error as Misfit, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};

use super::{CsvFile, CsvReader, CsvRowError};
use crate::{ColumnError, dates, target};

/// Each correction reads the row again, so more would take quadratic time.
const CORRECTIONS_MAX: usize = 1000;

/// Reads a row by the names of its columns, or in their order.
pub(super) fn read<T: DeserializeOwned>(row: &str, file: &CsvFile) -> Result<T, Box<dyn Error + Send + Sync>> {
    file.check_row()?;
    let mut respelled = BTreeMap::new();
    loop {
        let record = CsvReader::row(row, &file.format, &file.columns, |reader| {
            let mut fields = Fields {
                reader,
                names: &file.columns.names,
                next: None,
                end: usize::MAX,
                respelled: &respelled,
                error: None,
            };
            T::deserialize(&mut fields).map_err(|misfit| match fields.error {
                Some(error) => Refused::Row(error),
                None => Refused::Record(misfit),
            })
        });
        let error = match record {
            Ok(record) => return Ok(record),
            Err(Refused::Record(misfit)) => {
                let mut absent = file.columns.absent.iter().filter(|field| !file.is_in_partition(field));
                let error = absent.find_map(|field| ColumnError::if_missing(field, &misfit));
                return Err(error.map_or_else(|| misfit.into(), Box::from));
            }
            Err(Refused::Row(error)) => error,
        };
        // A type of dates refuses what other programs write for them, and what is not there may be a space.
        let other = match &error {
            CsvRowError::Field { text, .. } if text.trim().is_empty() => Some(String::new()),
            CsvRowError::Field { text, .. } => spelling::iso_time(text),
            _ => None,
        };
        match (&error, other) {
            (_, Some(_)) if respelled.len() == CORRECTIONS_MAX => {
                return Err(format!(
                    "more than {CORRECTIONS_MAX} fields of the row are blank or have a date or time that is not in \
                     ISO format: {error}"
                )
                .into());
            }
            (CsvRowError::Field { index, text, .. }, Some(other)) if other != *text => {
                _ = respelled.insert(*index, other)
            }
            _ => return Err(error.into()),
        }
    }
}

/// Why a row gives no record.
enum Refused {
    Row(CsvRowError),
    /// As a whole, such as one without a field that the record needs.
    Record(Misfit),
}

impl From<CsvRowError> for Refused {
    fn from(error: CsvRowError) -> Self {
        Self::Row(error)
    }
}

/// The fields of a row, each for whichever value is asked for next.
struct Fields<'r, 'a> {
    reader: &'r mut CsvReader<'a>,
    /// What the header calls them.
    names: &'r [String],
    /// A field that was looked at.
    next: Option<Cow<'a, str>>,
    /// Number of the last field that the current value may take: a list must not take the columns of other names.
    end: usize,
    /// Texts that were refused, as the record may read them.
    respelled: &'r BTreeMap<usize, String>,
    /// What is wrong with a field.
    error: Option<CsvRowError>,
}

impl<'a> Fields<'_, 'a> {
    #[inline]
    fn text(&mut self) -> Result<Cow<'a, str>, Misfit> {
        if let Some(text) = self.next.take() {
            return Ok(text);
        }
        let text = self.reader.text().map_err(|error| self.failed(error))?;
        Ok(self.respelled.get(&self.reader.column()).map_or(text, |other| other.clone().into()))
    }

    /// serde passes on a `Misfit` alone.
    #[cold]
    fn failed(&mut self, error: CsvRowError) -> Misfit {
        let misfit = Misfit::custom(&error);
        self.error.get_or_insert(error);
        misfit
    }

    /// Has a value made of the next field.
    #[inline]
    fn read<V>(&mut self, read: impl FnOnce(&mut Self, &str) -> Result<V, Misfit>) -> Result<V, Misfit> {
        let text = self.text()?;
        read(self, &text).map_err(|misfit| {
            let error = self.reader.refused(text.into_owned(), misfit.to_string());
            self.failed(error)
        })
    }

    #[inline]
    fn value<T: CsvField>(&mut self) -> Result<T, Misfit> {
        self.read(|fields, text| fields.reader.value(text).map_err(Misfit::custom))
    }
}

/// A number in the form that decimal types parse, with all its digits.
struct Digits(String);

impl FromStr for Digits {
    type Err = ParseFloatError;

    fn from_str(text: &str) -> Result<Self, ParseFloatError> {
        text.parse::<f64>().map(|_| Self(text.to_owned()))
    }
}

impl CsvField for Digits {
    const HAS_FRACTION: bool = true;

    fn write_field(&self, out: &mut Vec<u8>) {
        self.0.write_field(out);
    }

    fn read_field(text: &str) -> Result<Self, String> {
        spelling::float(text).ok_or_else(|| "invalid or ambiguous number".to_owned())
    }
}

/// A type that takes several forms gets a number where the text is one and loses nothing by it.
fn visit_inferred<'de, V: Visitor<'de>>(text: &str, visitor: V) -> Result<V::Value, Misfit> {
    match (text.parse(), text.parse(), text.parse::<f64>()) {
        (Ok(number), ..) => visitor.visit_u64(number),
        (_, Ok(number), _) => visitor.visit_i64(number),
        (.., Ok(number)) if text.len() <= 16 || number.to_string() == text => visitor.visit_f64(number),
        _ => match text {
            "true" => visitor.visit_bool(true),
            "false" => visitor.visit_bool(false),
            text => visitor.visit_str(text),
        },
    }
}

macro_rules! values {
    ($($ask:ident $visit:ident;)*) => { $(
        fn $ask<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
            visitor.$visit(self.value()?)
        }
    )* };
}

macro_rules! texts {
    ($($ask:ident)*) => { $(
        fn $ask<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
            self.read(|_, text| visitor.visit_str(text))
        }
    )* };
}

impl<'de> Deserializer<'de> for &mut Fields<'_, '_> {
    type Error = Misfit;

    values! {
        deserialize_bool visit_bool;
        deserialize_i8 visit_i8;
        deserialize_i16 visit_i16;
        deserialize_i32 visit_i32;
        deserialize_i64 visit_i64;
        deserialize_i128 visit_i128;
        deserialize_u8 visit_u8;
        deserialize_u16 visit_u16;
        deserialize_u32 visit_u32;
        deserialize_u64 visit_u64;
        deserialize_u128 visit_u128;
        deserialize_f32 visit_f32;
        deserialize_f64 visit_f64;
    }

    texts! { deserialize_char deserialize_string deserialize_bytes deserialize_byte_buf deserialize_identifier deserialize_ignored_any }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
        self.read(|Fields { reader, .. }, text| {
            if target::is_decimal::<V>() {
                visitor.visit_string(reader.value::<Digits>(text).map_err(Misfit::custom)?.0)
            } else if target::is_date::<V>() {
                let text = dates::to_iso(text, reader.format.date_order).map_err(Misfit::custom)?;
                // A retry would read the whole row again for each time.
                visitor.visit_str(spelling::iso_time(&text).as_deref().unwrap_or(text.trim()))
            } else {
                visitor.visit_str(text)
            }
        })
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
        if target::is_decimal::<V>() {
            return self.deserialize_str(visitor);
        }
        self.read(|Fields { reader, .. }, text| {
            if reader.format.decimal_comma && text.contains([',', '.']) {
                match reader.value(text) {
                    Ok(Digits(number)) => return visit_inferred(&number, visitor),
                    // Even as text, `1.200` could reach a decimal in a flattened struct.
                    Err(problem) if text.parse::<f64>().is_ok() => return Err(Misfit::custom(problem)),
                    Err(_) => {}
                }
            }
            visit_inferred(text, visitor)
        })
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
        let text = self.text()?;
        if text.is_empty() {
            return visitor.visit_none();
        }
        self.next = Some(text);
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Misfit> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
        visitor.visit_seq(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Misfit> {
        let before = self.reader.count;
        visitor.visit_seq(&mut *self).map_err(|misfit| {
            // serde says of a row that is too short how long it is.
            let is_short = self.reader.is_at_end() && self.reader.count < before + length;
            if is_short { self.failed(CsvRowError::Missing { index: self.reader.count + 1 }) } else { misfit }
        })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Misfit> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
        if self.names.is_empty() {
            return Err(Misfit::custom(
                "the record type needs column names, but the CSV is read without a header: use `with_header()`",
            ));
        }
        visitor.visit_map(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Misfit> {
        let has_names = !self.names.is_empty() && self.reader.count == 0;
        if has_names { visitor.visit_map(self) } else { self.deserialize_tuple(fields.len(), visitor) }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Misfit> {
        self.read(|_, text| visitor.visit_enum(text.into_deserializer()))
    }

    forward_to_deserialize_any! { unit unit_struct }
}

impl<'de> SeqAccess<'de> for &mut Fields<'_, '_> {
    type Error = Misfit;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Misfit> {
        let is_at_end = self.next.is_none() && (self.reader.is_at_end() || self.reader.count == self.end);
        if is_at_end { Ok(None) } else { seed.deserialize(&mut **self).map(Some) }
    }
}

impl<'de> MapAccess<'de> for &mut Fields<'_, '_> {
    type Error = Misfit;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Misfit> {
        // A row may end before its last columns.
        while self.reader.is_at_end() && self.reader.count < self.names.len() {
            self.reader.count += 1;
        }
        let name = self.names.get(self.reader.count);
        name.map(|name| seed.deserialize(StrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Misfit> {
        self.end = self.reader.count + 1;
        seed.deserialize(&mut **self)
    }
}
