mod binary;
mod fast_paths;
mod round_trip;
mod text_formats;

use perennial_formats::{CsvFile, DeserializationSchema, FormatError, Framing, SerializationSchema};
use perennial_sql_expr::{DataType as T, Row, Value, Zone, text};
use perennial_sql_planner::Span;
use perennial_sql_planner::table::{ColumnKind, TableOption};

use super::Transport::{Files, Messages};
use super::*;

/// `declaration` is a format and its options, such as `csv header=true`. The columns are `a`, `b` and so on.
fn table(declaration: &str, types: &[T]) -> Table {
    let span = Span::default();
    let option = |key, value: &str| TableOption { key, value: value.into(), key_span: span, value_span: span };
    let mut words = declaration.split_whitespace();
    let name = words.next().unwrap();
    let mut options = vec![option("format".into(), name)];
    options.extend(
        words.map(|word| word.split_once('=').unwrap()).map(|(key, value)| option(format!("{name}.{key}"), value)),
    );
    let column = |Field { name, ty }| Column { name, ty, not_null: false, kind: ColumnKind::Physical, span };
    let columns = fields(types).into_iter().map(column).collect();
    Table { name: "t".into(), span, columns, options, ..Table::default() }
}

fn fields(types: &[T]) -> Vec<Field> {
    assert!(types.len() <= 26);
    ('a'..).zip(types).map(|(name, ty)| Field::new(name, ty.clone())).collect()
}

fn map_of(value: T) -> T {
    T::Map(T::String.into(), value.into())
}

fn format(table: &Table, transport: Transport) -> Result<Format<'_>, SqlError> {
    Format::new(table, "format", &Vec::from_iter(0..table.columns.len()), transport)
}

/// Writes a file, or framed messages.
fn write(table: &Table, transport: Transport, rows: &[Row]) -> Result<Vec<u8>, FormatError> {
    let mut writer = format(table, transport)?.writer(Some("t-value"))?;
    let mut out = Vec::new();
    writer.open()?;
    writer.serialize_header(&rows[0], &mut out)?;
    match if transport == Files { writer.framing() } else { Framing::LengthPrefixed } {
        Framing::Whole => writer.serialize_all(rows, &mut out)?,
        framing => rows.iter().try_for_each(|row| framing.write(&mut out, |out| writer.serialize(row, out)))?,
    }
    Ok(out)
}

fn read(table: &Table, transport: Transport, usage: &[Usage], mut input: &[u8]) -> Result<Vec<Row>, FormatError> {
    let mut reader = format(table, transport)?.reader(usage, &[])?;
    let mut rows = Vec::new();
    if let Some(mut file) = reader.rows().filter(|_| transport == Files).map(CsvFile::new) {
        while !input.is_empty() {
            let row = file.format.next_row(&mut input, true).unwrap();
            if file.has_record(row).map_err(|problem| FormatError::BadRecord(problem.into()))? {
                reader.deserialize_row(row, &file, &mut rows)?;
            }
        }
        file.end().map_err(|problem| FormatError::BadRecord(problem.into()))?;
    }
    let framing = if transport == Files { reader.framing() } else { Framing::LengthPrefixed };
    while let Some(message) = framing.next(&mut input, true)? {
        reader.deserialize(message, &mut rows)?;
    }
    Ok(rows)
}

/// The rows of a file as text, or `!` and the error.
fn show(table: &Table, usage: &[Usage], input: &[u8]) -> String {
    let ty = T::Row(table.columns.iter().map(|column| Field::new("", column.ty.clone())).collect());
    let row =
        |row: Row| row.kind.symbol().replace("+I", "") + &text::format(&Value::List(row.values), &ty, &Zone::default());
    read(table, Files, usage, input)
        .map_or_else(|error| format!("!{error}"), |rows| rows.into_iter().map(row).collect())
}

/// After `!`, `expected` is a part of an error.
#[track_caller]
fn check(found: &str, expected: &str) {
    match expected.strip_prefix('!') {
        Some(part) => assert!(found.starts_with('!') && found.contains(part), "`{found}` lacks `{part}`"),
        None => assert_eq!(found, expected),
    }
}

fn from_json(types: &[T], json: &str) -> Vec<Row> {
    read(&table("json", types), Files, &[], json.as_bytes()).unwrap()
}

#[test]
fn invalid_declarations_are_refused() {
    for (declaration, transport, ty, expected) in [
        ("jsno", Files, T::Int, "did you mean `json`"),
        ("parquet", Messages, T::Int, "only for files"),
        ("parquet compression=ZSTD", Files, T::Int, "SNAPPY, GZIP"),
        ("parquet utc-timezone=false", Files, T::Int, "parquet.utc-timezone"),
        ("avro-confluent", Files, T::Int, "only for messages"),
        ("avro-confluent", Messages, T::Int, "avro-confluent.url"),
        ("avro-confluent url=http://a:1,b:2", Messages, T::Int, "address 2 of the schema registry"),
        (
            "avro-confluent url=http://a properties.ssl.trustore.location=x",
            Messages,
            T::Int,
            "`ssl.truststore.location`",
        ),
        ("avro-confluent url=http://a bearer-auth.credentials-source=OAUTHBEARER", Messages, T::Int, "STATIC_TOKEN"),
        (
            "avro-confluent url=http://a bearer-auth.credentials-source=STATIC_TOKEN",
            Messages,
            T::Int,
            "bearer-auth.token",
        ),
        (
            "avro-confluent url=http://a bearer-auth.token=t properties.schema.registry.basic.auth.user.info=a:b",
            Messages,
            T::Int,
            "cannot be combined",
        ),
        ("avro encoding=json", Messages, T::Int, "avro.encoding"),
        ("avro schema={", Messages, T::Int, "not a valid schema"),
        ("json", Files, T::Array(T::Multiset(T::Int.into()).into()), "must be strings"),
        ("json fail-on-missing-field=true ignore-parse-errors=true", Files, T::Int, "cannot be combined"),
        ("debezium-json schema-include=true", Files, T::Int, "only for reading"),
        ("csv", Files, map_of(T::Int), "no maps"),
        ("csv", Files, T::Array(T::Array(T::Int.into()).into()), "one level"),
        ("csv field-delimiter=||", Files, T::Int, "one ASCII character"),
        ("csv header=true", Messages, T::Int, "only for files"),
        ("raw", Files, T::Int, "declare a STRING"),
    ] {
        let table = table(declaration, &[ty]);
        let both = format(&table, transport).and_then(|format| format.reader(&[], &[]).and(format.writer(None)));
        let error = format!("{:?}", both.err());
        assert!(error.contains(expected), "{declaration}: {error}");
    }
}

#[test]
fn only_used_fields_are_read() {
    let pair = T::Row(fields(&[T::Int, T::Int]));
    let types = [T::Int, pair.clone(), pair];
    let rows = from_json(&types, r#"{"a":1,"b":{"a":2,"b":3},"c":{"a":4}} {}"#);
    let usage =
        [Usage::Unused, Usage::Fields(vec![Usage::Unused, Usage::Whole]), Usage::Fields(vec![Usage::Unused; 2])];
    for name in ["json", "debezium-json", "csv", "avro", "parquet"] {
        let table = table(name, &types);
        let file = write(&table, Files, &rows).unwrap();
        check(&show(&table, &usage, &file), "(NULL, (NULL, 3), (NULL, NULL))(NULL, NULL, NULL)");
        check(&show(&table, &vec![Usage::Unused; 3], &file), &"(NULL, NULL, NULL)".repeat(2));
    }
}
