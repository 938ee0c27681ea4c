//! Which ranges of a column's values no filter after a source accepts, so that their row groups need not be read.

use perennial_sql_expr::{Evaluator, Expr, ExprKind, Value, functions};
use perennial_sql_planner::physical::{Calc, Operator, Settings, Source};

use crate::operators::Context;

/// A condition that every row of a source has to meet to affect the result.
#[derive(Clone, Debug, Default)]
pub(crate) enum Predicate {
    #[default]
    Unknown,
    /// A column by name, and whether its value may be less than, equal to and greater than the constant.
    Compare(String, [bool; 3], Value),
    All(Vec<Predicate>),
    Any(Vec<Predicate>),
}

impl Predicate {
    pub(crate) fn of(source: &Source, context: &Context<'_>) -> Self {
        // Watermarks are computed from all rows.
        if source.table.watermark.is_some() {
            return Self::Unknown;
        }
        let is_source = |input: &usize| context.steps.get(*input).is_some_and(|step| std::ptr::eq(step, context.step));
        let consumers = context.steps.iter().filter(|step| step.inputs.iter().any(is_source));
        let filters = consumers.map(|step| match &step.operator {
            Operator::Calc(Calc { filter: Some(filter), .. }) => Self::new(filter, source, context.settings),
            _ => Self::Unknown,
        });
        Self::Any(filters.collect())
    }

    fn new(filter: &Expr, source: &Source, settings: &Settings) -> Self {
        let ExprKind::Call(name, operands) = &filter.kind else { return Self::Unknown };
        let each = || operands.iter().map(|operand| Self::new(operand, source, settings)).collect();
        let compare = |column: &Expr, accepts, other| {
            Some(Self::Compare(
                source.table.columns.get(uncast(column).as_column()?)?.name.clone(),
                accepts,
                constant(other, settings)?,
            ))
        };
        match (*name, operands.as_slice()) {
            ("AND", _) => Self::All(each()),
            ("OR", _) => Self::Any(each()),
            ("IN", [column, items @ ..]) => Self::Any(
                items.iter().map(|item| compare(column, [false, true, false], item).unwrap_or_default()).collect(),
            ),
            ("<" | "<=" | "=" | "<>" | ">=" | ">", [a, b]) => {
                let [less, equal, greater] = ['<', '=', '>'].map(|sign| name.contains(sign));
                compare(a, [less, equal, greater], b)
                    .or_else(|| compare(b, [greater, equal, less], a))
                    .unwrap_or_default()
            }
            _ => Self::Unknown,
        }
    }

    /// False only if it holds for no row whose value in `column` is null or within the bounds.
    pub(super) fn may_hold(&self, column: &str, min: &Value, max: &Value) -> bool {
        match self {
            Self::Compare(name, [less, equal, greater], value) if name == column => {
                (*less && min < value) || (*equal && (min..=max).contains(&value)) || (*greater && max > value)
            }
            Self::Unknown | Self::Compare(..) => true,
            Self::All(parts) => parts.iter().all(|part| part.may_hold(column, min, max)),
            Self::Any(parts) => parts.iter().any(|part| part.may_hold(column, min, max)),
        }
    }
}

/// Removes a cast that changes no value.
fn uncast(expr: &Expr) -> &Expr {
    use perennial_sql_expr::DataType::{BigInt, Decimal, Int, SmallInt, TinyInt};
    let (ExprKind::Call("CAST", _), [operand]) = (&expr.kind, expr.operands()) else { return expr };
    match (&operand.ty, &expr.ty) {
        (TinyInt | SmallInt | Int, Int | BigInt) => operand,
        (Decimal(from, from_scale), Decimal(to, to_scale)) if from <= to && from_scale == to_scale => operand,
        _ => expr,
    }
}

fn constant(expr: &Expr, settings: &Settings) -> Option<Value> {
    let mut is_constant = functions::is_deterministic(expr);
    expr.visit(&mut |part| is_constant &= part.as_column().is_none());
    is_constant.then(|| Evaluator::new(expr, settings).eval(&[]).ok())?
}
