//! `WATERMARK FOR`: the largest value of an expression in each split, before any filter.

use std::time::Duration;

use perennial::{DataStream, WatermarkGenerator, WatermarkStrategy};
use perennial_sql_expr::{DataType, Evaluator, Expr, ExprKind, Row, Value, functions};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::physical::{JoinStrategy, Operator, Settings, Step};
use perennial_sql_planner::table::{ColumnKind, Table, Watermark};
use perennial_types::config::ConfigValue;
use perennial_types::config::options::{AUTO_WATERMARK_INTERVAL, PIPELINE_SQL_BACKFILL_DELAY};

use super::columns::set;
use crate::operators::Context;
use crate::options::{OptionSpec, Options};
use crate::rejects::{Stage, shown_columns};

/// The default of `pipeline.auto-watermark-interval`.
const DEFAULT_INTERVAL: Duration = Duration::from_millis(200);

pub(super) const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new(
        "scan.watermark.idle-timeout",
        "",
        "Time without rows after which the source counts as idle. Overrides `table.exec.source.idle-timeout`",
    ),
    OptionSpec::new(
        "scan.watermark.emit.strategy",
        "on-periodic",
        "`on-event` emits a watermark after each row that advances it",
    ),
];

pub(super) const ALIGNMENT_OPTIONS: &[OptionSpec] = &[
    OptionSpec::new(
        "scan.watermark.alignment.group",
        "",
        "The watermark alignment group. A source pauses while its watermark is too far ahead of the group's",
    ),
    OptionSpec::new(
        "scan.watermark.alignment.max-drift",
        "",
        "How far a partition's watermark may be ahead of the alignment group's; required if a group is set",
    ),
    OptionSpec::new(
        "scan.watermark.alignment.update-interval",
        "1 s",
        "How often TaskManagers exchange the watermark of the alignment group",
    ),
];

/// When a source emits its watermark.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Emit {
    /// Every `pipeline.auto-watermark-interval`.
    Periodic,
    /// After a row that advances it by more than that interval. No clock is involved, so the same rows are late in each run.
    OnProgress,
    /// In both cases.
    Both,
}

pub(super) struct WatermarkOptions<'a> {
    idle_timeout: Option<Duration>,
    on_event: bool,
    /// The group and its maximum drift.
    alignment: Option<(&'a str, Duration)>,
    update_interval: Duration,
}

impl<'a> WatermarkOptions<'a> {
    pub(super) fn of(table: &'a Table) -> Result<Self, SqlError> {
        let options = Options::new(table, "scan.watermark.");
        let alignment = match (options.text("alignment.group"), options.get("alignment.max-drift")?) {
            (Some(_), None) => return Err(options.missing("alignment.max-drift")),
            (None, Some(_)) => return Err(options.missing("alignment.group")),
            (group, drift) => group.zip(drift),
        };
        Ok(Self {
            idle_timeout: options.get("idle-timeout")?,
            on_event: options.choice("emit.strategy", &[("on-periodic", false), ("on-event", true)])?.unwrap_or(false),
            alignment,
            update_interval: options.get("alignment.update-interval")?.unwrap_or(Duration::from_secs(1)),
        })
    }
}

/// Adds the table's watermarks, if it has any. `scale` gives an operator the source's parallelism, which keeps it in the source's chain.
pub(super) fn assign(
    rows: &DataStream<Row>,
    table: &Table,
    emit: Emit,
    context: &Context<'_>,
    scale: &dyn Fn(DataStream<Row>) -> DataStream<Row>,
) -> Result<DataStream<Row>, SqlError> {
    let settings = context.settings;
    let Some(time) = table.watermark.as_ref().and_then(|watermark| EventTime::new(table, watermark, settings)) else {
        return Ok(rows.clone());
    };
    let options = WatermarkOptions::of(table)?;
    let interval = rows.environment().option(AUTO_WATERMARK_INTERVAL.key).and_then(|text| Duration::parse(&text));
    let step = match emit {
        _ if options.on_event => 0,
        Emit::Periodic => i64::MAX,
        Emit::OnProgress | Emit::Both => {
            interval.unwrap_or(DEFAULT_INTERVAL).as_millis().try_into().unwrap_or(i64::MAX)
        }
    };
    let is_periodic = emit != Emit::OnProgress;
    let generator = Generator { formula: time.formula.clone(), step, is_periodic, highest: None, emitted: 0 };
    let (column, formula) = (time.column, time.formula.clone());
    let mut strategy = WatermarkStrategy::for_generator(move || generator.clone())
        .with_timestamp_assigner(move |row: &Row| formula.checked_time(row, column));
    if let Some(timeout) = options.idle_timeout.or(settings.idle_timeout).filter(|timeout| !timeout.is_zero()) {
        strategy = strategy.with_idleness(timeout);
        if settings.generation.is_some() {
            // Idleness is measured in watermark intervals, which take longer on a busy machine.
            let delay = timeout.saturating_add(interval.unwrap_or(DEFAULT_INTERVAL)).saturating_mul(2);
            let (env, key) = (rows.environment(), PIPELINE_SQL_BACKFILL_DELAY.key);
            let of_other_sources = env.option(key).and_then(|text| Duration::parse(&text)).unwrap_or_default();
            env.set_option(key, &format!("{} ms", delay.max(of_other_sources).as_millis()));
        }
    }
    if let Some((group, drift)) = options.alignment {
        strategy = strategy.with_watermark_alignment_every(group, drift, options.update_interval);
    }
    let rejector = context.rejector(Stage::EventTime, &shown_columns(context.step));
    let prepare = move |mut row: Row| match time.compute(&mut row) {
        Ok(()) => Ok(row),
        Err(error) => Err(rejector.describe(&row, error).into_error(rejector.hint())),
    };
    // Outside the source's task, the rows of all splits would share one watermark.
    let timed = if context.rejects.is_enabled() {
        // The check for bad rows has computed the time.
        rows.clone()
    } else {
        scale(rows.try_map(prepare).name("EventTime").require_chaining())
    };
    Ok(scale(timed.assign_timestamps_and_watermarks(strategy).name("Watermarks").require_chaining()))
}

