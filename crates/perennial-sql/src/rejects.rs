//! Bad rows: each either fails the job, or goes to the job's rejects table.
//!
//! An operator hands a bad row to its [`Rejector`], which emits it to a side output. [`Rejects`] collects those outputs while the graph
//! is built, and leads them through the check of the [`rate`] to the table. They follow the checkpoints' barriers like any other stream,
//! so the table is as exact as its sink. A retraction has the values of its row and fails in the same way, so rejecting needs no state.

pub(crate) mod mark;
mod pending;
mod rate;
mod table;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::sync::{Arc, LazyLock};

use perennial::{Collector, DataStream, OutputTag, Record, SuppressRestarts, UserError};
use perennial_sql_expr::{Field, Row, RowKind, Value, Zone};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::physical::{Lookup, Operator, Plan, Source, Step, Usage};
use perennial_sql_planner::table::ColumnKind;

use crate::connect::is_bounded;
use crate::operators::Context;
use crate::print::json::{self, Times};
use crate::verify::ChaosTest;

/// Ends the error of a row that a rejects table would take.
pub(crate) const HINT: &str =
    "to write such rows to a table and continue, SET 'table.exec.errors.table' = 'rejects' before an INSERT";

/// The most bytes of a row that an error quotes.
pub(crate) const EXCERPT_BYTES: usize = 300;

/// It has no watermark, which would differ between two runs.
pub(crate) const LATE: &str = "the row is late: the watermark has passed its event time";

static REPORTS: LazyLock<OutputTag<Report>> = LazyLock::new(|| OutputTag::new("rejects"));
static PENDING: LazyLock<OutputTag<Rejected>> = LazyLock::new(|| OutputTag::new("pending errors"));

/// Where in a job a row has failed. Checkpoints store the order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Record)]
pub(crate) enum Stage {
    #[default]
    Decoding,
    Expression,
    EventTime,
    Late,
    Sink,
}

impl Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Decoding => "decoding",
            Self::Expression => "expression",
            Self::EventTime => "event-time",
            Self::Late => "late",
            Self::Sink => "sink",
        })
    }
}

/// A bad row with its error. Checkpoints store those whose errors are [pending].
#[derive(Clone, Debug, PartialEq, Record)]
pub(crate) struct Rejected {
    stage: Stage,
    table: String,
    operator: String,
    position: Option<String>,
    /// The symbol of the change.
    kind: String,
    /// Whether it retracts a row that has been rejected.
    is_repetition: bool,
    raw: Vec<u8>,
    error: String,
}

impl Rejected {
    /// The same row as another change.
    pub(crate) fn with_kind(self, kind: RowKind) -> Self {
        Self { kind: kind.symbol().to_owned(), is_repetition: kind.is_retraction(), ..self }
    }

    /// Marks a retraction whose row was not rejected.
    fn on_its_own(self) -> Self {
        Self { is_repetition: false, ..self }
    }

    fn is_retraction(&self) -> bool {
        self.kind.starts_with('-')
    }

    /// What a job without a rejects table fails with.
    pub(crate) fn into_error(self) -> UserError {
        match self.stage {
            // After a restart, intermediate results can be other ones, and a user's function can succeed.
            Stage::Expression => BadRow::from(self).into(),
            _ => SuppressRestarts::new(BadRow::from(self)).into(),
        }
    }

    /// Sends it to the rejects table.
    pub(crate) fn emit<U>(self, out: &mut Collector<'_, U>) {
        out.output(&REPORTS, Report::Rejected(self));
    }

    /// Lets its error wait for the end of the input, or cancels the error of the row that it retracts.
    pub(crate) fn defer<U>(self, out: &mut Collector<'_, U>) {
        out.output(&PENDING, self);
    }
}

/// What an operator tells the check of the rate.
#[derive(Clone, Debug, Record)]
enum Report {
    /// A source has read so many rows, good or bad.
    Read(u64),
    Rejected(Rejected),
}

