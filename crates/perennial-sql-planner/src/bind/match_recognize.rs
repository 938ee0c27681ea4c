//! `MATCH_RECOGNIZE`, in the form that [the parser](crate::parse::query) gives it.

mod operands;
mod variables;

use perennial_sql_expr::{Expr, Field, SortField};
use sqlparser::ast::{self, AfterMatchSkip, TableFactor};

pub(super) use self::operands::MatchValue;
use self::operands::{DEFINE, MEASURES};
use super::block::{Block, Clause};
use super::from::Source;
use super::scope::Scope;
use super::{Binder, Result, build};
use crate::logical::Node;
use crate::pattern::{MatchRecognize, Skip, Variable};

impl Binder<'_> {
    pub(super) fn match_recognize(self, factor: &TableFactor) -> Result<Source> {
        let TableFactor::MatchRecognize {
            table,
            partition_by,
            order_by,
            measures,
            // The parser has refused `ALL ROWS PER MATCH`.
            rows_per_match: _,
            after_match_skip,
            pattern,
            symbols,
            alias: _,
        } = factor
        else {
            return Err(self.error("expected MATCH_RECOGNIZE"));
        };
        let (Source { relation: input, scope }, within) = self.match_input(table)?;
        let partition = partition_by.iter().map(|key| Ok(self.match_column(key, &scope, "PARTITION BY")?.0));
        let partition: Vec<usize> = partition.collect::<Result<_>>()?;
        let order = self.match_order(order_by, &scope)?;
        let mut variables = self.pattern_variables(pattern)?;
        let scope = self.variable_scope(&scope, &variables)?;
        self.define(symbols, &scope, &input.columns, &mut variables)?;
        let skip = self.skip(after_match_skip.as_ref(), &variables)?;

        if measures.is_empty() {
            return Err(self.error("MATCH_RECOGNIZE needs MEASURES").hint("list the values that each match gives"));
        }
        let mut block = Block::new(self, &scope, Clause::Scalar(MEASURES));
        let exprs = block.exprs(measures.iter().map(|measure| &measure.expr))?;
        let (exprs, results) = block.over_operands(&exprs, &input.columns)?;
        let mut columns: Vec<Field> = partition.iter().filter_map(|key| input.columns.get(*key).cloned()).collect();
        let mut projection = build::references(&columns);
        let mut output = columns.clone();
        for (measure, expr) in measures.iter().zip(exprs) {
            self.check_quotes(&measure.alias)?;
            if output.iter().any(|column| column.name == measure.alias.value) {
                let error =
                    self.at_name(&measure.alias).error(format!("the name `{}` is used twice", measure.alias.value));
                return Err(error.hint("the result has the columns of PARTITION BY and MEASURES: rename this one"));
            }
            output.push(Field::new(&measure.alias.value, expr.ty.clone()));
            projection.push(expr.remap(&|operand| partition.len() + operand));
        }
        columns.extend(results.iter().map(|result| result.field(&variables, &input.columns)));
        let node = Node::Match(Box::new(MatchRecognize { partition, order, variables, within, skip, results }));
        let matches = self.relation(node, vec![input], columns)?;
        Ok(Source::of(self.project(matches, projection, output)?))
    }

    /// The input and `WITHIN`, which the parser has made the arguments of a call.
    fn match_input(self, call: &TableFactor) -> Result<(Source, Option<i64>)> {
        let invalid = || self.error("MATCH_RECOGNIZE must follow a table or a subquery");
        let TableFactor::Table { args: Some(call), .. } = call else { return Err(invalid()) };
        let (input, within) = match *self.positional(&call.args)?.as_slice() {
            [ast::Expr::Subquery(input)] => (input, None),
            [ast::Expr::Subquery(input), interval] => (input, Some(self.within(interval)?)),
            _ => return Err(invalid()),
        };
        match &*input.body {
            ast::SetExpr::Select(select) if select.selection.is_none() => Ok((self.from(&select.from)?, within)),
            _ => Err(invalid()),
        }
    }

    fn within(self, interval: &ast::Expr) -> Result<i64> {
        match self.duration(interval, "WITHIN")? {
            ..=0 => Err(self.at_expr(interval).error("WITHIN must be positive").hint("for no limit, leave it out")),
            millis => Ok(millis),
        }
    }

    fn match_column(self, key: &ast::Expr, scope: &Scope, clause: &'static str) -> Result<(usize, Expr)> {
        let expr = self.scalar(key, scope, clause)?;
        let Some(column) = expr.as_column() else {
            let error = self.at_expr(key).error(format!("{clause} of MATCH_RECOGNIZE takes only columns"));
            return Err(error.hint("compute the value in a subquery or view"));
        };
        Ok((column, expr))
    }

    fn match_order(self, items: &[ast::OrderByExpr], scope: &Scope) -> Result<Vec<SortField>> {
        if items.is_empty() {
            return Err(self.error("MATCH_RECOGNIZE needs ORDER BY").hint("order the rows by a time attribute"));
        }
        let mut order = Vec::new();
        for item in items {
            let (column, expr) = self.match_column(&item.expr, scope, "ORDER BY")?;
            let field = self.order_item(item, expr)?.field(column);
            if order.is_empty() && field.descending {
                let error = self.at_expr(&item.expr).error("MATCH_RECOGNIZE needs its rows in ascending order of time");
                return Err(error.hint("remove DESC"));
            }
            order.push(field);
        }
        Ok(order)
    }

    /// Gives the variables their conditions.
    fn define(
        self,
        definitions: &[ast::SymbolDefinition],
        scope: &Scope,
        input: &[Field],
        variables: &mut [Variable],
    ) -> Result<()> {
        let mut defined = Vec::new();
        for ast::SymbolDefinition { symbol, definition } in definitions {
            let index = self.variable_index(symbol, variables)?;
            if defined.contains(&index) {
                let error = self.at_name(symbol).error(format!("the variable `{}` is defined twice", symbol.value));
                return Err(error.hint("combine the conditions with AND"));
            }
            defined.push(index);
            let mut block = Block::new(self, scope, Clause::Scalar(DEFINE));
            let condition = block.condition(definition)?;
            let (conditions, operands) = block.over_operands(&[condition], input)?;
            if let Some(variable) = variables.get_mut(index) {
                variable.condition = self.and(conditions)?;
                variable.operands = operands;
            }
        }
        Ok(())
    }

    fn skip(self, skip: Option<&AfterMatchSkip>, variables: &[Variable]) -> Result<Skip> {
        Ok(match skip {
            // Flink's default differs from the standard's.
            None | Some(AfterMatchSkip::ToNextRow) => Skip::ToNextRow,
            Some(AfterMatchSkip::PastLastRow) => Skip::PastLastRow,
            Some(AfterMatchSkip::ToFirst(name)) => Skip::ToFirst(self.variable_index(name, variables)?),
            Some(AfterMatchSkip::ToLast(name)) => Skip::ToLast(self.variable_index(name, variables)?),
        })
    }
}
