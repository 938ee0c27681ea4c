//! Makes the fields of rows of records of serde.

use serde::de::value::Error;
use serde::ser::{self, Error as _, Impossible, Serialize, Serializer};

use super::CsvWriter;

/// Writes each value of a record as a field. Values within each other follow each other.
pub(super) struct Fields<'a> {
    pub(super) row: CsvWriter<'a>,
    /// Takes the names of the fields of structs, where a header is made.
    pub(super) names: Option<Vec<&'static str>>,
    /// The names that the row is written below. Empty if they are unknown, as when a restored sink appends to a file.
    pub(super) header: Option<&'a [&'static str]>,
    /// Skipped fields, which are written as empty ones if another field follows.
    skipped: usize,
}

impl<'a> Fields<'a> {
    pub(super) fn new(row: CsvWriter<'a>) -> Self {
        Self { row, names: None, header: None, skipped: 0 }
    }

    #[inline]
    fn text(&mut self, text: impl AsRef<[u8]>) -> Result<(), Error> {
        for _ in 0..std::mem::take(&mut self.skipped) {
            self.row.append(|_| {});
        }
        self.row.append(|line| line.extend_from_slice(text.as_ref()));
        Ok(())
    }
}

/// Values that are a field each, with the text of that field.
macro_rules! fields {
    ($($write:ident($($name:tt: $type:ty),*) => $text:expr;)*) => { $(
        fn $write(self, $($name: $type),*) -> Result<(), Error> {
            self.text($text)
        }
    )* };
}

/// Values that have others in them.
macro_rules! containers {
    ($($write:ident($($type:ty),*) -> $inner:ident = $result:ty, $made:expr;)*) => { $(
        type $inner = $result;

        fn $write(self, $(_: $type),*) -> Result<$result, Error> {
            $made(self)
        }
    )* };
}

fn no_field<F>(_: &mut Fields<'_>) -> Result<F, Error> {
    Err(Error::custom("a map, or a variant with several values, cannot be a CSV field"))
}

impl Serializer for &mut Fields<'_> {
    type Ok = ();
    type Error = Error;

    fields! {
        serialize_bool(flag: bool) => if flag { "true" } else { "false" };
        serialize_i8(number: i8) => itoa::Buffer::new().format(number);
        serialize_i16(number: i16) => itoa::Buffer::new().format(number);
        serialize_i32(number: i32) => itoa::Buffer::new().format(number);
        serialize_i64(number: i64) => itoa::Buffer::new().format(number);
        serialize_i128(number: i128) => itoa::Buffer::new().format(number);
        serialize_u8(number: u8) => itoa::Buffer::new().format(number);
        serialize_u16(number: u16) => itoa::Buffer::new().format(number);
        serialize_u32(number: u32) => itoa::Buffer::new().format(number);
        serialize_u64(number: u64) => itoa::Buffer::new().format(number);
        serialize_u128(number: u128) => itoa::Buffer::new().format(number);
        serialize_f32(number: f32) => ryu::Buffer::new().format(number);
        serialize_f64(number: f64) => ryu::Buffer::new().format(number);
        serialize_char(character: char) => character.encode_utf8(&mut [0; 4]);
        serialize_str(text: &str) => text;
        serialize_bytes(bytes: &[u8]) => bytes;
        serialize_none() => "";
        serialize_unit() => "";
        serialize_unit_struct(name: &'static str) => name;
        serialize_unit_variant(_: &'static str, _: u32, variant: &'static str) => variant;
    }

    containers! {
        serialize_seq(Option<usize>) -> SerializeSeq = Self, Ok;
        serialize_tuple(usize) -> SerializeTuple = Self, Ok;
        serialize_tuple_struct(&'static str, usize) -> SerializeTupleStruct = Self, Ok;
        serialize_struct(&'static str, usize) -> SerializeStruct = Self, Ok;
        serialize_map(Option<usize>) -> SerializeMap = Impossible<(), Error>, no_field;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> SerializeTupleVariant = Impossible<(), Error>, no_field;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> SerializeStructVariant = Impossible<(), Error>, no_field;
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: &str, _: u32, _: &str, one: &T) -> Result<(), Error> {
        one.serialize(self)
    }
}

macro_rules! lists {
    ($($list:ident $next:ident;)*) => { $(
        impl ser::$list for &mut Fields<'_> {
            type Ok = ();
            type Error = Error;

            fn $next<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                value.serialize(&mut **self)
            }

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )* };
}

lists! {
    SerializeSeq serialize_element;
    SerializeTuple serialize_element;
    SerializeTupleStruct serialize_field;
}

impl ser::SerializeStruct for &mut Fields<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
        self.names.iter_mut().for_each(|names| names.push(name));
        let column = self.row.count;
        value.serialize(&mut **self)?;
        match self.header {
            Some(header) if self.row.count != column + 1 || !header.is_empty() && header.get(column) != Some(&name) => {
                Err(Error::custom(format_args!(
                    "the field `{name}` does not map to exactly one column of the header: convert lists and \
                     nested structs to text"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Later fields have to stay in their columns.
    fn skip_field(&mut self, name: &'static str) -> Result<(), Error> {
        if self.row.format.header {
            return self.serialize_field(name, &());
        }
        self.skipped += 1;
        Ok(())
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}
