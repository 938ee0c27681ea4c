//! The connector `datagen`. A sequence is a function of the row's number, which checkpoints keep.

use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use perennial::{DataStream, StreamExecutionEnvironment};
use perennial_sql_expr::{DataType, Row, Value, decimal};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, Table};

use super::columns::{physical, set};
use super::watermark::{self, Emit};
use super::{ConnectorSpec, Input, SCAN_PARALLELISM, Scan, TableSource};
use crate::operators::Context;
use crate::options::{OptionSpec, Options};

const DAY_MS: i64 = 86_400_000;

/// The most characters or elements in one column of one row, at all depths.
const SIZE_MAX: u32 = 1 << 20;

pub(super) const DATAGEN: ConnectorSpec = ConnectorSpec {
    name: "datagen",
    description: "A source of generated rows. In the option names, `#` stands for a column, or a part of one: `r.field`, \
         `a.element`, `m.key`, `m.value`. Dates and times are the current ones, in UTC.",
    metadata: "",
    options: &[OPTIONS, watermark::OPTIONS],
    unsupported: &[],
    table_keys: |table| Ok(Columns::of(table)?.keys),
    source: Some(source),
    sink: None,
};

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new("rows-per-second", "10000", "The number of rows generated per second by all subtasks together"),
    OptionSpec::new("number-of-rows", "", "The source ends after this many rows"),
    OptionSpec::new(
        "fields.#.kind",
        "random",
        "`random` or `sequence`. The source ends when its shortest sequence ends",
    ),
    OptionSpec::new("fields.#.start", "", "The first number of a sequence"),
    OptionSpec::new("fields.#.end", "", "The last number of a sequence"),
    OptionSpec::new(
        "fields.#.min",
        "",
        "The minimum random value; by default the type's minimum, or 0 for FLOAT and DOUBLE",
    ),
    OptionSpec::new("fields.#.max", "", "The maximum random value; by default the type's maximum"),
    OptionSpec::new("fields.#.max-past", "0 s", "How far in the past a generated timestamp may be"),
    OptionSpec::new(
        "fields.#.length",
        "",
        "The length of strings and bytes (default 100, whatever the type declares), or the size of collections \
         (default 3)",
    ),
    OptionSpec::new("fields.#.var-len", "false", "Whether strings and bytes get a random length from 1 to `length`"),
    OptionSpec::new("fields.#.null-rate", "0", "The fraction of values that are null, from 0 to 1"),
    SCAN_PARALLELISM,
];

fn source(scan: &Scan<'_>) -> Result<TableSource, SqlError> {
    let options = Options::new(scan.table, "");
    let positive = |text: &str| text.parse::<u64>().ok().filter(|rate| *rate > 0);
    let rate = options.parse("rows-per-second", "a whole number above 0", positive)?.unwrap_or(10_000);
    let Columns { mut generators, rows_max, .. } = Columns::of(scan.table)?;
    let count = options.get("number-of-rows")?.unwrap_or(u64::MAX).min(rows_max);
    generators.retain(|(column, _)| scan.uses(*column));
    let width = scan.table.columns.len();
    let row = move |number| {
        let mut values = vec![Value::Null; width];
        generators.iter().for_each(|(column, generator)| set(&mut values, *column, generator.value(number)));
        Row::insert(values)
    };
    let add = move |env: &StreamExecutionEnvironment, _: &Context<'_>| {
        DataStream::clone(&env.generate(row).count(count).rate(rate as f64))
    };
    let is_bounded = count != u64::MAX;
    Ok(TableSource {
        changes: Changes::InsertOnly,
        emit: Emit::Periodic,
        is_serial: false,
        is_bounded,
        input: Input::Own(Box::new(add)),
    })
}

#[derive(Clone)]
enum Generator {
    Sequence(i64, DataType),
    Nullable(f64, Box<Self>),
    Bool,
    Int(RangeInclusive<i64>),
    Float(RangeInclusive<f64>, DataType),
    Decimal(RangeInclusive<i128>),
    Text(RangeInclusive<u32>),
    Bytes(RangeInclusive<u32>),
    Date,
    /// With its fractional digits.
    Time(u8),
    /// With its fractional digits, and its greatest age in milliseconds.
    Timestamp(u8, i64),
    Array(u32, Box<Self>),
    Map(u32, Box<Self>, Box<Self>),
    Row(Vec<Self>),
}

