//! Rows as input for the Avro and Parquet writers.

use perennial_formats::Exact;
use perennial_sql_expr::{DataType, Row, Value};
use perennial_sql_planner::table::Column;
use serde::ser::{Error, Serialize, Serializer};

use super::error::RowError;
use super::node::{Member, Node, RowView};
use super::scalar::{self, Style};

/// Presents some columns of rows as records, for a connector that has no option `format`.
pub(crate) struct NamedColumns {
    positions: Vec<usize>,
    members: Vec<Member>,
}

impl NamedColumns {
    pub(crate) fn new<'a>(columns: impl Iterator<Item = (usize, &'a Column)>) -> Self {
        let (positions, members) =
            columns.map(|(index, column)| (index, Member::new(&column.name, &column.ty, None))).unzip();
        Self { positions, members }
    }

    pub(crate) fn of<'a>(&'a self, row: &'a Row) -> impl Serialize + 'a {
        self.view(row)
    }

    pub(super) fn view<'a>(&'a self, row: &'a Row) -> RowView<'a> {
        RowView { members: &self.members, values: &row.values, positions: &self.positions }
    }
}

impl Serialize for RowView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.fields().map(|(member, value)| (&member.name, Nested(value, &member.node))))
    }
}

struct Nested<'a>(&'a Value, &'a Node);

impl Serialize for Nested<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self(Value::Null, _) => serializer.serialize_none(),
            Self(value, Node::Scalar(ty)) => Exact(Scalar(value, ty)).serialize(serializer),
            Self(Value::List(values), Node::Row(members)) => RowView::new(members, values).serialize(serializer),
            Self(Value::List(values), Node::Array(node)) => {
                serializer.collect_seq(values.iter().map(|value| Self(value, node)))
            }
            Self(Value::Map(entries), Node::Map(ty, node)) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (Exact(Scalar(key, ty)), Self(value, node))))
            }
            Self(value, node) => Err(S::Error::custom(RowError::invalid(&format!("{value:?}"), node))),
        }
    }
}

struct Scalar<'a>(&'a Value, &'a DataType);

impl Serialize for Scalar<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self(Value::Null, _) => serializer.serialize_none(),
            Self(Value::Bool(flag), _) => serializer.serialize_bool(*flag),
            Self(Value::Int(number), ty) if scalar::is_integral(ty) => serializer.serialize_i64(*number),
            Self(Value::Float(number), DataType::Float) => serializer.serialize_f32(*number as f32),
            Self(Value::Float(number), _) => serializer.serialize_f64(*number),
            Self(Value::String(text), _) => serializer.serialize_str(text),
            Self(Value::Bytes(bytes), _) => serializer.serialize_bytes(bytes),
            // The writers convert text to the unit or scale of the schema, which a table may declare itself.
            Self(value, ty) => {
                let mut text = String::with_capacity(48);
                let ty = if ty.is_timestamp() { &DataType::TimestampLtz(9) } else { ty };
                scalar::write(value, ty, Style { is_iso: true, plain_decimals: true }, &mut text);
                serializer.serialize_str(&text)
            }
        }
    }
}