/// Adds rows of a source to the input on which the rate is based.
pub(crate) fn count_read<U>(rows: u64, out: &mut Collector<'_, U>) {
    out.output(&REPORTS, Report::Read(rows));
}

/// The error of a job without a rejects table.
#[derive(Debug, thiserror::Error)]
enum BadRow {
    #[error("{error}; the row is {row}; {HINT}")]
    Addition { error: String, row: String },
    /// A rejects table is no remedy: it would leave the row in the results.
    #[error(
        "{error}; the row is {row}, in a retraction; if an earlier query or option has accepted this row, deploy that again"
    )]
    Retraction { error: String, row: String },
}

impl From<Rejected> for BadRow {
    fn from(rejected: Rejected) -> Self {
        let is_retraction = rejected.is_retraction();
        let (row, error) = (cut(&String::from_utf8_lossy(&rejected.raw), EXCERPT_BYTES), rejected.error);
        if is_retraction { Self::Retraction { error, row } } else { Self::Addition { error, row } }
    }
}

/// The start of a text, with an ellipsis if there is more.
pub(crate) fn cut(text: &str, bytes_max: usize) -> String {
    let (start, rest) = text.split_at(text.floor_char_boundary(bytes_max));
    format!("{start}{}", if rest.is_empty() { "" } else { "…" })
}

/// Decides what becomes of the bad rows of one operator. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Rejector {
    stage: Stage,
    is_enabled: bool,
    origin: Arc<Origin>,
}

#[derive(Default)]
struct Origin {
    table: String,
    operator: String,
    /// Those without a name are not shown.
    columns: Vec<Field>,
    zone: Zone,
}

impl Rejector {
    /// Whether the job has a rejects table.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The same for another stage.
    pub(crate) fn at(&self, stage: Stage) -> Self {
        Self { stage, ..self.clone() }
    }

    /// Emits a row to the rejects table, so that the caller can drop it. Without that table, returns the error for the job.
    #[cold]
    pub(crate) fn reject<U>(
        &self,
        row: &Row,
        cause: impl Display,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        self.rejected(row, cause)?.emit(out);
        Ok(())
    }

    /// The same for a caller that emits the result later.
    #[cold]
    pub(crate) fn rejected(&self, row: &Row, cause: impl Display) -> Result<Rejected, UserError> {
        let rejected = self.describe(row, cause);
        if self.is_enabled { Ok(rejected) } else { Err(rejected.into_error()) }
    }

    /// Values beyond the columns are the row's [position](mark::append_position).
    #[cold]
    pub(crate) fn describe(&self, row: &Row, cause: impl Display) -> Rejected {
        let position = mark::position(row.values.get(self.origin.columns.len()..).unwrap_or_default());
        self.with_raw(row.kind, self.json(&row.values), position, cause.to_string())
    }

    fn with_raw(&self, kind: RowKind, raw: Vec<u8>, position: Option<String>, error: String) -> Rejected {
        let Origin { table, operator, .. } = &*self.origin;
        Rejected {
            stage: self.stage,
            table: table.clone(),
            operator: operator.clone(),
            position,
            kind: kind.symbol().to_owned(),
            // The row of a late retraction may have been in time.
            is_repetition: kind.is_retraction() && self.stage != Stage::Late,
            raw,
            error,
        }
    }

    /// A row as an object.
    pub(crate) fn json(&self, values: &[Value]) -> Vec<u8> {
        let Origin { columns, zone, .. } = &*self.origin;
        let mut out = vec![b'{'];
        for (field, value) in columns.iter().zip(values).filter(|(field, _)| !field.name.is_empty()) {
            // Writing to memory does not fail.
            _ = json::member(&mut out, &field.name, value, &field.ty, Times { zone, is_for_gateway: false });
        }
        _ = json::close(&mut out, b"}");
        out
    }
}

