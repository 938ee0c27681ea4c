//! Iceberg's types in their JSON form.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type", rename = "struct", rename_all = "kebab-case")]
pub(super) struct Schema {
    pub(super) schema_id: i32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) identifier_field_ids: Vec<i32>,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Field {
    #[serde(default)]
    pub(super) id: i32,
    pub(super) name: String,
    #[serde(default)]
    pub(super) required: bool,
    #[serde(rename = "type")]
    pub(super) ty: Type,
    /// What readers give for files that lack the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) initial_default: Option<Value>,
    /// What writers store if a record lacks the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) write_default: Option<Value>,
}

impl Field {
    /// The write default as text, or as the bytes of a binary value.
    pub(super) fn default_value(&self) -> Option<Vec<u8>> {
        let byte = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        match (self.write_default.as_ref()?, &self.ty) {
            (Value::String(hex), Type::Primitive(Primitive::Binary | Primitive::Fixed(_))) => {
                hex.as_bytes().chunks(2).map(byte).collect()
            }
            (Value::String(text), _) => Some(text.clone().into()),
            (other, _) => Some(other.to_string().into()),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase", rename_all_fields = "kebab-case")]
pub(super) enum Type {
    Struct {
        fields: Vec<Field>,
    },
    List {
        #[serde(default)]
        element_id: i32,
        #[serde(default)]
        element_required: bool,
        element: Box<Self>,
    },
    Map {
        #[serde(default)]
        key_id: i32,
        key: Box<Self>,
        #[serde(default)]
        value_id: i32,
        #[serde(default)]
        value_required: bool,
        value: Box<Self>,
    },
    #[serde(untagged)]
    Primitive(Primitive),
    /// Such as `variant` or `timestamp_ns`.
    #[serde(untagged)]
    Unsupported(Value),
}

impl Type {
    /// The types directly within this one.
    fn children(&self) -> Vec<&Self> {
        match self {
            Self::Struct { fields } => fields.iter().map(|field| &field.ty).collect(),
            Self::List { element, .. } => vec![element],
            Self::Map { key, value, .. } => vec![key, value],
            Self::Primitive(_) | Self::Unsupported(_) => Vec::new(),
        }
    }

    fn is_supported(&self) -> bool {
        !matches!(self, Self::Unsupported(_)) && self.children().into_iter().all(Self::is_supported)
    }

    /// Whether files get a column of this type. They leave out the unsupported fields of a struct.
    pub(super) fn is_writable(&self) -> bool {
        match self {
            Self::Unsupported(_) => false,
            Self::Struct { fields } => fields.iter().any(|field| field.ty.is_writable()),
            _ => self.children().into_iter().all(Self::is_writable),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) enum Primitive {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    /// Precision and scale.
    Decimal(u8, u8),
    Date,
    Time,
    Timestamp,
    Timestamptz,
    String,
    Uuid,
    Fixed(i32),
    Binary,
}

impl Primitive {
    /// Whether a column may have that type after a file was written with this one.
    pub(super) fn is_readable_as(self, promoted: Self) -> bool {
        match (self, promoted) {
            (Self::Int, Self::Long) | (Self::Float, Self::Double) => true,
            (Self::Decimal(precision, scale), Self::Decimal(precision_max, same_scale)) => {
                precision <= precision_max && scale == same_scale
            }
            _ => self == promoted,
        }
    }
}

impl From<Primitive> for String {
    fn from(ty: Primitive) -> Self {
        match ty {
            Primitive::Fixed(length) => format!("fixed[{length}]"),
            _ => format!("{ty:?}").to_lowercase(),
        }
    }
}

impl TryFrom<String> for Primitive {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        use Primitive::{Binary, Boolean, Date, Double, Float, Int, Long, Time, Timestamp, Timestamptz, Uuid};
        let decimal = || {
            let (precision, scale) = name.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(',')?;
            let precision = precision.trim().parse().ok().filter(|digits| (1..=38).contains(digits))?;
            Some(Self::Decimal(precision, scale.trim().parse().ok()?))
        };
        let fixed = || name.strip_prefix("fixed[")?.strip_suffix(']')?.trim().parse().ok().map(Self::Fixed);
        let simple =
            [Boolean, Int, Long, Float, Double, Date, Time, Timestamp, Timestamptz, Self::String, Uuid, Binary];
        simple.into_iter().find(|ty| String::from(*ty) == name).or_else(decimal).or_else(fixed).ok_or(name)
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Struct { .. } => f.write_str("struct"),
            Self::List { .. } => f.write_str("list"),
            Self::Map { .. } => f.write_str("map"),
            Self::Primitive(ty) => f.write_str(&String::from(*ty)),
            Self::Unsupported(ty) => f.write_str(ty.as_str().unwrap_or("unknown")),
        }
    }
}

/// A type from its name or its JSON.
pub(super) fn parse(text: &str) -> Option<Type> {
    Type::deserialize(&serde_json::from_str(text).unwrap_or_else(|_| Value::from(text))).ok().filter(Type::is_supported)
}

impl Schema {
    pub(super) fn with_new_ids(mut fields: Vec<Field>) -> Self {
        let mut last_id = 0;
        fields.iter_mut().for_each(|field| assign_ids(&mut field.id, &mut field.ty, &mut last_id));
        Self { schema_id: 0, identifier_field_ids: Vec::new(), fields }
    }

    pub(super) fn field_ids(&self) -> BTreeSet<i32> {
        self.structs().into_iter().flatten().map(|field| field.id).collect()
    }

    /// The top-level fields, and those of each struct within them.
    pub(super) fn structs(&self) -> Vec<&[Field]> {
        let mut structs = vec![self.fields.as_slice()];
        let mut open = Vec::from_iter(self.fields.iter().map(|field| &field.ty));
        while let Some(ty) = open.pop() {
            if let Type::Struct { fields } = ty {
                structs.push(fields);
            }
            open.extend(ty.children());
        }
        structs
    }
}

fn assign_ids(id: &mut i32, ty: &mut Type, last_id: &mut i32) {
    *last_id += 1;
    *id = *last_id;
    match ty {
        Type::Struct { fields } => {
            fields.iter_mut().for_each(|field| assign_ids(&mut field.id, &mut field.ty, last_id))
        }
        Type::List { element_id, element, .. } => assign_ids(element_id, element, last_id),
        Type::Map { key_id, key, value_id, value, .. } => {
            assign_ids(key_id, key, last_id);
            assign_ids(value_id, value, last_id);
        }
        Type::Primitive(_) | Type::Unsupported(_) => {}
    }
}
