//! The format `parquet`: its options, and the schema of written files.

use parquet::basic::{Compression, GzipLevel, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::ParquetError;
use parquet::schema::types::{Type, TypePtr};
use perennial_formats::{FormatError, Parquet};
use perennial_sql_expr::DataType;
use perennial_sql_planner::SqlError;

use super::{Format, FormatSpec, Kind};
use crate::options::OptionSpec;

pub(super) const SPEC: FormatSpec = FormatSpec {
    name: "parquet",
    description: "Parquet files. Columns are found by name, and only those that the query uses are read. Row groups are skipped by their statistics, unless the table has a watermark.",
    options: &[COMPRESSION, TIME_UNIT, INT64_TIMESTAMPS, UTC],
    kind: Kind::Parquet,
};

const COMPRESSION: OptionSpec = OptionSpec::new(
    "compression",
    "SNAPPY",
    "The compression of written files: `SNAPPY`, `GZIP`, `LZ4_RAW` or `UNCOMPRESSED`.",
);
const TIME_UNIT: OptionSpec = OptionSpec::new(
    "timestamp.time.unit",
    "micros",
    "The unit of written timestamps: `millis`, `micros` or `nanos`. For a precision above 6 the default is `nanos`.",
);
const INT64_TIMESTAMPS: OptionSpec = OptionSpec::new(
    "write.int64.timestamp",
    "true",
    "Only `true` is supported: INT96 timestamps are read, but not written.",
);
const UTC: OptionSpec = OptionSpec::new(
    "utc-timezone",
    "true",
    "Only `true` is supported: timestamps are never shifted by the machine's time zone.",
);

pub(super) fn check_time_zone(format: &Format<'_>) -> Result<(), SqlError> {
    format.options.choice(UTC.key, &[(UTC.default, ())]).map(drop)
}

pub(super) fn writer(format: &Format<'_>) -> Result<Parquet<()>, SqlError> {
    let options = &format.options;
    check_time_zone(format)?;
    options.choice(INT64_TIMESTAMPS.key, &[(INT64_TIMESTAMPS.default, ())])?;
    let codecs = [
        ("SNAPPY", Compression::SNAPPY),
        ("GZIP", Compression::GZIP(GzipLevel::default())),
        ("LZ4_RAW", Compression::LZ4_RAW),
        ("UNCOMPRESSED", Compression::UNCOMPRESSED),
    ];
    let compression = options.choice(COMPRESSION.key, &codecs)?.unwrap_or(Compression::SNAPPY);
    let units = [("millis", TimeUnit::MILLIS), ("micros", TimeUnit::MICROS), ("nanos", TimeUnit::NANOS)];
    let unit = options.choice(TIME_UNIT.key, &units)?;
    if format.columns.is_empty() {
        return Err(SqlError::new(
            format.table.span,
            "the format `parquet` needs a column that is not a partition column",
        ));
    }
    let build = || -> Result<_, FormatError> {
        let fields = format.columns.iter().map(|(_, column)| {
            let repetition = if column.not_null { Repetition::REQUIRED } else { Repetition::OPTIONAL };
            field(&column.name, &column.ty, repetition, unit)
        });
        let schema = Type::group_type_builder("schema").with_fields(fields.collect::<Result<_, _>>()?).build()?;
        Parquet::new().with_type(schema.into(), compression)
    };
    build().map_err(|error| SqlError::new(format.table.span, format!("the table has no valid Parquet schema: {error}")))
}

fn field(name: &str, ty: &DataType, repetition: Repetition, unit: Option<TimeUnit>) -> Result<TypePtr, ParquetError> {
    let optional = |name: &str, ty: &DataType| field(name, ty, Repetition::OPTIONAL, unit);
    let map = |key, value| {
        let entry = vec![field("key", key, Repetition::REQUIRED, unit)?, optional("value", value)?];
        group(name, repetition, Some(LogicalType::Map), vec![group("key_value", Repetition::REPEATED, None, entry)?])
    };
    let plain = |physical| Type::primitive_type_builder(name, physical).with_repetition(repetition);
    let logical = |physical, logical| plain(physical).with_logical_type(Some(logical));
    let primitive = match ty {
        DataType::Boolean => plain(Physical::BOOLEAN),
        DataType::TinyInt => logical(Physical::INT32, LogicalType::integer(8, true)),
        DataType::SmallInt => logical(Physical::INT32, LogicalType::integer(16, true)),
        DataType::Int | DataType::IntervalMonths | DataType::Null => plain(Physical::INT32),
        DataType::BigInt | DataType::IntervalMillis => plain(Physical::INT64),
        DataType::Float => plain(Physical::FLOAT),
        DataType::Double => plain(Physical::DOUBLE),
        DataType::String => logical(Physical::BYTE_ARRAY, LogicalType::String),
        DataType::Bytes => plain(Physical::BYTE_ARRAY),
        &DataType::Decimal(precision, scale) => {
            // The digits and a sign.
            let bits = 10_u128.saturating_pow(precision.into()).ilog2() + 2;
            logical(Physical::FIXED_LEN_BYTE_ARRAY, LogicalType::decimal(scale.into(), precision.into()))
                .with_length(bits.div_ceil(8).cast_signed())
                .with_precision(precision.into())
                .with_scale(scale.into())
        }
        DataType::Date => logical(Physical::INT32, LogicalType::Date),
        DataType::Time(_) => logical(Physical::INT32, LogicalType::time(true, TimeUnit::MILLIS)),
        DataType::Timestamp(digits) | DataType::TimestampLtz(digits) => {
            let unit = unit.unwrap_or(if *digits > 6 { TimeUnit::NANOS } else { TimeUnit::MICROS });
            logical(Physical::INT64, LogicalType::timestamp(matches!(ty, DataType::TimestampLtz(_)), unit))
        }
        DataType::Array(element) => {
            let list = group("list", Repetition::REPEATED, None, vec![optional("element", element)?])?;
            return group(name, repetition, Some(LogicalType::List), vec![list]);
        }
        DataType::Map(key, value) => return map(key, value),
        DataType::Multiset(key) => return map(key, &DataType::Int),
        DataType::Row(fields) => {
            let fields = fields.iter().map(|field| optional(&field.name, &field.ty)).collect::<Result<_, _>>()?;
            return group(name, repetition, None, fields);
        }
    };
    Ok(primitive.build()?.into())
}

fn group(
    name: &str,
    repetition: Repetition,
    logical: Option<LogicalType>,
    fields: Vec<TypePtr>,
) -> Result<TypePtr, ParquetError> {
    let group = Type::group_type_builder(name).with_repetition(repetition).with_logical_type(logical);
    Ok(group.with_fields(fields).build()?.into())
}
