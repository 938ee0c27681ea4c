//! `MATCH_RECOGNIZE`, as both logical and physical plans describe it.

use std::fmt;

use perennial_sql_expr::{DataType, Expr, Field, SortField};

use crate::calls::AggregateCall;
use crate::physical::Time;

/// Finds runs of consecutive rows that fit a pattern. For each match it gives the partition's columns, then the results.
#[derive(Clone, Debug, PartialEq)]
pub struct MatchRecognize {
    /// `PARTITION BY`.
    pub partition: Vec<usize>,
    /// `ORDER BY`. In a physical plan it starts with ascending event time, or is empty for processing time.
    pub order: Vec<SortField>,
    /// `PATTERN`. Some variable needs a row, and the last one is not [greedy](Quantifier::is_greedy).
    pub variables: Vec<Variable>,
    /// `WITHIN`: the last row of a match is less than this many milliseconds after the first.
    pub within: Option<i64>,
    /// `AFTER MATCH SKIP`.
    pub skip: Skip,
    /// What `MEASURES` reads. A later projection computes the measures themselves.
    pub results: Vec<Operand>,
}

impl MatchRecognize {
    /// The clock, in a physical plan.
    pub fn time(&self) -> Time {
        self.order.first().map_or(Time::Processing, |field| Time::Event(field.column))
    }

    /// A variable that lets a partial match take rows forever. The last variable cannot: it ends the match at its minimum.
    pub(crate) fn unbounded_variable(&self) -> Option<&Variable> {
        let (_, others) = self.variables.split_last()?;
        others.iter().find(|variable| variable.quantifier.max.is_none() && self.within.is_none())
    }

    /// Those of all conditions, then the results.
    pub(crate) fn operands(&self) -> impl Iterator<Item = &Operand> {
        self.variables.iter().flat_map(|variable| &variable.operands).chain(&self.results)
    }

    /// The pattern as SQL, with the variables called by `name`. The text is stored in savepoints.
    pub fn describe_pattern(&self, name: &dyn Fn(usize) -> String) -> String {
        let elements = self.variables.iter().enumerate().map(|(index, it)| format!("{}{}", name(index), it.quantifier));
        Vec::from_iter(elements).join(" ")
    }
}

/// An element of the pattern.
#[derive(Clone, Debug, PartialEq)]
pub struct Variable {
    /// Unique in the pattern.
    pub name: String,
    /// How many rows it takes.
    pub quantifier: Quantifier,
    /// `DEFINE`. Its columns are the operands.
    pub condition: Expr,
    /// Read from the partial match, in which the tested row is already this variable's last.
    pub operands: Vec<Operand>,
}

/// The number of rows that a variable takes. Its text is stored in savepoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quantifier {
    /// The fewest.
    pub min: u64,
    /// The most, at least 1.
    pub max: Option<u64>,
    /// The next variable cannot start with a row that satisfies this one. As in Flink, `?` and `{n}` are never greedy.
    pub is_greedy: bool,
}

impl fmt::Display for Quantifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.min, self.max) {
            (1, Some(1)) => return Ok(()),
            (0, Some(1)) => return f.write_str("?"),
            (min, Some(max)) if min == max => return write!(f, "{{{min}}}"),
            (min, Some(max)) => write!(f, "{{{min},{max}}}")?,
            (0, None) => f.write_str("*")?,
            (1, None) => f.write_str("+")?,
            (min, None) => write!(f, "{{{min},}}")?,
        }
        f.write_str(if self.is_greedy { "" } else { "?" })
    }
}

/// The first row with which a match may start after another match. Numbers are indexes of variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// The row after the match.
    PastLastRow,
    /// The row after its first row.
    ToNextRow,
    /// The first row of a variable.
    ToFirst(usize),
    /// The last row of a variable.
    ToLast(usize),
}

impl Skip {
    /// As SQL, with the variables called by `name`. The text is stored in savepoints.
    pub fn describe(self, name: &dyn Fn(usize) -> String) -> String {
        match self {
            Self::PastLastRow => "PAST LAST ROW".to_owned(),
            Self::ToNextRow => "TO NEXT ROW".to_owned(),
            Self::ToFirst(variable) => format!("TO FIRST {}", name(variable)),
            Self::ToLast(variable) => format!("TO LAST {}", name(variable)),
        }
    }
}

/// A value that is read from the rows of a match.
#[derive(Clone, Debug, PartialEq)]
pub struct Operand {
    /// The index of the variable whose rows it reads, or `None` for all rows.
    pub variable: Option<usize>,
    /// How it reads them.
    pub kind: OperandKind,
    /// Over one input row.
    pub arguments: Vec<Expr>,
    /// Of the value.
    pub ty: DataType,
}

/// How an [`Operand`] reads its rows.
#[derive(Clone, Debug, PartialEq)]
pub enum OperandKind {
    /// The only argument in one row, or null if there is no such row.
    Row(Position),
    /// The call's columns are the operand's arguments.
    Aggregate(AggregateCall),
    /// `MATCH_ROWTIME`: the event time of the tested row, or at which the match became final.
    MatchTime,
}

/// One of a variable's rows, by its offset from either end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// `FIRST`.
    First(u64),
    /// `LAST`.
    Last(u64),
}

impl Operand {
    /// As text. `subject` is the argument or the aggregate, and `name` gives a variable's name. The text is stored in savepoints.
    pub fn describe(&self, subject: &str, name: &dyn Fn(usize) -> String) -> String {
        let variable = self.variable.map(name);
        let position = match (&self.kind, &variable) {
            (OperandKind::MatchTime, _) => return "MATCH_ROWTIME()".to_owned(),
            (OperandKind::Aggregate(_), Some(variable)) => return format!("{subject} OF {variable}"),
            (OperandKind::Aggregate(_), None) => return subject.to_owned(),
            (OperandKind::Row(position), _) => *position,
        };
        let column = variable.map_or(subject.to_owned(), |variable| format!("{variable}.{subject}"));
        match position {
            Position::Last(0) => column,
            Position::Last(offset) => format!("LAST({column}, {offset})"),
            Position::First(offset) => format!("FIRST({column}, {offset})"),
        }
    }

    /// A column for its value, named as the user would.
    pub(crate) fn field(&self, variables: &[Variable], input: &[Field]) -> Field {
        let subject = match &self.kind {
            OperandKind::Aggregate(call) => call.identity.clone(),
            _ => self.arguments.iter().map(|argument| argument.display(input)).collect(),
        };
        Field::new(self.describe(&subject, &|index| name_of(variables, index)), self.ty.clone())
    }
}

/// The name of the variable at an index.
pub(crate) fn name_of(variables: &[Variable], index: usize) -> String {
    variables.get(index).map(|variable| variable.name.clone()).unwrap_or_default()
}
