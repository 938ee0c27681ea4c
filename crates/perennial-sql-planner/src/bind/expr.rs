//! Operators and predicates.

use perennial_sql_expr::{DataType, Expr};
use sqlparser::ast::{self, BinaryOperator, Expr as Syntax, UnaryOperator};

use super::block::Block;
use super::{Result, build};
use crate::SqlError;

/// The name of a comparison, and that of its negation.
fn comparison(operator: &BinaryOperator) -> Option<(&'static str, &'static str)> {
    Some(match operator {
        BinaryOperator::Eq => ("=", "<>"),
        BinaryOperator::NotEq => ("<>", "="),
        BinaryOperator::Lt => ("<", ">="),
        BinaryOperator::LtEq => ("<=", ">"),
        BinaryOperator::Gt => (">", "<="),
        BinaryOperator::GtEq => (">=", "<"),
        _ => return None,
    })
}

impl Block<'_> {
    pub(super) fn expr(&mut self, expr: &Syntax) -> Result<Expr> {
        let enclosing = self.binder;
        self.binder = enclosing.at_expr(expr);
        let bound = self.binder.descend(|| self.operand(expr));
        self.binder = enclosing;
        bound
    }

    pub(super) fn exprs<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Syntax>) -> Result<Vec<Expr>> {
        exprs.into_iter().map(|expr| self.expr(expr)).collect()
    }

    pub(super) fn condition(&mut self, expr: &Syntax) -> Result<Expr> {
        let bound = self.expr(expr)?;
        let binder = self.binder.at_expr(expr);
        match &bound.ty {
            DataType::Boolean | DataType::Null => binder.cast(bound, &DataType::Boolean),
            other => Err(binder
                .error(format!("a condition must be BOOLEAN, but this is {other}"))
                .hint("compare the expression with a value")),
        }
    }

    fn operand(&mut self, expr: &Syntax) -> Result<Expr> {
        match expr {
            Syntax::Identifier(name) => self.path(std::slice::from_ref(name)),
            Syntax::CompoundIdentifier(path) => self.path(path),
            Syntax::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            Syntax::Value(value) => self.binder.literal(&value.value),
            Syntax::Prefixed { prefix, value } => self.binder.time_literal(prefix, value),
            Syntax::Interval(interval) => self.binder.interval(interval),
            Syntax::Nested(inner) => self.expr(inner),
            Syntax::Tuple(items) => self.binder.call("ROW", self.exprs(items)?),
            Syntax::UnaryOp { op, expr } => self.unary(*op, expr),
            Syntax::BinaryOp { op: op @ (BinaryOperator::And | BinaryOperator::Or), .. } => self.chain(op, expr),
            Syntax::BinaryOp { left, op, right } => self.binary(left, op, right),
            Syntax::Function(function) => self.match_function(function)?.map_or_else(|| self.function(function), Ok),
            Syntax::Subquery(query) => self.scalar_subquery(query),
            Syntax::Case { case_token: _, end_token: _, operand, conditions, else_result } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            _ => {
                let (predicate, negated) = self.predicate(expr)?;
                self.binder.not_if(negated, predicate)
            }
        }
    }

    /// The positive form of a predicate, and whether it is negated.
    fn predicate(&mut self, expr: &Syntax) -> Result<(Expr, bool)> {
        Ok(match expr {
            Syntax::IsNull(x) | Syntax::IsUnknown(x) => (self.apply("IS NULL", &[x])?, false),
            Syntax::IsNotNull(x) | Syntax::IsNotUnknown(x) => (self.apply("IS NULL", &[x])?, true),
            Syntax::IsTrue(x) => (self.apply("IS TRUE", &[x])?, false),
            Syntax::IsNotTrue(x) => (self.apply("IS TRUE", &[x])?, true),
            Syntax::IsFalse(x) => (self.apply("IS FALSE", &[x])?, false),
            Syntax::IsNotFalse(x) => (self.apply("IS FALSE", &[x])?, true),
            Syntax::IsNotDistinctFrom(x, y) => (self.apply("IS NOT DISTINCT FROM", &[x, y])?, false),
            Syntax::IsDistinctFrom(x, y) => (self.apply("IS NOT DISTINCT FROM", &[x, y])?, true),
            Syntax::IsJson { expr, kind, unique_keys: None, negated } => {
                let kind = kind.as_ref().map_or("VALUE".to_owned(), ToString::to_string);
                (self.binder.call("IS JSON", vec![self.expr(expr)?, build::string(&kind)])?, *negated)
            }
            Syntax::Between { expr, negated, low, high } => (self.between(expr, low, high)?, *negated),
            Syntax::Like { negated, any: false, expr, pattern, escape_char } => {
                (self.pattern("LIKE", [expr, pattern], escape_char.as_deref())?, *negated)
            }
            Syntax::SimilarTo { negated, expr, pattern, escape_char } => {
                (self.pattern("SIMILAR TO", [expr, pattern], escape_char.as_deref())?, *negated)
            }
            Syntax::In { expr, target: ast::InTarget::List(items), negated, global: false } => {
                (self.in_list(expr, items)?, *negated)
            }
            Syntax::In { expr, target: ast::InTarget::Subquery(query), negated, global: false } => {
                (self.any_subquery(expr, "=", query)?, *negated)
            }
            Syntax::AnyOp { left, compare_op, right, is_some: _ } | Syntax::AllOp { left, compare_op, right } => {
                let is_all = matches!(expr, Syntax::AllOp { .. });
                let (Syntax::Subquery(query), Some((operator, opposite))) = (&**right, comparison(compare_op)) else {
                    return Err(self.unsupported(expr));
                };
                // `x > ALL (…)` is `NOT x <= ANY (…)`.
                (self.any_subquery(left, if is_all { opposite } else { operator }, query)?, is_all)
            }
            Syntax::Exists { subquery, negated } => (self.exists(subquery)?, *negated),
            _ => return Err(self.unsupported(expr)),
        })
    }

    fn unsupported(&self, expr: &Syntax) -> SqlError {
        let (feature, hint) = match expr {
            Syntax::ILike { .. } => ("ILIKE", "write LOWER(text) LIKE 'pattern'"),
            Syntax::RLike { .. } => ("REGEXP or RLIKE as an operator", "write REGEXP(text, 'pattern')"),
            Syntax::Like { .. } => ("LIKE ANY", "combine the patterns with OR"),
            Syntax::AnyOp { .. } | Syntax::AllOp { .. } => {
                ("this use of ANY or ALL", "use IN, EXISTS, or a subquery with MIN or MAX")
            }
            Syntax::In { .. } => ("IN UNNEST", "use ARRAY_CONTAINS"),
            Syntax::IsJson { .. } => ("UNIQUE KEYS", "write IS JSON without this clause"),
            Syntax::Collate { .. } => ("COLLATE", "to ignore case, use LOWER"),
            Syntax::OuterJoin(_) => ("the operator (+)", "use LEFT JOIN"),
            _ => ("this kind of expression", "this syntax is not part of Flink's dialect"),
        };
        self.binder.unsupported(feature).hint(hint)
    }

    fn apply(&mut self, name: &str, operands: &[&Syntax]) -> Result<Expr> {
        self.binder.call(name, self.exprs(operands.iter().copied())?)
    }

    fn pattern(&mut self, name: &str, operands: [&Syntax; 2], escape: Option<&Syntax>) -> Result<Expr> {
        self.binder.call(name, self.exprs(operands.into_iter().chain(escape))?)
    }

    fn unary(&mut self, operator: UnaryOperator, operand: &Syntax) -> Result<Expr> {
        match (operator, operand) {
            // The sign is part of the literal: -2147483648 is an INT.
            (
                UnaryOperator::Minus,
                Syntax::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), .. }),
            ) => self.binder.number(&format!("-{digits}")),
            (UnaryOperator::Minus, _) => self.apply("NEGATE", &[operand]),
            (UnaryOperator::Plus, _) => self.expr(operand),
            (UnaryOperator::Not, _) => self.binder.call("NOT", vec![self.condition(operand)?]),
            _ => Err(self.binder.unsupported(format!("the operator {operator}"))),
        }
    }

    /// `a OR b OR …` as one call, so that its length does not count as depth.
    fn chain(&mut self, operator: &BinaryOperator, mut expr: &Syntax) -> Result<Expr> {
        let mut operands = Vec::new();
        while let Syntax::BinaryOp { left, op, right } = expr
            && op == operator
        {
            operands.push(&**right);
            expr = left;
        }
        operands.push(expr);
        let operands = operands.into_iter().rev().map(|operand| self.condition(operand)).collect::<Result<_>>()?;
        self.binder.call(&operator.to_string(), operands)
    }

    fn binary(&mut self, left: &Syntax, operator: &BinaryOperator, right: &Syntax) -> Result<Expr> {
        use BinaryOperator::{Divide, Eq, Gt, GtEq, Lt, LtEq, Minus, Modulo, Multiply, NotEq, Plus, StringConcat};
        let binder = self.binder;
        match operator {
            Eq | NotEq if binder.row_items(left)?.len() > 1 && binder.row_items(right)?.len() > 1 => {
                binder.not_if(*operator == NotEq, self.in_list(left, std::slice::from_ref(right))?)
            }
            Eq | NotEq | Lt | LtEq | Gt | GtEq | Plus | Minus | Multiply | Divide | Modulo | StringConcat => {
                self.apply(&operator.to_string(), &[left, right])
            }
            BinaryOperator::Overlaps => {
                let ([start, end], [other_start, other_end]) = (self.period(left)?, self.period(right)?);
                binder.and(vec![binder.call("<=", vec![start, other_end])?, binder.call(">=", vec![end, other_start])?])
            }
            _ => Err(binder
                .unsupported(format!("the operator {operator}"))
                .hint("write the condition with comparisons, AND and OR")),
        }
    }

    /// The earlier and the later end of `(time, time)` or `(time, interval)`.
    fn period(&mut self, pair: &Syntax) -> Result<[Expr; 2]> {
        let binder = self.binder.at_expr(pair);
        let Ok([first, mut second]) = <[Expr; 2]>::try_from(self.exprs(binder.row_items(pair)?)?) else {
            return Err(binder
                .error("OVERLAPS needs a time period on each side")
                .hint("write (start, end) or (start, interval)"));
        };
        if matches!(second.ty, DataType::IntervalMillis | DataType::IntervalMonths) {
            second = binder.call("+", vec![binder.copy(&first)?, second])?;
        }
        let is_ordered = binder.call("<=", vec![binder.copy(&first)?, binder.copy(&second)?])?;
        let either = |a, b| binder.call("CASE", vec![binder.copy(&is_ordered)?, binder.copy(a)?, binder.copy(b)?]);
        Ok([either(&first, &second)?, either(&second, &first)?])
    }

    fn between(&mut self, value: &Syntax, low: &Syntax, high: &Syntax) -> Result<Expr> {
        let binder = self.binder;
        let value = self.expr(value)?;
        let compare = |name, bound| binder.call(name, vec![binder.copy(&value)?, binder.copy(bound)?]);
        let range = |low, high| binder.and(vec![compare(">=", low)?, compare("<=", high)?]);
        // The dialect marks BETWEEN SYMMETRIC in this way.
        let symmetric = if let Syntax::Named { expr, name: _ } = low { Some(&**expr) } else { None };
        let low = self.expr(symmetric.unwrap_or(low))?;
        let high = self.expr(high)?;
        if symmetric.is_some() { binder.or(vec![range(&low, &high)?, range(&high, &low)?]) } else { range(&low, &high) }
    }

    /// Rows are compared field by field, so that a null field makes the result unknown.
    fn in_list(&mut self, value: &Syntax, items: &[Syntax]) -> Result<Expr> {
        let mut values = self.exprs(self.binder.row_items(value)?)?;
        if values.len() == 1 {
            values.extend(self.exprs(items)?);
            return self.binder.call("IN", values);
        }
        let mut alternatives = Vec::new();
        for item in items {
            let binder = self.binder.at_expr(item);
            alternatives.push(binder.and(binder.comparisons(
                &values,
                "=",
                &self.exprs(binder.row_items(item)?)?,
            )?)?);
        }
        self.binder.or(alternatives)
    }

    fn case(&mut self, operand: Option<&Syntax>, branches: &[ast::CaseWhen], default: Option<&Syntax>) -> Result<Expr> {
        let operand = operand.map(|operand| self.expr(operand)).transpose()?;
        let mut arguments = Vec::new();
        for ast::CaseWhen { condition, result } in branches {
            let binder = self.binder.at_expr(condition);
            arguments.push(match (&operand, condition) {
                (Some(operand), Syntax::Tuple(values)) => {
                    let tests =
                        values.iter().map(|value| binder.call("=", vec![binder.copy(operand)?, self.expr(value)?]));
                    binder.or(tests.collect::<Result<_>>()?)?
                }
                _ => self.condition(condition)?,
            });
            arguments.push(self.expr(result)?);
        }
        arguments.push(default.map_or(Ok(build::null(DataType::Null)), |default| self.expr(default))?);
        self.binder.call("CASE", arguments)
    }

    /// A path with subscripts, such as `t.parts[1].name`.
    fn access(&mut self, root: &Syntax, mut steps: &[ast::AccessExpr]) -> Result<Expr> {
        let mut value = if let Syntax::Identifier(first) = root {
            let mut path = vec![first.clone()];
            while let [ast::AccessExpr::Dot(Syntax::Identifier(name)), rest @ ..] = steps {
                path.push(name.clone());
                steps = rest;
            }
            self.path(&path)?
        } else {
            self.expr(root)?
        };
        self.binder.check(steps.len(), crate::parse::query::NESTING_MAX, "consecutive subscripts")?;
        for step in steps {
            value = match step {
                ast::AccessExpr::Dot(Syntax::Identifier(name)) => self.binder.field(value, name)?,
                ast::AccessExpr::Dot(other) => {
                    return Err(self.binder.at_expr(other).error("expected the name of a field"));
                }
                ast::AccessExpr::Subscript(ast::Subscript::Index { index }) => {
                    self.binder.call("ITEM", vec![value, self.expr(index)?])?
                }
                ast::AccessExpr::Subscript(_) => {
                    return Err(self.binder.unsupported("an array slice in brackets").hint("use ARRAY_SLICE"));
                }
            };
        }
        Ok(value)
    }
}