impl Context<'_> {
    /// For rows that have these columns.
    pub(crate) fn rejector(&self, stage: Stage, columns: &[Field]) -> Rejector {
        let origin = Origin {
            table: self.table_names(),
            operator: self.name.clone(),
            columns: columns.to_vec(),
            zone: self.settings.zone.clone(),
        };
        Rejector { stage, is_enabled: self.rejects.is_enabled(), origin: Arc::new(origin) }
    }

    /// For the rows of an input.
    pub(crate) fn input_rejector(&self, stage: Stage, input: usize) -> Rejector {
        self.rejector(stage, &self.inputs.get(input).map_or_else(Vec::new, |step| shown_columns(step)))
    }

    /// Connects the bad rows of an operator to the rejects table, and returns the operator.
    pub(crate) fn rejecting(&self, operator: DataStream<Row>) -> DataStream<Row> {
        self.rejects.add(&operator);
        operator
    }

    /// The table of a sink, or those that the step's rows come from.
    fn table_names(&self) -> String {
        let mut names = BTreeSet::new();
        let (mut step, mut upstream) = (Some(self.step), BTreeSet::new());
        while let Some(Step { operator, inputs, .. }) = step {
            match operator {
                Operator::Sink(table) => return table.name.clone(),
                Operator::Source(Source { table, .. }) | Operator::Lookup(Lookup { table, .. }) => {
                    names.insert(table.name.as_str());
                }
                _ => {}
            }
            upstream.extend(inputs.iter().copied());
            step = upstream.pop_last().and_then(|index| self.steps.get(index));
        }
        Vec::from_iter(names).join(", ")
    }
}

/// The columns of a step, without names for those that a source leaves null.
pub(crate) fn shown_columns(step: &Step) -> Vec<Field> {
    let mut columns = step.columns.clone();
    if let Operator::Source(Source { table, usage, .. }) = &step.operator {
        for (index, (field, column)) in columns.iter_mut().zip(&table.columns).enumerate() {
            if usage.get(index) == Some(&Usage::Unused) || matches!(column.kind, ColumnKind::Computed(_)) {
                field.name.clear();
            }
        }
    }
    columns
}

/// The outputs for bad rows of all operators of a job.
#[derive(Default)]
pub(crate) struct Rejects {
    is_enabled: bool,
    is_bounded: bool,
    reports: RefCell<Vec<DataStream<Report>>>,
    pending: RefCell<Vec<DataStream<Rejected>>>,
}

impl Rejects {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self { is_enabled: plan.settings.rejects.is_some(), is_bounded: is_bounded(plan), ..Self::default() }
    }

    /// Whether the job has a rejects table.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether the job's input ends, so that errors can wait for that.
    pub(crate) fn is_bounded(&self) -> bool {
        self.is_bounded
    }

    /// Connects an operator that [emits](Rejected::emit) bad rows.
    pub(crate) fn add<T: Record>(&self, operator: &DataStream<T>) {
        if self.is_enabled {
            self.reports.borrow_mut().push(operator.get_side_output(&REPORTS));
        }
    }

    /// Connects an operator that [defers](Rejected::defer) errors.
    pub(crate) fn add_deferring(&self, operator: &DataStream<Row>) {
        self.pending.borrow_mut().push(operator.get_side_output(&PENDING));
    }

    /// Adds the operators that take the outputs, after all steps of the plan.
    pub(crate) fn build(&self, plan: &Plan, test: Option<&ChaosTest>) -> Result<(), SqlError> {
        if let [first, others @ ..] = self.pending.take().as_slice() {
            self.add(&pending::build(&first.union(others), self.is_enabled));
        }
        // `perennial chaos` counts the good rows of a source with such a plan, and must not write to the table.
        let is_query = plan.steps.iter().any(|step| step.operator == Operator::Collect);
        match (&plan.settings.rejects, self.reports.take().as_slice()) {
            (Some(table), [first, others @ ..]) if !is_query => {
                table::build(&first.union(others), table, plan, self.is_bounded, test)
            }
            _ => Ok(()),
        }
    }
}