impl Generator {
    fn value(&self, number: u64) -> Value {
        let now = || UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64);
        let truncate = |millis: i64, digits: u8| millis - millis % 10_i64.pow(3_u8.saturating_sub(digits).into());
        match self {
            Self::Sequence(start, ty) => of_integer(start.wrapping_add_unsigned(number), ty).unwrap_or_default(),
            Self::Nullable(rate, _) if fastrand::f64() < *rate => Value::Null,
            Self::Nullable(_, generator) => generator.value(number),
            Self::Bool => Value::Bool(fastrand::bool()),
            Self::Int(range) => Value::Int(fastrand::i64(range.clone())),
            Self::Float(range, ty) => {
                // The width of the range may overflow.
                let share = fastrand::f64();
                float((range.start() * (1.0 - share) + range.end() * share).clamp(*range.start(), *range.end()), ty)
            }
            Self::Decimal(range) => Value::Decimal(fastrand::i128(range.clone())),
            Self::Text(length) => {
                Value::String((0..fastrand::u32(length.clone())).map(|_| fastrand::digit(16)).collect())
            }
            Self::Bytes(length) => Value::Bytes((0..fastrand::u32(length.clone())).map(|_| fastrand::u8(..)).collect()),
            Self::Date => Value::Int(now() / DAY_MS),
            Self::Time(digits) => Value::Int(truncate(now() % DAY_MS, *digits)),
            Self::Timestamp(digits, age) => Value::timestamp(truncate(now() - fastrand::i64(0..=*age), *digits)),
            Self::Array(length, element) => Value::List((0..*length).map(|_| element.value(number)).collect()),
            Self::Map(length, key, value) => {
                Value::map((0..*length).map(|_| (key.value(number), value.value(number))).collect())
            }
            Self::Row(fields) => Value::List(fields.iter().map(|field| field.value(number)).collect()),
        }
    }
}

fn float(number: f64, ty: &DataType) -> Value {
    Value::Float(if *ty == DataType::Float { f64::from(number as f32) } else { number })
}

/// None if the type cannot hold the number.
fn of_integer(number: i64, ty: &DataType) -> Option<Value> {
    match ty {
        DataType::Float | DataType::Double => Some(float(number as f64, ty)),
        DataType::Decimal(precision, scale) => {
            decimal::rescale(number.into(), 0, *precision, *scale).map(Value::Decimal)
        }
        DataType::String => Some(Value::String(number.to_string().into())),
        DataType::Bytes => Some(Value::Bytes(number.to_be_bytes().into())),
        _ => (ty.is_integer() && ty.wrap(number) == number).then_some(Value::Int(number)),
    }
}

/// The generators of a table.
struct Columns<'a> {
    table: &'a Table,
    generators: Vec<(usize, Generator)>,
    /// The options that apply to them.
    keys: Vec<String>,
    /// The length of the shortest sequence.
    rows_max: u64,
}

impl<'a> Columns<'a> {
    fn of(table: &'a Table) -> Result<Self, SqlError> {
        let mut columns = Self { table, generators: Vec::new(), keys: Vec::new(), rows_max: u64::MAX };
        for (index, column) in physical(table) {
            let generator = columns.generator(&column.name, &column.ty, SIZE_MAX)?;
            if column.not_null && matches!(generator, Generator::Nullable(..)) {
                return Err(columns.options(&column.name, &[]).error("null-rate", "must be 0 for a NOT NULL column"));
            }
            columns.generators.push((index, generator));
        }
        Ok(columns)
    }