/// Whether the results of a step cannot depend on watermarks. `CURRENT_WATERMARK` is not deterministic.
pub(super) fn is_ignored_by(step: &Step) -> bool {
    match &step.operator {
        Operator::Calc(calc) => calc.filter.iter().chain(&calc.projection).all(functions::is_deterministic),
        Operator::Join(join) => matches!(join.strategy, JoinStrategy::Regular | JoinStrategy::Threshold),
        Operator::TopN(top) => top.window.is_none(),
        Operator::Source(_)
        | Operator::Union
        | Operator::Aggregate(_)
        | Operator::Normalize(_)
        | Operator::Materialize(_) => true,
        Operator::DropUpdateBefore | Operator::Sink(_) | Operator::Collect => true,
        _ => false,
    }
}

/// The watermark of a row.
#[derive(Clone)]
enum Formula {
    /// This many milliseconds before its event time: nearly all tables.
    Delay(i64),
    Other(Evaluator),
}

impl Formula {
    fn new(expr: &Expr, time_column: usize, settings: &Settings) -> Self {
        match (&expr.kind, expr.operands()) {
            (ExprKind::Column(column), _) if *column == time_column => Self::Delay(0),
            (
                ExprKind::Call("-", _),
                [time, Expr { kind: ExprKind::Literal(Value::Int(delay)), ty: DataType::IntervalMillis }],
            ) if time.as_column() == Some(time_column) => Self::Delay(*delay),
            _ => Self::Other(Evaluator::new(expr, settings)),
        }
    }

    /// The time that must not be in the future if the row is to advance the watermark. A formula may read any column.
    #[inline]
    fn checked_time(&self, row: &Row, time_column: usize) -> i64 {
        let time = row.get(time_column).as_millis();
        let watermark = match self {
            Self::Delay(_) => None,
            Self::Other(formula) => formula.eval(&row.values).ok().and_then(|watermark| watermark.as_millis()),
        };
        time.max(watermark).unwrap_or(i64::MIN)
    }
}

/// Does what can fail, because a [`WatermarkGenerator`] cannot.
#[derive(Clone)]
pub(super) struct EventTime {
    column: usize,
    name: String,
    computed: Option<Evaluator>,
    formula: Formula,
}

impl EventTime {
    pub(super) fn new(table: &Table, watermark: &Watermark, settings: &Settings) -> Option<Self> {
        let column = watermark.column;
        let declared = table.columns.get(column)?;
        let stored = Expr::column(column, declared.ty.clone());
        let computed = if let ColumnKind::Computed(expr) = &declared.kind { Some(expr) } else { None };
        let expr = watermark.expr.replace(&mut |part| (Some(part) == computed).then(|| stored.clone()));
        let mut is_read = false;
        expr.visit(&mut |part| is_read |= part.as_column() == Some(column));
        let computed = computed.filter(|_| is_read).map(|expr| Evaluator::new(expr, settings));
        Some(Self { column, name: declared.name.clone(), computed, formula: Formula::new(&expr, column, settings) })
    }

    /// Stores a computed event time in its column, which is free until the next projection.
    #[inline]
    pub(super) fn compute(&self, row: &mut Row) -> Result<(), String> {
        if let Some(computed) = &self.computed {
            let time = computed.eval(&row.values).map_err(|error| format!("column `{}`: {error}", self.name))?;
            set(&mut row.values, self.column, time);
        }
        if let Formula::Other(formula) = &self.formula {
            formula.eval(&row.values).map_err(|error| format!("the watermark for `{}`: {error}", self.name))?;
        }
        Ok(())
    }
}

#[derive(Clone)]
struct Generator {
    formula: Formula,
    /// A larger advance is emitted at once.
    step: i64,
    is_periodic: bool,
    highest: Option<i64>,
    /// Starts at 1970, as in Flink, so that the same rows are late there.
    emitted: i64,
}

impl WatermarkGenerator<Row> for Generator {
    fn on_event(&mut self, row: &Row, time: i64) -> Option<i64> {
        let watermark = match &self.formula {
            Formula::Delay(delay) => time.saturating_sub(*delay),
            Formula::Other(formula) => formula.eval(&row.values).ok()?.as_millis()?,
        };
        // The largest watermark would announce the end of the input.
        let watermark = watermark.min(i64::MAX - 1);
        self.highest = self.highest.max(Some(watermark));
        if watermark.saturating_sub(self.emitted) <= self.step {
            return None;
        }
        self.emitted = watermark;
        Some(watermark)
    }

    fn on_periodic_emit(&mut self) -> Option<i64> {
        self.highest.filter(|_| self.is_periodic)
    }
}
