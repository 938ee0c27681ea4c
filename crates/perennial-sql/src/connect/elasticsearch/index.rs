//! The option `index`, with `{column}`, `{column|yyyy-MM-dd}` and `{now()|yyyy-MM-dd}`.

use std::time::UNIX_EPOCH;

use perennial::UserError;
use perennial_sql_expr::{DataType, Evaluator, Expr, Row, Value, Zone, functions};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::Table;

use super::id::{has_plain_text, java_text};
use crate::connect::columns::physical;
use crate::options::Options;

const MILLIS_PER_DAY: i64 = 86_400_000;

pub(super) struct IndexPattern(Vec<Part>);

enum Part {
    Text(String),
    /// With the formatter of a timestamp.
    Column(usize, DataType, Option<Evaluator>),
    Now(Evaluator),
}

impl IndexPattern {
    pub(super) fn of(table: &Table, zone: &Zone) -> Result<Self, SqlError> {
        let options = Options::new(table, "");
        let (mut rest, mut parts) = (options.require("index")?, Vec::new());
        while let Some((text, after)) = rest.split_once('{') {
            let (placeholder, after) =
                after.split_once('}').ok_or_else(|| options.error("index", "has a `{` without a `}`"))?;
            parts.extend([Part::Text(text.to_owned()), Part::parse(placeholder, table, zone)?]);
            rest = after;
        }
        parts.push(Part::Text(rest.to_owned()));
        let is_invalid = |c: char| c.is_uppercase() || r#"\/*?"<>|,#: "#.contains(c);
        if parts.iter().any(|part| matches!(part, Part::Text(text) if text.contains(is_invalid))) {
            return Err(options.error("index", r#"must be in lower case, without spaces and \/*?"<>|,#:"#));
        }
        if matches!(parts.first(), Some(Part::Text(text)) if text.starts_with(['_', '-', '+'])) {
            return Err(options.error("index", "must not begin with `_`, `-` or `+`"));
        }
        Ok(Self(parts))
    }

    pub(super) fn reads_clock(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Now(_)))
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = usize> {
        self.0.iter().filter_map(|part| if let Part::Column(index, ..) = part { Some(*index) } else { None })
    }

    /// Matches all its indices.
    pub(super) fn wildcard(&self) -> String {
        self.0.iter().map(|part| if let Part::Text(text) = part { text.as_str() } else { "*" }).collect()
    }

    pub(super) fn name(&self, row: &Row) -> Result<String, UserError> {
        let mut name = String::new();
        for part in &self.0 {
            let text = part.format(row)?;
            if name.is_empty() && text.starts_with('.') && !matches!(part, Part::Text(_)) {
                return Err(format!(
                    "the value `{text:.100}` cannot begin an index name in Elasticsearch or OpenSearch, because a dot \
                     marks a system index"
                )
                .into());
            }
            name.push_str(&text);
        }
        Ok(name)
    }
}

impl Part {
    fn parse(placeholder: &str, table: &Table, zone: &Zone) -> Result<Self, SqlError> {
        let error = |problem: String| Options::new(table, "").error("index", problem);
        let (name, pattern) =
            placeholder.split_once('|').map_or((placeholder, None), |(name, pattern)| (name, Some(pattern)));
        let name = name.trim();
        let formatter = |ty, pattern: &str| {
            let arguments = vec![Expr::column(0, ty), Expr::literal(Value::String(pattern.into()), DataType::String)];
            let call = functions::call("DATE_FORMAT", arguments)
                .map_err(|cause| error(format!("has an invalid date pattern: {cause}")))?;
            Ok::<_, SqlError>(Evaluator::new(&call, zone))
        };
        if let Some(pattern) =
            pattern.filter(|_| ["now()", "current_timestamp"].contains(&name.to_lowercase().as_str()))
        {
            return Ok(Self::Now(formatter(DataType::TimestampLtz(3), pattern)?));
        }
        let unknown = || {
            error(format!("names `{name}`, which is not a column"))
                .suggest(name, physical(table).map(|(_, column)| &column.name))
        };
        let (index, column) = physical(table).find(|(_, column)| column.name == name).ok_or_else(unknown)?;
        let formatter = match (pattern, &column.ty) {
            (None, ty) if has_plain_text(ty) => None,
            (Some(pattern), ty) if ty.is_timestamp() => Some(formatter(ty.clone(), pattern)?),
            (Some(pattern), DataType::Date | DataType::Time(_)) => Some(formatter(DataType::Timestamp(3), pattern)?),
            (_, ty) => return Err(error(format!("cannot format the column `{name}` of type {ty}"))),
        };
        Ok(Self::Column(index, column.ty.clone(), formatter))
    }

    fn format(&self, row: &Row) -> Result<String, UserError> {
        let (formatter, time) = match self {
            Self::Text(text) => return Ok(text.clone()),
            Self::Column(index, ty, None) => return Ok(java_text(row.get(*index), ty)),
            Self::Column(index, ty, Some(formatter)) => match (row.get(*index), ty) {
                (Value::Int(days), DataType::Date) => {
                    (formatter, Value::timestamp(days.saturating_mul(MILLIS_PER_DAY)))
                }
                (Value::Int(millis), _) => (formatter, Value::timestamp(*millis)),
                (other, _) => (formatter, other.clone()),
            },
            Self::Now(formatter) => (formatter, Value::timestamp(UNIX_EPOCH.elapsed()?.as_millis().try_into()?)),
        };
        Ok(java_text(&formatter.eval(&[time])?, &DataType::String))
    }
}