    /// The options of a field, of which these keys apply to it.
    fn options(&mut self, field: &str, keys: &[&str]) -> Options<'a> {
        self.keys.extend(keys.iter().map(|key| format!("fields.{field}.{key}")));
        Options::new(self.table, format!("fields.{field}."))
    }

    /// `size_max` is what enclosing collections leave of [`SIZE_MAX`].
    fn generator(&mut self, field: &str, ty: &DataType, size_max: u32) -> Result<Generator, SqlError> {
        let options = self.options(field, &["kind"]);
        if options.choice("kind", &[("random", false), ("sequence", true)])? == Some(true) {
            if size_max < SIZE_MAX || !(ty.is_numeric() || matches!(ty, DataType::String | DataType::Bytes)) {
                return Err(
                    options.error("kind", "can be `sequence` only for numbers, text and bytes outside of collections")
                );
            }
            return self.sequence(field, ty);
        }
        let generator = self.random(field, ty, size_max)?;
        let share = |text: &str| text.parse::<f64>().ok().filter(|rate| (0.0..=1.0).contains(rate));
        Ok(match self.options(field, &["null-rate"]).parse("null-rate", "a number from 0 to 1", share)? {
            Some(rate) if rate > 0.0 => Generator::Nullable(rate, Box::new(generator)),
            _ => generator,
        })
    }

    fn sequence(&mut self, field: &str, ty: &DataType) -> Result<Generator, SqlError> {
        let options = self.options(field, &["start", "end"]);
        let parse = |text: &str| text.parse().ok().filter(|number| of_integer(*number, ty).is_some());
        let expected = format!("a whole number in the range of {ty}");
        let bound = |key| options.parse(key, &expected, parse)?.ok_or_else(|| options.missing(key));
        let start: i64 = bound("start")?;
        let end = bound("end")?;
        if end < start {
            return Err(options.error("end", "must not be less than `start`"));
        }
        self.rows_max = self.rows_max.min(end.abs_diff(start).saturating_add(1));
        Ok(Generator::Sequence(start, ty.clone()))
    }

    fn random(&mut self, field: &str, ty: &DataType, size_max: u32) -> Result<Generator, SqlError> {
        Ok(match ty {
            DataType::Null => Generator::Nullable(1.0, Box::new(Generator::Bool)),
            DataType::Boolean => Generator::Bool,
            DataType::TinyInt => self.integer(field, ty, i8::MAX.into())?,
            DataType::SmallInt => self.integer(field, ty, i16::MAX.into())?,
            DataType::Int | DataType::IntervalMonths => self.integer(field, ty, i32::MAX.into())?,
            DataType::BigInt | DataType::IntervalMillis => self.integer(field, ty, i64::MAX)?,
            DataType::Float | DataType::Double => {
                let max = if *ty == DataType::Float { f32::MAX.into() } else { f64::MAX };
                let parse = |text: &str| text.parse::<f64>().ok().filter(|number| number.abs() <= max);
                Generator::Float(self.range(field, ty, 0.0..=max, parse)?, ty.clone())
            }
            DataType::Decimal(precision, scale) => {
                let max = 10_i128.saturating_pow((*precision).into()) - 1;
                Generator::Decimal(self.range(field, ty, -max..=max, |text| decimal::parse(text, *precision, *scale))?)
            }
            DataType::String => Generator::Text(self.lengths(field, size_max)?),
            DataType::Bytes => Generator::Bytes(self.lengths(field, size_max)?),
            DataType::Date => Generator::Date,
            DataType::Time(digits) => Generator::Time(*digits),
            DataType::Timestamp(digits) | DataType::TimestampLtz(digits) => {
                let age: Duration = self.options(field, &["max-past"]).get("max-past")?.unwrap_or_default();
                Generator::Timestamp(*digits, age.as_millis().try_into().unwrap_or(i64::MAX))
            }
            DataType::Array(element) | DataType::Multiset(element) | DataType::Map(element, _) => {
                let length = self.length(field, 3, size_max)?;
                let mut part =
                    |name, ty| self.generator(&format!("{field}.{name}"), ty, size_max / length.max(1)).map(Box::new);
                match ty {
                    DataType::Map(_, value) => Generator::Map(length, part("key", element)?, part("value", value)?),
                    DataType::Multiset(_) => {
                        Generator::Map(length, part("element", element)?, Box::new(Generator::Int(1..=10)))
                    }
                    _ => Generator::Array(length, part("element", element)?),
                }
            }
            DataType::Row(parts) => {
                let parts =
                    parts.iter().map(|part| self.generator(&format!("{field}.{}", part.name), &part.ty, size_max));
                Generator::Row(parts.collect::<Result<_, _>>()?)
            }
        })
    }

    fn integer(&mut self, field: &str, ty: &DataType, max: i64) -> Result<Generator, SqlError> {
        let all = -max - 1..=max;
        self.range(field, ty, all.clone(), |text| text.parse().ok().filter(|number| all.contains(number)))
            .map(Generator::Int)
    }

    fn range<T: Copy + PartialOrd>(
        &mut self,
        field: &str,
        ty: &DataType,
        default: RangeInclusive<T>,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<RangeInclusive<T>, SqlError> {
        let options = self.options(field, &["min", "max"]);
        let bound = |key| options.parse(key, &format!("a number in the range of {ty}"), &parse);
        let range = bound("min")?.unwrap_or(*default.start())..=bound("max")?.unwrap_or(*default.end());
        if range.is_empty() { Err(options.error("max", "must not be less than `min`")) } else { Ok(range) }
    }

    fn length(&mut self, field: &str, default: u32, max: u32) -> Result<u32, SqlError> {
        let options = self.options(field, &["length"]);
        let length = options.get("length")?.unwrap_or(default);
        if length > max { Err(options.error("length", format!("must be at most {max}"))) } else { Ok(length) }
    }

    fn lengths(&mut self, field: &str, max: u32) -> Result<RangeInclusive<u32>, SqlError> {
        let length = self.length(field, 100, max)?;
        let varies = self.options(field, &["var-len"]).flag("var-len")?;
        Ok(if varies { length.min(1)..=length } else { length..=length })
    }
}
