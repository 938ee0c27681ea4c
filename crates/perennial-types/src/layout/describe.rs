//! Layouts for people, in the words of Rust.

use std::fmt;

use super::{Field, Layout, Shape, TypeLayout, after_length};

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&self.shape))
    }
}

impl Layout {
    /// A part of it.
    pub(super) fn describe(&self, shape: &Shape) -> String {
        Describing { types: &self.types, around: Vec::new() }.shape(shape)
    }
}

struct Describing<'a> {
    types: &'a [TypeLayout],
    /// Types whose fields are being listed. Where they occur again they are only named.
    around: Vec<usize>,
}

impl Describing<'_> {
    fn shape(&mut self, shape: &Shape) -> String {
        match after_length(shape).unwrap_or(shape) {
            Shape::U8 => "u8".to_owned(),
            Shape::U16 => "u16".to_owned(),
            Shape::U32 => "u32".to_owned(),
            Shape::U64 => "u64".to_owned(),
            Shape::U128 => "u128".to_owned(),
            Shape::I8 => "i8".to_owned(),
            Shape::I16 => "i16".to_owned(),
            Shape::I32 => "i32".to_owned(),
            Shape::I64 => "i64".to_owned(),
            Shape::I128 => "i128".to_owned(),
            Shape::F32 => "f32".to_owned(),
            Shape::F64 => "f64".to_owned(),
            Shape::Text => "String".to_owned(),
            Shape::Serde => "Serde".to_owned(),
            Shape::Fixed(name, _) | Shape::Unknown(name) => name.clone(),
            Shape::Option(value) => format!("Option<{}>", self.shape(value)),
            Shape::List(value) => format!("Vec<{}>", self.shape(value)),
            Shape::Set(value) => format!("Set<{}>", self.shape(value)),
            Shape::Map(entry) => format!("Map<{}, {}>", self.shape(&entry.0), self.shape(&entry.1)),
            Shape::Array(value, count) => format!("[{}; {count}]", self.shape(value)),
            Shape::Tuple(values) => {
                let values: Vec<String> = values.iter().map(|value| self.shape(value)).collect();
                format!("({})", values.join(", "))
            }
            Shape::Kept(value) => self.shape(value),
            Shape::Type(at) => self.named(*at),
        }
    }

    fn named(&mut self, at: usize) -> String {
        let (name, is_listed) = match self.types.get(at) {
            Some(TypeLayout::Struct { name, .. } | TypeLayout::Enum { name, .. }) => (name, self.around.contains(&at)),
            None => return "?".to_owned(),
        };
        if is_listed {
            return name.clone();
        }
        self.around.push(at);
        let described = match self.types.get(at) {
            Some(TypeLayout::Enum { variants, .. }) => {
                let variants =
                    variants.iter().map(|variant| format!("{}{}", variant.name, self.fields(&variant.fields)));
                format!("{name} {{ {} }}", variants.collect::<Vec<_>>().join(", "))
            }
            Some(TypeLayout::Struct { fields, .. }) => format!("{name}{}", self.fields(fields)),
            None => String::new(),
        };
        self.around.pop();
        described
    }

    fn fields(&mut self, fields: &[Field]) -> String {
        let listed = |fields: Vec<String>| fields.join(", ");
        match fields {
            [] => String::new(),
            [first, ..] if first.is_numbered() => {
                format!("({})", listed(fields.iter().map(|field| self.shape(&field.shape)).collect()))
            }
            _ => {
                let field = |field: &Field| format!("{}: {}", field.name, self.shape(&field.shape));
                format!(" {{ {} }}", listed(fields.iter().map(field).collect()))
            }
        }
    }
}

impl Field {
    /// Whether it is known by its place alone.
    pub(super) fn is_numbered(&self) -> bool {
        self.name.starts_with(|first: char| first.is_ascii_digit())
    }
}
