//! Functions with `OVER`.

use perennial_sql_expr::{DataType, Expr, Field};
use sqlparser::ast::{self, WindowFrameBound, WindowFrameUnits};

use super::aggregate::{self, Aggregate};
use super::block::{Block, Clause, Deferred, Placeholder};
use super::order::OrderItem;
use super::stage::Stage;
use super::syntax::Call;
use super::{Binder, Result, build};
use crate::calls::{AggregateFunction, Frame};
use crate::logical::Node;

#[derive(PartialEq)]
pub(super) enum Over {
    RowNumber { partition: Vec<Expr>, order: Vec<OrderItem> },
    Aggregate(OverWindow, Box<Aggregate>),
}

#[derive(PartialEq)]
pub(super) struct OverWindow {
    partition: Vec<Expr>,
    time: Expr,
    frame: Frame,
}

/// A window with the parts that it inherits from named ones.
#[derive(Default)]
struct Specification<'a> {
    partition: &'a [ast::Expr],
    order: &'a [ast::OrderByExpr],
    frame: Option<&'a ast::WindowFrame>,
}

impl<'a> Specification<'a> {
    fn resolve(
        binder: Binder,
        window: &'a ast::WindowType,
        mut named: &'a [ast::NamedWindowDefinition],
    ) -> Result<Self> {
        let mut resolved = Self::default();
        let mut base = match window {
            ast::WindowType::NamedWindow(name) => Some(name),
            ast::WindowType::WindowSpec(parts) => resolved.add(binder, parts)?,
        };
        while let Some(name) = base {
            let binder = binder.at_name(name);
            let mut matches = named.iter().enumerate().filter(|(_, window)| window.0.value == name.value);
            let Some((position, ast::NamedWindowDefinition(_, definition))) = matches.next() else {
                let error = binder.error(format!("there is no window `{}`", name.value));
                return Err(error
                    .hint("define it in a WINDOW clause")
                    .suggest(&name.value, named.iter().map(|window| &window.0.value)));
            };
            binder.refuse(&[(matches.next().is_some(), "a second window of the same name")])?;
            // A definition sees only earlier ones, so there is no cycle.
            named = named.split_at(position).0;
            base = match definition {
                ast::NamedWindowExpr::NamedWindow(name) => Some(name),
                ast::NamedWindowExpr::WindowSpec(parts) => resolved.add(binder, parts)?,
            };
        }
        Ok(resolved)
    }

    /// Returns the name of the window that `parts` extends.
    fn add(&mut self, binder: Binder, parts: &'a ast::WindowSpec) -> Result<Option<&'a ast::Ident>> {
        let ast::WindowSpec { window_name, partition_by, order_by, window_frame } = parts;
        binder.refuse(&[
            (!partition_by.is_empty() && !self.partition.is_empty(), "overriding a window's PARTITION BY"),
            (!order_by.is_empty() && !self.order.is_empty(), "overriding a window's ORDER BY"),
            (window_frame.is_some() && self.frame.is_some(), "overriding a window's frame"),
        ])?;
        if self.partition.is_empty() {
            self.partition = partition_by;
        }
        if self.order.is_empty() {
            self.order = order_by;
        }
        self.frame = self.frame.or(window_frame.as_ref());
        Ok(window_name.as_ref())
    }
}

impl Block<'_> {
    /// Without a `function`, it is `ROW_NUMBER`.
    pub(super) fn over(
        &mut self,
        function: Option<AggregateFunction>,
        call: &Call,
        window: &ast::WindowType,
    ) -> Result<Expr> {
        if self.clause != Clause::Select {
            let error = self.binder.error(format!("a function with OVER is not allowed in {}", self.clause.name()));
            return Err(error.hint("compute it in a subquery, or filter by it with QUALIFY"));
        }
        let specification = Specification::resolve(self.binder, window, self.windows)?;
        // A named window means the same in every clause, so it never sees the names of the select list.
        let is_named = !matches!(window, ast::WindowType::WindowSpec(ast::WindowSpec { window_name: None, .. }));
        let hidden = if is_named { std::mem::take(&mut self.outputs) } else { Vec::new() };
        let result = self.within(Clause::OverArgument, |block| match function {
            Some(function) => block.over_aggregate(function, call, &specification),
            None => block.row_number(call, &specification),
        });
        self.outputs.extend(hidden);
        result
    }

    fn row_number(&mut self, call: &Call, window: &Specification) -> Result<Expr> {
        let binder = self.binder;
        binder.refuse(&[
            (!call.arguments.is_empty(), "an argument of ROW_NUMBER"),
            (call.filter.is_some() || call.null_treatment.is_some(), "ROW_NUMBER with FILTER or IGNORE NULLS"),
            (window.frame.is_some(), "ROW_NUMBER with ROWS or RANGE"),
        ])?;
        if window.order.is_empty() {
            return Err(binder
                .error("ROW_NUMBER needs ORDER BY")
                .hint("for the order of arrival, write ORDER BY PROCTIME()"));
        }
        let partition = self.exprs(window.partition)?;
        let order =
            window.order.iter().map(|item| binder.order_item(item, self.expr(&item.expr)?)).collect::<Result<_>>()?;
        self.defer(Deferred::Over(Over::RowNumber { partition, order }), DataType::BigInt, binder.span)
    }

