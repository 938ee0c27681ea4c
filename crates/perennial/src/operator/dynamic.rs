//! State whose fields are only known when the job is built.

use std::any::TypeId;

use perennial_types::layout::{FieldOf, Shape, TypeLayout, Types, encoded, length_prefixed};
use perennial_types::{DecodeError, Key, Record};

/// Names the bytes of a [`DynamicRecord`] without a layout in its shape.
pub(super) const UNDECLARED: &str = "byte of an undeclared DynamicRecord";

/// A record whose fields a [`RecordLayout`] declares, such as the accumulators of a query. It holds their encodings, in order.
///
/// It can be a key, a keyed state, or a part of either. A restore converts it like a struct, by the names of its fields. `ID` tells
/// apart several layouts in one operator. An operator that declares no layouts stores plain bytes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DynamicRecord<const ID: u8 = 0>(Vec<u8>);

impl<const ID: u8> DynamicRecord<ID> {
    /// Takes the result of [`Record::encode`] for each declared field, in order.
    pub fn new(fields: Vec<u8>) -> Self {
        Self(fields)
    }

    /// The encoded fields, for [`Record::decode`].
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The encoded fields, to update in place.
    pub fn bytes_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl<const ID: u8> Record for DynamicRecord<ID> {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Vec::decode(input).map(Self)
    }

    fn shape(types: &mut Types) -> Shape {
        let bytes = || Shape::List(Box::new(Shape::Fixed(UNDECLARED.to_owned(), 1)));
        types.find(TypeId::of::<Self>()).map_or_else(bytes, length_prefixed)
    }

    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}

impl<const ID: u8> Key for DynamicRecord<ID> {
    fn has_unique_encoding() -> bool {
        true
    }

    fn key_hash(&self) -> u32 {
        self.0.key_hash()
    }
}

/// The names and types of the fields of a [`DynamicRecord`].
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct RecordLayout {
    fields: Vec<Field>,
}

#[derive(Debug, Clone)]
struct Field {
    name: String,
    shape: fn(&mut Types) -> Shape,
    default: Option<fn() -> Vec<u8>>,
    tag: Option<String>,
    alias: Option<String>,
}

impl RecordLayout {
    /// A layout without fields.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a field. If a savepoint lacks it, it is restored as `T::default()`. Names are unique and do not start with a digit.
    pub fn with_field<T: Record + Default>(mut self, name: &str) -> Self {
        let default: fn() -> Vec<u8> = || encoded(&T::default());
        let name = name.to_owned();
        self.fields.push(Field { name, shape: T::shape, default: Some(default), tag: None, alias: None });
        self
    }

    /// Refuses a savepoint that lacks the last appended field.
    pub fn required(mut self) -> Self {
        if let Some(field) = self.fields.last_mut() {
            field.default = None;
        }
        self
    }

    /// Refuses a savepoint in which the last appended field has another tag. A tag names what the Rust type does not, such as a
    /// unit. It adds no bytes to values.
    pub fn tagged(mut self, tag: &str) -> Self {
        if let Some(field) = self.fields.last_mut() {
            field.tag = Some(tag.to_owned());
        }
        self
    }

    /// Restores the last appended field from one with this name, if a savepoint lacks its own.
    pub fn with_alias(mut self, name: &str) -> Self {
        if let Some(field) = self.fields.last_mut() {
            field.alias = Some(name.to_owned());
        }
        self
    }

    /// Adds the aliases and tags to the struct that [`declare`](Self::declare) made, each tag as a type of size zero.
    pub(super) fn add_tags(&self, declared: &mut TypeLayout) {
        let TypeLayout::Struct { fields, .. } = declared else { return };
        for (declared, field) in fields.iter_mut().zip(&self.fields) {
            declared.aliases = Vec::from_iter(field.alias.clone());
            if let Some(tag) = &field.tag {
                declared.shape = Shape::Tuple(vec![Shape::Fixed(tag.clone(), 0), declared.shape.clone()]);
            }
        }
    }

    /// A name by which a restore could not match its field. Names that start with a digit stand for positions in tuple structs.
    pub(super) fn invalid_name(&self) -> Option<&str> {
        let mut seen = std::collections::BTreeSet::new();
        let mut names = self.fields.iter().map(|field| field.name.as_str());
        names.find(|name| name.starts_with(|first: char| first.is_ascii_digit()) || !seen.insert(*name))
    }

    /// Makes this the shape of the [`DynamicRecord`] with this type id.
    pub(super) fn declare(&self, id: TypeId, types: &mut Types) -> Shape {
        let fields = self.fields.iter().map(|Field { name, shape, default, .. }| FieldOf {
            name,
            aliases: &[],
            shape: *shape,
            default: *default,
        });
        types.structure(id, "DynamicRecord", &fields.collect::<Vec<_>>())
    }
}
