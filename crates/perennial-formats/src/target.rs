//! Recognizes the date and decimal types of other crates, and their serde visitors.
//!
//! serde has neither in its data model: they ask for a string like any text. Only the type's name shows that the rules for dates or
//! numbers apply. The checks are constant for each type, and depend only on the name of its crate.

use std::any::type_name;

#[inline]
pub(crate) fn is_date<T>() -> bool {
    let name = type_name::<T>();
    let name = name.strip_prefix("core::option::Option<").unwrap_or(name);
    // A visitor that is declared inside a method is named `<Type as Trait>::method::Visitor`.
    let name = name.strip_prefix("<").unwrap_or(name);
    name.starts_with("chrono::") || name.starts_with("jiff::")
}

#[cfg(any(feature = "avro", feature = "csv", feature = "json", feature = "parquet"))]
#[inline]
pub(crate) fn is_decimal<T>() -> bool {
    type_name::<T>().starts_with("rust_decimal::") || type_name::<T>().starts_with("bigdecimal::")
}
