//! The connector `print`. Its lines are Flink's, so values look as Java's `toString` writes them and not as `CAST` does.

use std::io::{Write, stderr, stdout};

use perennial::{RuntimeContext, Sink, UserError};
use perennial_sql_expr::{DataType, Row, Timestamp, Value, Zone, text};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::Changes;
use perennial_types::terminal::write_records;

use super::columns::physical;
use super::{ConnectorSpec, SINK_PARALLELISM, TableSink, Target};
use crate::options::{OptionSpec, Options};

pub(super) const PRINT: ConnectorSpec = ConnectorSpec {
    name: "print",
    description: "A sink that prints each change, such as `+I[1, red]`, to the output of its TaskManager. With a primary key it prints upserts.",
    metadata: "",
    options: &[&[
        OptionSpec::new("print-identifier", "", "A prefix for each printed line"),
        OptionSpec::new("standard-error", "false", "Prints to standard error"),
        SINK_PARALLELISM,
    ]],
    unsupported: &[],
    table_keys: |_| Ok(Vec::new()),
    source: None,
    sink: Some(sink),
};

fn sink(&Target { table, .. }: &Target<'_>) -> Result<TableSink, SqlError> {
    let options = Options::new(table, "");
    let printer = Printer {
        prefix: options.text("print-identifier").unwrap_or_default().to_owned(),
        to_stderr: options.flag("standard-error")?,
        columns: physical(table).map(|(index, column)| (index, column.ty.clone())).collect(),
    };
    let changes = if table.primary_key.is_empty() { Changes::Retract } else { Changes::Upsert };
    Ok(TableSink::new(changes, Box::new(|rows| rows.sink_to(move |_| printer.clone()))))
}

#[derive(Clone)]
struct Printer {
    prefix: String,
    to_stderr: bool,
    columns: Vec<(usize, DataType)>,
}

impl Sink<Row> for Printer {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        if context.parallelism() > 1 {
            let colon = if self.prefix.is_empty() { "" } else { ":" };
            self.prefix += &format!("{colon}{}", context.subtask() + 1);
        }
        if !self.prefix.is_empty() {
            self.prefix += "> ";
        }
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<Row>) -> Result<(), UserError> {
        let mut lines = Vec::new();
        for row in batch.drain(..) {
            let values = list(self.columns.iter().map(|(column, ty)| show(row.get(*column), ty)));
            writeln!(lines, "{}{}[{values}]", self.prefix, row.kind.symbol())?;
        }
        // One write for the batch, so that lines of subtasks do not mix.
        let written = if self.to_stderr { write_records(stderr(), &lines) } else { write_records(stdout(), &lines) };
        Ok(written?)
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

fn show(value: &Value, ty: &DataType) -> String {
    let map = |entries: &[(Value, Value)], key_type, value_type| {
        format!(
            "{{{}}}",
            list(entries.iter().map(|(key, value)| format!("{}={}", show(key, key_type), show(value, value_type))))
        )
    };
    match (value, ty) {
        (Value::Null, _) => "null".to_owned(),
        (Value::Bool(value), _) => value.to_string(),
        (Value::Bytes(bytes), _) => format!("[{}]", list(bytes.iter().map(|byte| byte.cast_signed().to_string()))),
        (Value::Timestamp(time), DataType::TimestampLtz(_)) => iso(*time) + "Z",
        (Value::Timestamp(time), _) => local(*time),
        (Value::Int(millis), DataType::Time(_)) => {
            local(Timestamp { millis: *millis, nanos: 0 }).replace("1970-01-01T", "")
        }
        (Value::List(items), DataType::Array(ty)) => format!("[{}]", list(items.iter().map(|item| show(item, ty)))),
        (Value::List(values), DataType::Row(fields)) => {
            format!("+I[{}]", list(values.iter().zip(fields).map(|(value, field)| show(value, &field.ty))))
        }
        (Value::Map(entries), DataType::Map(key, value)) => map(entries, key, value),
        (Value::Map(entries), DataType::Multiset(element)) => map(entries, element, &DataType::Int),
        (Value::Decimal(unscaled), DataType::Decimal(_, scale)) => {
            scientific(*unscaled, *scale).unwrap_or_else(|| text::format(value, ty, &Zone::default()))
        }
        _ => text::format(value, ty, &Zone::default()),
    }
}

/// The fraction comes in groups of three digits.
fn iso(time: Timestamp) -> String {
    let digits = match time.nanos {
        0 if time.millis % 1000 == 0 => 0,
        0 => 3,
        nanos if nanos.is_multiple_of(1000) => 6,
        _ => 9,
    };
    let mut text = String::new();
    text::write_timestamp(&mut text, time, digits);
    text.replace(' ', "T")
}

/// A whole minute has no seconds.
fn local(time: Timestamp) -> String {
    let text = iso(time);
    text.strip_suffix(":00").unwrap_or(&text).to_owned()
}

/// A decimal with an exponent, if that is below -6.
fn scientific(unscaled: i128, scale: u8) -> Option<String> {
    let digits = unscaled.unsigned_abs().to_string();
    let (first, rest) = digits.split_at_checked(1)?;
    let exponent = usize::from(scale).checked_sub(rest.len()).filter(|exponent| *exponent > 6)?;
    let sign = if unscaled < 0 { "-" } else { "" };
    let point = if rest.is_empty() { "" } else { "." };
    Some(format!("{sign}{first}{point}{rest}E-{exponent}"))
}

#[cfg(test)]
mod tests {
    use perennial_sql_expr::Field;

    use super::*;

    #[test]
    fn values_look_as_in_java() {
        let int = || Box::new(DataType::Int);
        for (value, ty, expected) in [
            (Value::Bool(true), DataType::Boolean, "true"),
            (Value::Bytes(vec![1, 255]), DataType::Bytes, "[1, -1]"),
            (Value::Float(1e7), DataType::Double, "1.0E7"),
            (Value::Decimal(150), DataType::Decimal(9, 2), "1.50"),
            (Value::Decimal(0), DataType::Decimal(38, 10), "0E-10"),
            (Value::Decimal(-12), DataType::Decimal(9, 8), "-1.2E-7"),
            (Value::Int(60_000), DataType::Time(0), "00:01"),
            (Value::timestamp(0), DataType::Timestamp(3), "1970-01-01T00:00"),
            (Value::timestamp(-500), DataType::Timestamp(6), "1969-12-31T23:59:59.500"),
            (Value::timestamp(0), DataType::TimestampLtz(3), "1970-01-01T00:00:00Z"),
            (Value::List(vec![Value::Int(1), Value::Null]), DataType::Array(int()), "[1, null]"),
            (Value::List(vec![Value::Int(1)]), DataType::Row(vec![Field::new("a", DataType::Int)]), "+I[1]"),
            (Value::Map(vec![(Value::Int(1), Value::Int(2))]), DataType::Map(int(), int()), "{1=2}"),
        ] {
            assert_eq!(show(&value, &ty), expected);
        }
    }
}
