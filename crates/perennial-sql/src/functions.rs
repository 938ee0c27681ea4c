//! The Rust types of a [program's functions](crate::SqlProgram::function).
//!
//! | Rust | SQL |
//! | --- | --- |
//! | `bool`, `i8`, `i16`, `i32`, `i64`, `f32`, `f64` | `BOOLEAN`, `TINYINT`, `SMALLINT`, `INT`, `BIGINT`, `FLOAT`, `DOUBLE` |
//! | `&str`, `String` | `STRING` |
//! | `&[u8]`, `Vec<u8>` | `BYTES` |
//! | [`SystemTime`] | `TIMESTAMP_LTZ(3)` |
//! | `Vec<T>`, `BTreeMap<K, V>` | `ARRAY`, `MAP` |
//! | a tuple of 2 to 8 | `ROW<f0, f1, …>` |
//! | `Option<T>` | `T` or null |
//! | `Result<T, E>`, as a result | `T`; an error fails the job |

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use perennial_sql_expr::functions::user::Code;
use perennial_sql_expr::{DataType, Field, Value};

use self::sealed::Typed;

mod sealed {
    pub trait Typed {
        fn data_type() -> perennial_sql_expr::DataType;
    }
}

/// The type of a parameter. If an argument is or contains a null where the type has no `Option`, the result is null without a call.
pub trait Argument: Typed {
    #[doc(hidden)]
    type Of<'a>;

    #[doc(hidden)]
    fn read(value: &Value) -> Option<Self::Of<'_>>;
}

/// The type of a result.
pub trait Output: Typed {
    #[doc(hidden)]
    fn into_value(self) -> Result<Value, String>;
}

/// A function or closure with up to eight [`Argument`]s and an [`Output`].
pub trait Function<Signature> {
    #[doc(hidden)]
    fn into_parts(self) -> (Vec<DataType>, DataType, Code);
}

macro_rules! scalars {
    ($($rust:ty as $of:ty: $sql:expr, $variant:ident($value:ident) => $read:expr, $write:expr;)*) => {$(
        impl Typed for $rust {
            fn data_type() -> DataType {
                $sql
            }
        }

        impl Argument for $rust {
            type Of<'a> = $of;

            fn read(value: &Value) -> Option<Self::Of<'_>> {
                if let Value::$variant($value) = value { Some($read) } else { None }
            }
        }

        impl Output for $rust {
            fn into_value(self) -> Result<Value, String> {
                let $value = self;
                Ok(Value::$variant($write))
            }
        }
    )*};
}

scalars! {
    bool as bool: DataType::Boolean, Bool(value) => *value, value;
    i8 as i8: DataType::TinyInt, Int(value) => *value as i8, value.into();
    i16 as i16: DataType::SmallInt, Int(value) => *value as i16, value.into();
    i32 as i32: DataType::Int, Int(value) => *value as i32, value.into();
    i64 as i64: DataType::BigInt, Int(value) => *value, value;
    f32 as f32: DataType::Float, Float(value) => *value as f32, value.into();
    f64 as f64: DataType::Double, Float(value) => *value, value;
    &str as &'a str: DataType::String, String(value) => value.as_str(), value.into();
    String as String: DataType::String, String(value) => value.to_string(), value.into();
    &[u8] as &'a [u8]: DataType::Bytes, Bytes(value) => value.as_slice(), value.to_vec();
    Vec<u8> as Vec<u8>: DataType::Bytes, Bytes(value) => value.clone(), value;
    SystemTime as SystemTime: DataType::TimestampLtz(3), Timestamp(value) => to_time(value.millis)?, from_time(value)?;
}

fn to_time(millis: i64) -> Option<SystemTime> {
    let distance = Duration::from_millis(millis.unsigned_abs());
    if millis < 0 { UNIX_EPOCH.checked_sub(distance) } else { UNIX_EPOCH.checked_add(distance) }
}

fn from_time(time: SystemTime) -> Result<perennial_sql_expr::Timestamp, String> {
    let nanos = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    };
    let millis =
        nanos.div_euclid(1_000_000).try_into().map_err(|_| "the time is out of range for a timestamp".to_owned())?;
    Ok(perennial_sql_expr::Timestamp { millis, nanos: 0 })
}

impl<T: Typed> Typed for Option<T> {
    fn data_type() -> DataType {
        T::data_type()
    }
}

impl<T: Argument> Argument for Option<T> {
    type Of<'a> = Option<T::Of<'a>>;

