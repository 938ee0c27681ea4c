//! Bad rows: each either fails the job, or goes to the job's rejects table.
//!
//! An operator hands a bad row to its [`Rejector`], which emits it to a side output. [`Rejects`] collects those outputs while the graph
//! is built, and leads them through the check of the [`rate`] to the table. They follow the checkpoints' barriers like any other stream,
//! so the table is as exact as its sink.
//!
//! The operators that reject keep no state for it. Three operators at the end do: for [`pending`] errors, for the rejected rows that
//! [`retractions`] have to match, and for the rate.

pub(crate) mod mark;
mod pending;
mod rate;
mod retractions;
mod table;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::sync::{Arc, LazyLock};

use perennial::{Collector, DataStream, OutputTag, Record, SuppressRestarts, UserError};
use perennial_sql_expr::{Field, Row, RowKind, Value, Zone};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::physical::{Lookup, Operator, Plan, Settings, Source, Step, Usage};
use perennial_sql_planner::table::{Changes, ColumnKind};
use perennial_sql_planner::updates::varying_columns;
use perennial_types::layout::encoded;

use crate::connect::is_bounded;
use crate::operators::Context;
use crate::print::json::{self, Times};
use crate::verify::ChaosTest;

/// Ends the error of a row that a rejects table would take.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Hint {
    #[default]
    SetOption,
    /// The option is set already.
    UseInsert,
}

impl Hint {
    pub(crate) fn of(settings: &Settings) -> Self {
        if settings.ignores_rejects_table { Self::UseInsert } else { Self::SetOption }
    }
}

impl Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SetOption => {
                "to write such rows to a table and continue, SET 'table.exec.errors.table' = 'rejects' before an INSERT"
            }
            Self::UseInsert => {
                "a SELECT does not use the rejects table; to continue past such rows, run the query as an INSERT"
            }
        })
    }
}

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
    kind: RowKind,
    /// Whether it retracts a row that has been rejected.
    is_repetition: bool,
    raw: Vec<u8>,
    error: String,
    /// What a row and its retraction have in common. `None` if dropping a retraction cannot leave its row in the results.
    identity: Option<Vec<u8>>,
}

impl Rejected {
    /// The same row as another change.
    pub(crate) fn with_kind(self, kind: RowKind) -> Self {
        Self { kind, is_repetition: kind.is_retraction(), ..self }
    }

    /// For a row whose retraction is passed on as a deletion of its key.
    pub(crate) fn applied_by_key(self) -> Self {
        Self { identity: None, ..self }
    }

    fn excerpt(&self) -> String {
        cut(&String::from_utf8_lossy(&self.raw), EXCERPT_BYTES)
    }

    /// What a job without a rejects table fails with.
    pub(crate) fn into_error(self, hint: Hint) -> UserError {
        let (row, error) = (self.excerpt(), self.error);
        let error = if self.kind.is_retraction() {
            BadRow::Retraction { error, row }
        } else {
            BadRow::Addition { error, row, hint }
        };
        match self.stage {
            // After a restart, intermediate results can be other ones, and a user's function can succeed.
            Stage::Expression => error.into(),
            _ => SuppressRestarts::new(error).into(),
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
    #[error("{error}; the row is {row}; {hint}")]
    Addition { error: String, row: String, hint: Hint },
    /// A rejects table is no remedy: the job would [still fail](retractions).
    #[error(
        "{error}; the row is {row}, in a retraction; if an earlier query or option has accepted this row, deploy that again"
    )]
    Retraction { error: String, row: String },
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
    hint: Hint,
    origin: Arc<Origin>,
    /// The columns of [`Rejected::identity`], if rows have one.
    identifying: Option<Arc<[usize]>>,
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

    pub(crate) fn hint(&self) -> Hint {
        self.hint
    }

    /// The same for the output of these steps, side by side. If they retract whole rows, a rejected retraction has to match a rejected row.
    pub(crate) fn matching(self, inputs: &[&Step], steps: &[Step]) -> Self {
        let varying = inputs.iter().flat_map(|input| varying_columns(steps, input));
        let columns = self.origin.columns.iter().zip(varying).enumerate();
        let stable = columns.filter(|(_, (field, varies))| !field.name.is_empty() && !varies).map(|(index, _)| index);
        let identifying = inputs.iter().any(|input| input.changes == Changes::Retract).then(|| stable.collect());
        Self { identifying, ..self }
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
        if self.is_enabled { Ok(rejected) } else { Err(rejected.into_error(self.hint)) }
    }

    /// Values beyond the columns are the row's [position](mark::append_position).
    #[cold]
    pub(crate) fn describe(&self, row: &Row, cause: impl Display) -> Rejected {
        let position = mark::position(row.values.get(self.origin.columns.len()..).unwrap_or_default());
        self.with_raw(row.kind, &row.values, self.json(&row.values), position, cause.to_string())
    }

    /// Input that cannot be decoded has no values, so all of a table's has one identity.
    fn with_raw(
        &self,
        kind: RowKind,
        values: &[Value],
        raw: Vec<u8>,
        position: Option<String>,
        error: String,
    ) -> Rejected {
        let Origin { table, operator, .. } = &*self.origin;
        // A late retraction is dropped without a rejects table too, and its row may have been in time.
        let is_late = self.stage == Stage::Late;
        let identity = self.identifying.as_ref().filter(|_| !is_late).map(|columns| {
            let mut bytes = encoded(&(self.stage, table.clone()));
            columns.iter().filter_map(|column| values.get(*column)).for_each(|value| value.encode(&mut bytes));
            bytes
        });
        Rejected {
            stage: self.stage,
            table: table.clone(),
            operator: operator.clone(),
            position,
            kind,
            is_repetition: kind.is_retraction() && !is_late,
            raw,
            error,
            identity,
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
        let (is_enabled, hint) = (self.rejects.is_enabled(), Hint::of(self.settings));
        Rejector { stage, is_enabled, hint, origin: Arc::new(origin), identifying: None }
    }

    /// For the rows of an input.
    pub(crate) fn input_rejector(&self, stage: Stage, input: usize) -> Rejector {
        let input = self.inputs.get(input).copied();
        self.rejector(stage, &input.map_or_else(Vec::new, shown_columns)).matching(input.as_slice(), self.steps)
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
            self.add(&pending::build(&first.union(others), self.is_enabled, Hint::of(&plan.settings)));
        }
        // `perennial chaos` counts the good rows of a source with such a plan, and must not write to the table.
        let is_query = plan.steps.iter().any(|step| step.operator == Operator::Collect);
        match (&plan.settings.rejects, self.reports.take().as_slice()) {
            (Some(table), [first, others @ ..]) if !is_query => {
                let mut reports = first.union(others);
                if plan.steps.iter().any(|step| step.changes == Changes::Retract) {
                    reports = retractions::build(&reports);
                }
                table::build(&reports, table, plan, self.is_bounded, test)
            }
            _ => Ok(()),
        }
    }
}
