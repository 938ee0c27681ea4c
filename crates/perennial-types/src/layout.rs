//! How records are laid out in bytes, as data: it is kept beside state, so that another version of a program can tell whether it reads that state, and how.
//!
//! [`Record::shape`] describes a type, [`Layout`] holds the description with the structs and enums in it, [`Conversion`] turns values of one layout
//! into values of another, and [`StateLayout`] is what an operator says of a state.

mod conversion;
mod definition;
mod describe;
mod guards;
mod older_plan;
mod state;
#[cfg(test)]
mod tests;
mod time_zone;

use std::any::TypeId;
use std::fmt;
use std::marker::PhantomData;

use serde::{Deserialize, Serialize};

pub use conversion::{Conversion, Mismatch};
pub use definition::{Definition, DefinitionPart, Fallible, TableDeclaration, WatermarkDeclaration};
pub use older_plan::OlderPlan;
pub use state::{
    MigrateValue, Migration, REQUESTS, SPLITS, SQL_REJECTS_UID, SQL_SIGNATURE, StateLayout, TRANSACTIONS, Unreadable,
    WrittenState, kept, type_name,
};

use crate::{DecodeError, Record};

/// A type, as a part of a [`Layout`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "numbers are named as in Rust")]
pub enum Shape {
    U8,
    U16,
    U32,
    U64,
    U128,
    I8,
    I16,
    I32,
    I64,
    I128,
    F32,
    F64,
    /// Text in UTF-8 behind its length.
    Text,
    /// Data of serde behind its length, which names its own fields.
    Serde,
    /// A type of this name whose encodings all have this size.
    Fixed(String, usize),
    /// A value or none.
    Option(Box<Self>),
    /// Values in order, behind their count.
    List(Box<Self>),
    /// Different values, behind their count.
    Set(Box<Self>),
    /// Keys with their values, behind their count.
    Map(Box<(Self, Self)>),
    /// So many values.
    Array(Box<Self>, usize),
    /// Values of these types, one after the other.
    Tuple(Vec<Self>),
    /// The struct or enum with this index in [`Layout::types`].
    Type(usize),
    /// The part of a state that is of the user's own type: a [`Migration`] applies to it.
    Kept(Box<Self>),
    /// A type with an encoding of its own that it does not describe.
    Unknown(String),
}

/// Names the first half of a [`length_prefixed`] shape. No Rust type has such a name.
const LENGTH_PREFIX: &str = "length prefix";

/// A value after its length in bytes, as a `u32`, which a [`Conversion`] updates.
///
/// It is a tuple and no variant of [`Shape`], so that JobManagers of earlier releases can read and compare it.
pub fn length_prefixed(value: Shape) -> Shape {
    Shape::Tuple(vec![Shape::Fixed(LENGTH_PREFIX.to_owned(), 4), value])
}

/// The value of a [`length_prefixed`] shape.
fn after_length(shape: &Shape) -> Option<&Shape> {
    let Shape::Tuple(parts) = shape else { return None };
    match parts.as_slice() {
        [Shape::Fixed(name, _), value] if name == LENGTH_PREFIX => Some(value),
        _ => None,
    }
}

/// How values of a type are laid out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The type.
    pub shape: Shape,
    /// Structs and enums in it, each once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<TypeLayout>,
}

/// A struct or an enum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TypeLayout {
    /// Fields in order.
    Struct {
        /// What it is called, for people.
        name: String,
        /// Its fields.
        fields: Vec<Field>,
    },
    /// The index of a variant and its fields in order.
    Enum {
        /// What it is called, for people.
        name: String,
        /// Its variants.
        variants: Vec<Variant>,
    },
}

/// A field of a struct or of a variant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    /// Its name; a number where fields have none.
    pub name: String,
    /// Names it had before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Its type.
    #[serde(rename = "is")]
    pub shape: Shape,
    /// Whether there is nothing to begin with where a value has no such field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub required: bool,
    /// Encodes what it begins with.
    #[serde(skip)]
    pub default: Code<fn() -> Vec<u8>>,
}

/// A variant of an enum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variant {
    /// Its name.
    pub name: String,
    /// Names it had before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Its fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<Field>,
}

/// Code that belongs to a layout in the program that made it. It is no part of the data: it is lost when the layout is written, and makes no difference
/// between two layouts.
#[derive(Clone, Copy)]
pub struct Code<F>(pub Option<F>);