    fn read(value: &Value) -> Option<Self::Of<'_>> {
        if value.is_null() { Some(None) } else { T::read(value).map(Some) }
    }
}

impl<T: Output> Output for Option<T> {
    fn into_value(self) -> Result<Value, String> {
        self.map_or(Ok(Value::Null), T::into_value)
    }
}

impl<T: Typed, E> Typed for Result<T, E> {
    fn data_type() -> DataType {
        T::data_type()
    }
}

impl<T: Output, E: Display> Output for Result<T, E> {
    fn into_value(self) -> Result<Value, String> {
        self.map_err(|error| format!("{error:#}"))?.into_value()
    }
}

impl<T: Typed> Typed for Vec<T> {
    fn data_type() -> DataType {
        DataType::Array(Box::new(T::data_type()))
    }
}

impl<T: Argument> Argument for Vec<T> {
    type Of<'a> = Vec<T::Of<'a>>;

    fn read(value: &Value) -> Option<Self::Of<'_>> {
        if let Value::List(elements) = value { elements.iter().map(T::read).collect() } else { None }
    }
}

impl<T: Output> Output for Vec<T> {
    fn into_value(self) -> Result<Value, String> {
        self.into_iter().map(T::into_value).collect::<Result<_, _>>().map(Value::List)
    }
}

impl<K: Typed, V: Typed> Typed for BTreeMap<K, V> {
    fn data_type() -> DataType {
        DataType::Map(Box::new(K::data_type()), Box::new(V::data_type()))
    }
}

impl<K: for<'a> Argument<Of<'a>: Ord>, V: Argument> Argument for BTreeMap<K, V> {
    type Of<'a> = BTreeMap<K::Of<'a>, V::Of<'a>>;

    fn read(value: &Value) -> Option<Self::Of<'_>> {
        let Value::Map(entries) = value else { return None };
        entries.iter().map(|(key, value)| Some((K::read(key)?, V::read(value)?))).collect()
    }
}

impl<K: Output, V: Output> Output for BTreeMap<K, V> {
    fn into_value(self) -> Result<Value, String> {
        let entries = self.into_iter().map(|(key, value)| Ok((key.into_value()?, value.into_value()?)));
        entries.collect::<Result<_, _>>().map(Value::map)
    }
}

macro_rules! function {
    ($($type:ident $index:tt),*) => {
        // The first bound lets the compiler infer the types, and the second lets arguments borrow from the row.
        impl<Body, Out: Output, $($type: Argument),*> Function<fn($($type),*) -> Out> for Body
        where
            Body: Fn($($type),*) -> Out + Fn($($type::Of<'_>),*) -> Out + Send + Sync + 'static,
        {
            fn into_parts(self) -> (Vec<DataType>, DataType, Code) {
                fn call<Out, $($type),*>(body: &impl Fn($($type),*) -> Out, _arguments: ($(Option<$type>,)*)) -> Option<Out> {
                    Some(body($(_arguments.$index?),*))
                }
                let code: Code = Box::new(move |_values| call(&self, ($($type::read(_values[$index]),)*)).into_value());
                (vec![$($type::data_type()),*], Out::data_type(), code)
            }
        }
    };
}

macro_rules! function_and_tuple {
    ($($type:ident $index:tt),*) => {
        function!($($type $index),*);

        impl<$($type: Typed),*> Typed for ($($type),*) {
            fn data_type() -> DataType {
                DataType::Row(vec![$(Field::new(concat!("f", $index), $type::data_type())),*])
            }
        }

        impl<$($type: Argument),*> Argument for ($($type),*) {
            type Of<'a> = ($($type::Of<'a>),*);

            fn read(value: &Value) -> Option<Self::Of<'_>> {
                let Value::List(fields) = value else { return None };
                Some(($($type::read(Value::at(fields, $index))?),*))
            }
        }

        impl<$($type: Output),*> Output for ($($type),*) {
            fn into_value(self) -> Result<Value, String> {
                Ok(Value::List(vec![$(self.$index.into_value()?),*]))
            }
        }
    };
}

function!();
function!(A 0);
function_and_tuple!(A 0, B 1);
function_and_tuple!(A 0, B 1, C 2);
function_and_tuple!(A 0, B 1, C 2, D 3);
function_and_tuple!(A 0, B 1, C 2, D 3, E 4);
function_and_tuple!(A 0, B 1, C 2, D 3, E 4, F 5);
function_and_tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6);
function_and_tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7);
