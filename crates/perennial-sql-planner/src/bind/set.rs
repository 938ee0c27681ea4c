//! `UNION`, `INTERSECT` and `EXCEPT`.

use perennial_sql_expr::{DataType, Expr, Field, functions};
use sqlparser::ast::{SetExpr, SetOperator, SetQuantifier};

use super::aggregate::Aggregate;
use super::{Binder, Result, build, syntax};
use crate::calls::JoinKind;
use crate::logical::{Node, Relation};

impl Binder<'_> {
    /// Binds a chain of set operations in a loop. Consecutive unions of one kind become one operation.
    pub(super) fn set_operations(self, mut body: &SetExpr) -> Result<Relation> {
        self.catalog.column_order.has_positions.set(true);
        let mut steps = Vec::new();
        while let SetExpr::SetOperation { left, op, set_quantifier, right } = body {
            let all = *set_quantifier == SetQuantifier::All;
            self.refuse(&[(
                !all && !matches!(set_quantifier, SetQuantifier::Distinct | SetQuantifier::None),
                "BY NAME",
            )])?;
            steps.push(((*op, all), &**right));
            body = left;
        }
        let mut result = self.body(body)?;
        while let Some((kind @ (operator, all), right)) = steps.pop() {
            let mut operands = vec![right];
            while let Some((_, next)) = steps.pop_if(|(next, _)| operator == SetOperator::Union && *next == kind) {
                operands.push(next);
            }
            let binder = self.at(syntax::query_position(right));
            let (mut inputs, columns) = binder.operands(operator, result, &operands)?;
            result = match (operator, inputs.as_mut_slice()) {
                (SetOperator::Intersect, [left, right]) => {
                    binder.compare(JoinKind::Semi, all, [left, right].map(build::take))?
                }
                (SetOperator::Except | SetOperator::Minus, [left, right]) => {
                    binder.compare(JoinKind::Anti, all, [left, right].map(build::take))?
                }
                _ if all => binder.relation(Node::Union, inputs, columns)?,
                _ => binder.distinct(binder.relation(Node::Union, inputs, columns)?)?,
            };
        }
        Ok(result)
    }

    /// Binds the other operands, and converts all to common columns.
    fn operands(
        self,
        operator: SetOperator,
        first: Relation,
        others: &[&SetExpr],
    ) -> Result<(Vec<Relation>, Vec<Field>)> {
        let mut columns = first.columns.clone();
        let mut inputs = vec![first];
        for body in others {
            let input = self.body(body)?;
            columns = self.at(syntax::query_position(body)).common_columns(
                &operator.to_string(),
                &columns,
                &input.columns,
            )?;
            inputs.push(input);
        }
        let inputs = inputs.into_iter().map(|input| {
            let exprs = self.cast_all(build::references(&input.columns), &columns)?;
            self.project(input, exprs, columns.clone())
        });
        Ok((inputs.collect::<Result<_>>()?, columns))
    }

    /// The names of the first columns, with types that hold the values of both.
    pub(super) fn common_columns(self, clause: &str, first: &[Field], next: &[Field]) -> Result<Vec<Field>> {
        if first.len() != next.len() {
            let error = self.error(format!(
                "the parts of {clause} have {} and {} columns, but the numbers must \
                match",
                first.len(),
                next.len()
            ));
            return Err(error.hint("give each query the same number of columns"));
        }
        let columns = first.iter().zip(next).map(|(first, next)| match functions::common_type(&first.ty, &next.ty) {
            Some(ty) => Ok(Field::new(&first.name, ty)),
            None => {
                let message =
                    format!("{clause} cannot combine {} and {} in the column `{}`", first.ty, next.ty, first.name);
                Err(self.error(message).hint("CAST the columns to the same type"))
            }
        });
        columns.collect()
    }

    pub(super) fn cast_all(self, exprs: Vec<Expr>, columns: &[Field]) -> Result<Vec<Expr>> {
        exprs.into_iter().zip(columns).map(|(expr, column)| self.cast(expr, &column.ty)).collect()
    }

    /// `INTERSECT` is a semi join and `EXCEPT` an anti join, in which nulls are equal.
    fn compare(self, kind: JoinKind, all: bool, inputs: [Relation; 2]) -> Result<Relation> {
        let [left, _] = &inputs;
        let columns = left.columns.clone();
        if all {
            return self.compare_counts(kind, inputs, columns);
        }
        let equal = |left: Expr| {
            self.call("IS NOT DISTINCT FROM", vec![left.clone(), left.remap(&|index| index + columns.len())])
        };
        let condition = self.and(build::references(&columns).into_iter().map(equal).collect::<Result<_>>()?)?;
        self.distinct(self.join(kind, inputs, condition, None)?)
    }

    /// With `ALL`: counts the copies of each row on both sides, then repeats the row.
    fn compare_counts(self, kind: JoinKind, inputs: [Relation; 2], columns: Vec<Field>) -> Result<Relation> {
        let width = columns.len();
        let values = build::references(&columns);
        let marked = [columns.clone(), ["$left", "$right"].map(|side| Field::new(side, DataType::Int)).into()].concat();
        let marks = [vec![build::int(1), build::null(DataType::Int)], vec![build::null(DataType::Int), build::int(1)]];
        let inputs = inputs
            .into_iter()
            .zip(marks)
            .map(|(input, mark)| self.project(input, [values.clone(), mark].concat(), marked.clone()));
        let mut union = self.relation(Node::Union, inputs.collect::<Result<_>>()?, marked)?;
        let counts = [width, width + 1].map(|side| Aggregate::count(vec![Expr::column(side, DataType::Int)]));
        let calls = self.aggregate_calls(&mut union, counts.into())?;
        let counted = self.group_by(union, (0..width).collect(), calls)?;
        let counts = build::references(&counted.columns).split_off(width);
        let copies = self.call(if kind == JoinKind::Semi { "LEAST" } else { "-" }, counts)?;
        let copies = self.cast(self.call("GREATEST", vec![copies, build::bigint(0)])?, &DataType::Int)?;
        // An array with one element for each copy.
        let collection =
            self.call("SPLIT", vec![self.call("REPEAT", vec![build::string("x"), copies])?, build::string("")])?;
        let repeated = self.append(
            counted,
            Node::Unnest { collection, outer: false },
            vec![Field::new("$copy", DataType::String)],
        )?;
        self.project(repeated, values, columns)
    }
}