    fn over_aggregate(&mut self, function: AggregateFunction, call: &Call, window: &Specification) -> Result<Expr> {
        let aggregate = self.aggregate(function, call)?;
        let partition = self.exprs(window.partition)?;
        let unordered = |binder: Binder| {
            let error = binder.error(format!("{} with OVER needs ORDER BY one time attribute, ascending", call.name));
            error.hint("order by a column with a WATERMARK, or by PROCTIME()")
        };
        let [item] = window.order else { return Err(unordered(self.binder)) };
        let binder = self.binder.at_expr(&item.expr);
        let order = binder.order_item(item, self.expr(&item.expr)?)?;
        if order.descending || !order.expr.ty.is_timestamp() {
            return Err(unordered(binder));
        }
        let frame = match (&aggregate.function, window.frame) {
            // By the standard, LAG counts the rows of the partition, whatever the frame.
            (AggregateFunction::Lag(..), _) => Frame::Rows(None),
            (_, None) => Frame::Range(None),
            (_, Some(frame)) => binder.frame(frame)?,
        };
        let ty = aggregate.ty.clone();
        let over = Over::Aggregate(OverWindow { partition, time: order.expr, frame }, Box::new(aggregate));
        self.defer(Deferred::Over(over), ty, binder.span)
    }
}

impl Binder<'_> {
    fn frame(self, frame: &ast::WindowFrame) -> Result<Frame> {
        let ast::WindowFrame { units, start_bound, end_bound } = frame;
        let future = || {
            self.unsupported("a frame that does not end at the current row")
                .hint("write BETWEEN … PRECEDING AND CURRENT ROW")
        };
        if !matches!(end_bound, None | Some(WindowFrameBound::CurrentRow)) {
            return Err(future());
        }
        match (units, start_bound) {
            (WindowFrameUnits::Groups, _) => Err(self.unsupported("GROUPS").hint("use ROWS or RANGE")),
            (_, WindowFrameBound::Following(_)) => Err(future()),
            (WindowFrameUnits::Rows, WindowFrameBound::CurrentRow) => Ok(Frame::Rows(Some(0))),
            (WindowFrameUnits::Range, WindowFrameBound::CurrentRow) => Ok(Frame::Range(Some(0))),
            (WindowFrameUnits::Rows, WindowFrameBound::Preceding(rows)) => {
                Ok(Frame::Rows(rows.as_ref().map(|rows| self.count(rows, "the bound of ROWS")).transpose()?))
            }
            (WindowFrameUnits::Range, WindowFrameBound::Preceding(interval)) => {
                match interval.as_ref().map(|interval| self.duration(interval, "the bound of RANGE")).transpose()? {
                    Some(..0) => Err(future()),
                    millis => Ok(Frame::Range(millis)),
                }
            }
        }
    }
}

impl Stage<'_> {
    /// Computes all functions with `OVER`. `ROW_NUMBER` comes last, since it turns the stream into an updating one.
    pub(super) fn window_functions(&mut self) -> Result<()> {
        let block = self.block;
        for placeholder in &block.placeholders {
            if let Deferred::Over(Over::Aggregate(window, _)) = &placeholder.value
                && !self.computed.iter().any(|(bound, _)| *bound == placeholder.expr)
            {
                self.over_aggregates(block.binder.at(placeholder.span), window)?;
            }
        }
        for Placeholder { expr, value, span } in &block.placeholders {
            if let Deferred::Over(Over::RowNumber { partition, order }) = value {
                let partition = self.columns(partition)?;
                let columns = self.columns(order.iter().map(|item| &item.expr))?;
                let order = order.iter().zip(columns).map(|(item, column)| item.field(column)).collect();
                let added = vec![Field::new("ROW_NUMBER()", DataType::BigInt)];
                self.append(block.binder.at(*span), Node::RowNumber { partition, order }, added, vec![expr.clone()])?;
            }
        }
        Ok(())
    }

    /// One operation computes all aggregates over the same window.
    fn over_aggregates(&mut self, binder: Binder, window: &OverWindow) -> Result<()> {
        let mut aggregates = Vec::new();
        let mut results = Vec::new();
        for placeholder in &self.block.placeholders {
            if let Deferred::Over(Over::Aggregate(own, aggregate)) = &placeholder.value
                && own == window
            {
                aggregates.push(aggregate.map(|argument| self.lower(argument))?);
                results.push(placeholder.expr.clone());
            }
        }
        let partition = self.columns(&window.partition)?;
        let time = self.lower(&window.time)?;
        let time = binder.materialize_one(&mut self.relation, time)?;
        let calls = binder.aggregate_calls(&mut self.relation, aggregates)?;
        let added = aggregate::results(&calls);
        self.append(binder, Node::Over { partition, time, frame: window.frame, calls }, added, results)
    }

    fn append(&mut self, binder: Binder, node: Node, added: Vec<Field>, placeholders: Vec<Expr>) -> Result<()> {
        let width = self.relation.columns.len();
        self.relation = binder.append(build::take(&mut self.relation), node, added)?;
        self.computed.extend(placeholders.into_iter().zip(build::references(&self.relation.columns).split_off(width)));
        Ok(())
    }
}