impl<F> Default for Code<F> {
    fn default() -> Self {
        Self(None)
    }
}

impl<F> PartialEq for Code<F> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<F> Eq for Code<F> {}

impl<F> fmt::Debug for Code<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "code" } else { "no code" })
    }
}

impl Layout {
    /// That of a type.
    pub fn of<T: Record>() -> Self {
        Self::with(T::shape)
    }

    /// That of what this describes.
    pub fn with(shape: impl FnOnce(&mut Types) -> Shape) -> Self {
        let mut types = Types::default();
        Self { shape: shape(&mut types), types: types.found.into_iter().map(|(_, layout)| layout).collect() }
    }
}

/// The structs and enums that a layout has met so far.
#[derive(Default)]
pub struct Types {
    found: Vec<(TypeId, TypeLayout)>,
}

impl Types {
    /// A struct. For `#[derive(Record)]`.
    #[doc(hidden)]
    pub fn structure(&mut self, id: TypeId, name: &str, fields: &[FieldOf<'_>]) -> Shape {
        self.named(id, name, |types, name| TypeLayout::Struct { name, fields: types.fields(fields) })
    }

    /// An enum, of variants with their former names. For `#[derive(Record)]`.
    #[doc(hidden)]
    pub fn enumeration(&mut self, id: TypeId, name: &str, variants: &[(&str, &[&str], &[FieldOf<'_>])]) -> Shape {
        self.named(id, name, |types, name| {
            let variants = variants.iter().map(|(name, aliases, fields)| Variant {
                name: (*name).to_owned(),
                aliases: owned(aliases),
                fields: types.fields(fields),
            });
            TypeLayout::Enum { name, variants: variants.collect() }
        })
    }

    /// The struct or enum that was described under this id.
    #[doc(hidden)]
    pub fn find(&self, id: TypeId) -> Option<Shape> {
        self.found.iter().position(|(found, _)| *found == id).map(Shape::Type)
    }

    /// A type is found once, also when it is a part of itself.
    fn named(&mut self, id: TypeId, name: &str, layout: impl FnOnce(&mut Self, String) -> TypeLayout) -> Shape {
        if let Some(shape) = self.find(id) {
            return shape;
        }
        let at = self.found.len();
        self.found.push((id, TypeLayout::Struct { name: String::new(), fields: Vec::new() }));
        let layout = layout(self, name.to_owned());
        if let Some((_, place)) = self.found.get_mut(at) {
            *place = layout;
        }
        Shape::Type(at)
    }

    fn fields(&mut self, fields: &[FieldOf<'_>]) -> Vec<Field> {
        let field = |field: &FieldOf<'_>| Field {
            name: field.name.to_owned(),
            aliases: owned(field.aliases),
            shape: (field.shape)(self),
            required: field.default.is_none(),
            default: Code(field.default),
        };
        fields.iter().map(field).collect()
    }
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// A field as `#[derive(Record)]` tells it.
#[doc(hidden)]
pub struct FieldOf<'a> {
    pub name: &'a str,
    pub aliases: &'a [&'a str],
    pub shape: fn(&mut Types) -> Shape,
    pub default: Option<fn() -> Vec<u8>>,
}

/// Finds out for `#[derive(Record)]` whether a type has a default: `DefaultOf::<T>::ENCODED` is that of the type where there is one, else that of [`NoDefault`].
#[doc(hidden)]
pub struct DefaultOf<T>(PhantomData<T>);

impl<T: Record + Default> DefaultOf<T> {
    pub const ENCODED: Option<fn() -> Vec<u8>> = Some(|| encoded(&T::default()));
}

/// What [`DefaultOf`] has of types without a default.
#[doc(hidden)]
pub trait NoDefault {
    const ENCODED: Option<fn() -> Vec<u8>> = None;
}

impl<T> NoDefault for DefaultOf<T> {}

/// The encoding of a value.
#[doc(hidden)]
pub fn encoded<T: Record>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    bytes
}

/// The value that bytes are the encoding of, all of them.
#[doc(hidden)]
pub fn decoded<T: Record>(mut bytes: &[u8]) -> Result<T, DecodeError> {
    let value = T::decode(&mut bytes)?;
    if bytes.is_empty() { Ok(value) } else { Err(DecodeError::LeftOver(bytes.len())) }
}
