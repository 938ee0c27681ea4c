//! The fields of records in the columns of a file.

use std::ops::Range;

use parquet::basic::{ConvertedType, LogicalType, Repetition};
use parquet::schema::types::{Type, TypePtr};

/// A field of a record, an element of a list, or a key or value of a map.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) name: String,
    /// How much of its path is there where it has a value: Parquet's definition level.
    pub(super) definition: i16,
    pub(super) is_optional: bool,
    /// Whether writing a record fails if it has a field without a column.
    pub(super) is_strict: bool,
    /// The columns that its values are in.
    pub(super) columns: Range<usize>,
    pub(super) kind: Kind,
}

#[derive(Debug)]
pub(super) enum Kind {
    Value,
    Record(Vec<Node>),
    List(Items, Box<Node>),
    Map(Items, Box<(Node, Node)>),
}

/// The elements of a list.
#[derive(Debug, Clone, Copy)]
pub(super) struct Items {
    /// How much of the path is there where the list is not empty.
    pub(super) definition: i16,
    /// Level of what is repeated, for all elements but the first.
    pub(super) repetition: i16,
}

/// Where a type stands in a schema.
#[derive(Debug, Clone, Copy, Default)]
struct Place {
    definition: i16,
    repetition: i16,
}

impl Node {
    /// The fields of a whole record.
    pub(super) fn record(schema: &Type) -> Self {
        Self::within(schema, Place::default(), &mut 0)
    }

    /// Applies to nested records too.
    pub(super) fn set_strict(&mut self) {
        self.is_strict = true;
        match &mut self.kind {
            Kind::Value => {}
            Kind::Record(fields) => fields.iter_mut().for_each(Self::set_strict),
            Kind::List(_, element) => element.set_strict(),
            Kind::Map(_, entry) => [&mut entry.0, &mut entry.1].into_iter().for_each(Self::set_strict),
        }
    }

    /// Finds the columns of a field. `columns` counts those before it.
    fn new(of: &Type, mut at: Place, columns: &mut usize) -> Self {
        let repetition = of.get_basic_info().repetition();
        if repetition == Repetition::REPEATED {
            // A list that has no group around its elements, and is never null.
            let (definition, first) = (at.definition, *columns);
            let (items, element) = Self::items(of, at, columns, Self::within);
            let (name, kind) = (of.name().to_owned(), Kind::List(items, Box::new(element)));
            return Self { name, definition, is_optional: false, is_strict: false, columns: first..*columns, kind };
        }
        at.definition += i16::from(repetition == Repetition::OPTIONAL);
        Self { is_optional: repetition == Repetition::OPTIONAL, ..Self::within(of, at, columns) }
    }

    /// The same without regard to whether it may be missing.
    fn within(of: &Type, at: Place, columns: &mut usize) -> Self {
        let (info, first) = (of.get_basic_info(), *columns);
        let is_list =
            info.converted_type() == ConvertedType::LIST || info.logical_type_ref() == Some(&LogicalType::List);
        let is_map = matches!(info.converted_type(), ConvertedType::MAP | ConvertedType::MAP_KEY_VALUE)
            || info.logical_type_ref() == Some(&LogicalType::Map);
        let repeated = |of: &Type| of.get_basic_info().repetition() == Repetition::REPEATED;
        let kind = if of.is_primitive() {
            *columns += 1;
            Kind::Value
        } else {
            match fields(of) {
                [entry] if is_list && repeated(entry) => {
                    let (items, element) = Self::items(entry, at, columns, |entry, at, columns| {
                        // Old programs have no group around an element.
                        let is_element = entry.is_primitive()
                            || fields(entry).len() != 1
                            || entry.name() == "array"
                            || entry.name() == format!("{}_tuple", of.name());
                        match fields(entry).first().filter(|_| !is_element) {
                            Some(element) => Self::new(element, at, columns),
                            None => Self::within(entry, at, columns),
                        }
                    });
                    Kind::List(items, Box::new(element))
                }
                [entry] if is_map && repeated(entry) && fields(entry).len() == 2 => {
                    let (items, entries) = Self::items(entry, at, columns, |entry, at, columns| {
                        fields(entry).iter().map(|field| Self::new(field, at, columns)).collect::<Vec<_>>()
                    });
                    match <[Self; 2]>::try_from(entries) {
                        Ok([key, value]) => Kind::Map(items, Box::new((key, value))),
                        Err(fields) => Kind::Record(fields),
                    }
                }
                others => Kind::Record(others.iter().map(|field| Self::new(field, at, columns)).collect()),
            }
        };
        Self {
            name: of.name().to_owned(),
            definition: at.definition,
            is_optional: false,
            is_strict: false,
            columns: first..*columns,
            kind,
        }
    }

    fn items<N>(
        entry: &Type,
        mut at: Place,
        columns: &mut usize,
        element: impl FnOnce(&Type, Place, &mut usize) -> N,
    ) -> (Items, N) {
        at.definition += 1;
        at.repetition += 1;
        (Items { definition: at.definition, repetition: at.repetition }, element(entry, at, columns))
    }
}

/// The fields of a group. A value has none.
fn fields(of: &Type) -> &[TypePtr] {
    if of.is_group() { of.get_fields() } else { &[] }
}
