//! Aggregates, windows and join kinds, as both logical and physical plans name them.

use perennial_sql_expr::{DataType, Value};

/// An aggregate function. All but `ArrayAgg`, `Lag` and the ranks skip rows in which an argument is null.
#[derive(Clone, Debug, PartialEq)]
pub enum AggregateFunction {
    /// `COUNT` of any number of arguments; none for `COUNT(*)`.
    Count,
    /// `SUM`.
    Sum,
    /// `AVG`.
    Avg,
    /// `MIN`.
    Min,
    /// `MAX`.
    Max,
    /// `FIRST_VALUE`.
    FirstValue,
    /// `LAST_VALUE`.
    LastValue,
    /// `LISTAGG` with its separator.
    ListAgg(String),
    /// `COLLECT`.
    Collect,
    /// `ARRAY_AGG`. `IGNORE NULLS` is a filter, and the JSON aggregates are functions of its result.
    ArrayAgg,
    /// `VAR_POP`.
    VarPop,
    /// `VAR_SAMP`.
    VarSamp,
    /// `STDDEV_POP`.
    StddevPop,
    /// `STDDEV_SAMP`.
    StddevSamp,
    /// `PERCENTILE` with its percentages, from 0 to 1. A second argument is the frequency of the first.
    Percentile(Vec<f64>),
    /// `LAG` with its offset and default, only with `OVER`.
    Lag(u64, Value),
    /// `RANK`, only with `OVER`. Its arguments are the columns of `ORDER BY`.
    Rank,
    /// `DENSE_RANK`, likewise.
    DenseRank,
}

/// An aggregate over columns of the input.
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateCall {
    /// What it computes.
    pub function: AggregateFunction,
    /// Its argument columns.
    pub arguments: Vec<usize>,
    /// With `DISTINCT`.
    pub distinct: bool,
    /// The `BOOLEAN` column of `FILTER (WHERE …)`.
    pub filter: Option<usize>,
    /// Of the result.
    pub ty: DataType,
    /// Its normalized text, such as `SUM(price * 2)`, unique in its operator. Stored: it names the accumulator in savepoints.
    pub identity: String,
}

/// How rows are assigned to windows. Durations are positive milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowKind {
    /// Adjacent windows.
    Tumble,
    /// A window starts at each multiple of this slide, which need not divide the size.
    Hop(i64),
    /// Windows with one start grow by this step.
    Cumulate(i64),
    /// Rows at most the size apart share a window.
    Session,
}

/// A window definition. Windows over `TIMESTAMP_LTZ` follow the local clock.
#[derive(Clone, Debug, PartialEq)]
pub struct Window {
    /// How rows are assigned.
    pub kind: WindowKind,
    /// The size, the largest size, or the gap, in milliseconds.
    pub size: i64,
    /// Shifts the windows' starts, in milliseconds.
    pub offset: i64,
}

/// The rows that an `OVER` aggregate sees. `None` is `UNBOUNDED PRECEDING`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The current row and this many before it.
    Rows(Option<u64>),
    /// Rows from this many milliseconds earlier, up to all rows that tie with the current one.
    Range(Option<i64>),
    /// All rows of the partition.
    Whole,
}

/// Which rows a join keeps. `Semi` and `Anti` give only the left columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// Matching pairs.
    Inner,
    /// Also unmatched left rows.
    Left,
    /// Also unmatched right rows.
    Right,
    /// Also unmatched rows of both sides.
    Full,
    /// Left rows that have a match.
    Semi,
    /// Left rows that have none.
    Anti,
}
