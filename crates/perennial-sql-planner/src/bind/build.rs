//! Constructors of expressions and operations.

use std::collections::HashMap;

use perennial_sql_expr::{DataType, Expr, ExprKind, Field, TypeError, Value, functions};

use super::{Binder, Result};
use crate::SqlError;
use crate::calls::JoinKind;
use crate::logical::{Node, Relation};
use crate::parse::query::NAME_MAX;

pub(super) fn null(ty: DataType) -> Expr {
    Expr::literal(Value::Null, ty)
}

pub(super) fn boolean(value: bool) -> Expr {
    Expr::literal(Value::Bool(value), DataType::Boolean)
}

pub(super) fn int(value: i32) -> Expr {
    Expr::literal(Value::Int(value.into()), DataType::Int)
}

pub(super) fn bigint(value: i64) -> Expr {
    Expr::literal(Value::Int(value), DataType::BigInt)
}

pub(super) fn string(text: &str) -> Expr {
    Expr::literal(Value::String(text.into()), DataType::String)
}

/// A reference to each column.
pub(super) fn references(columns: &[Field]) -> Vec<Expr> {
    columns.iter().enumerate().map(|(index, column)| Expr::column(index, column.ty.clone())).collect()
}

pub(super) fn conjuncts(expr: Expr) -> Vec<Expr> {
    match expr.kind {
        ExprKind::Call("AND", operands) => operands.into_iter().flat_map(conjuncts).collect(),
        _ => vec![expr],
    }
}

/// Whether the expression uses a column whose number passes the test.
pub(super) fn uses(expr: &Expr, test: &dyn Fn(usize) -> bool) -> bool {
    expr.as_column().is_some_and(test) || expr.operands().iter().any(|operand| uses(operand, test))
}

/// [`Expr::replace`] with a replacement that can fail.
pub(super) fn try_replace(expr: &Expr, replacement: &mut dyn FnMut(&Expr) -> Result<Option<Expr>>) -> Result<Expr> {
    if let Some(replaced) = replacement(expr)? {
        return Ok(replaced);
    }
    let kind = match &expr.kind {
        ExprKind::Column(_) | ExprKind::Literal(_) => expr.kind.clone(),
        ExprKind::Field(row, index) => ExprKind::Field(Box::new(try_replace(row, replacement)?), *index),
        ExprKind::Call(name, operands) => ExprKind::Call(
            name,
            operands.iter().map(|operand| try_replace(operand, replacement)).collect::<Result<_>>()?,
        ),
    };
    Ok(Expr { kind, ty: expr.ty.clone() })
}

pub(super) fn expressions(node: &Node) -> Vec<&Expr> {
    match node {
        Node::Values(rows) => rows.iter().flatten().collect(),
        Node::Project(exprs) => exprs.iter().collect(),
        Node::Filter(expr) | Node::Unnest { collection: expr, .. } | Node::Join { condition: expr, .. } => vec![expr],
        Node::Match(spec) => {
            let conditions = spec.variables.iter().map(|variable| &variable.condition);
            conditions.chain(spec.operands().flat_map(|operand| &operand.arguments)).collect()
        }
        _ => Vec::new(),
    }
}

/// The position of the item, which is appended if it is new.
pub(super) fn intern<T: PartialEq>(items: &mut Vec<T>, item: T) -> usize {
    items.iter().position(|known| *known == item).unwrap_or_else(|| {
        items.push(item);
        items.len() - 1
    })
}

/// Numbers repeated names as Flink does: `id`, `id0`, `id1`. The end of a very long name becomes a hash.
pub(super) fn make_unique(columns: &mut [Field]) {
    let mut next_suffix = HashMap::<String, usize>::new();
    for column in columns {
        // Names of intermediate columns contain other names, so they could grow without bound.
        if let Some((end, _)) = column.name.char_indices().nth(NAME_MAX)
            && column.name.len() > end + 32
        {
            let hash = xxhash_rust::xxh3::xxh3_64(column.name.as_bytes());
            column.name.replace_range(end.., &format!("~{hash:016x}"));
        }
        if let Some(mut suffix) = next_suffix.get(&column.name).copied() {
            while next_suffix.contains_key(&format!("{}{suffix}", column.name)) {
                suffix += 1;
            }
            next_suffix.insert(column.name.clone(), suffix);
            column.name += &suffix.to_string();
        }
        next_suffix.insert(column.name.clone(), 0);
    }
}

/// The column that holds an intermediate result. Its name identifies state in savepoints.
pub(super) fn field_for(expr: &Expr, input: &[Field]) -> Field {
    let column = expr.as_column().and_then(|index| input.get(index));
    column.cloned().unwrap_or_else(|| Field::new(expr.display(input), expr.ty.clone()))
}

/// Whether this is a call of `TO_TIMESTAMP_LTZ` that parses more than three fractional digits.
pub(crate) fn parses_submilliseconds(expr: &Expr) -> bool {
    matches!(&expr.kind, ExprKind::Call("TO_TIMESTAMP_LTZ", operands) if operands.len() == 3)
        && expr.ty != DataType::TimestampLtz(3)
}

/// Moves a relation out, to put an operation on top of it.
pub(super) fn take(relation: &mut Relation) -> Relation {
    let empty =
        Relation { node: Node::Union, inputs: Vec::new(), columns: Vec::new(), span: relation.span, ttls: [None; 2] };
    std::mem::replace(relation, empty)
}

impl Binder<'_> {
    pub(super) fn type_error(self, error: &TypeError) -> SqlError {
        SqlError { hint: error.hint(), ..self.error(error.to_string()) }
    }

    pub(super) fn call(self, name: &str, arguments: Vec<Expr>) -> Result<Expr> {
        let mut call = functions::call(name, arguments).map_err(|error| self.type_error(&error))?;
        if parses_submilliseconds(&call) {
            self.catalog.parses_submilliseconds.set(true);
            if self.catalog.truncates_parsed_times {
                call.ty = DataType::TimestampLtz(3);
            }
        }
        Ok(call)
    }

    pub(super) fn cast(self, expr: Expr, ty: &DataType) -> Result<Expr> {
        self.charge_type(ty)?;
        functions::cast(expr, ty).map_err(|error| self.type_error(&error))
    }

    pub(super) fn not_if(self, negated: bool, expr: Expr) -> Result<Expr> {
        if negated { self.call("NOT", vec![expr]) } else { Ok(expr) }
    }

    pub(super) fn and(self, mut operands: Vec<Expr>) -> Result<Expr> {
        if operands.len() > 1 { self.call("AND", operands) } else { Ok(operands.pop().unwrap_or(boolean(true))) }
    }

    pub(super) fn or(self, mut operands: Vec<Expr>) -> Result<Expr> {
        if operands.len() > 1 { self.call("OR", operands) } else { Ok(operands.pop().unwrap_or(boolean(false))) }
    }

    /// One row without columns.
    pub(super) fn unit(self) -> Result<Relation> {
        self.relation(Node::Values(vec![Vec::new()]), Vec::new(), Vec::new())
    }

    /// An operation that gives the columns of its input, then `added`.
    pub(super) fn append(self, input: Relation, node: Node, added: Vec<Field>) -> Result<Relation> {
        let columns = [input.columns.clone(), added].concat();
        self.relation(node, vec![input], columns)
    }

    pub(super) fn filter(self, input: Relation, conditions: Vec<Expr>) -> Result<Relation> {
        let condition = self.and(conditions)?;
        if condition == boolean(true) { Ok(input) } else { self.append(input, Node::Filter(condition), Vec::new()) }
    }

    pub(super) fn project(self, input: Relation, exprs: Vec<Expr>, columns: Vec<Field>) -> Result<Relation> {
        if columns == input.columns && exprs == references(&columns) {
            return Ok(input);
        }
        self.relation(Node::Project(exprs), vec![input], columns)
    }

    /// Appends a column for each expression that is not one yet, and returns the columns of all.
    pub(super) fn materialize(self, relation: &mut Relation, exprs: Vec<Expr>) -> Result<Vec<usize>> {
        let mut all = references(&relation.columns);
        let indexes = exprs.into_iter().map(|expr| intern(&mut all, expr)).collect();
        let columns = all.iter().map(|expr| field_for(expr, &relation.columns)).collect();
        *relation = self.project(take(relation), all, columns)?;
        Ok(indexes)
    }

    pub(super) fn materialize_one(self, relation: &mut Relation, expr: Expr) -> Result<usize> {
        Ok(self.materialize(relation, vec![expr])?.pop().unwrap_or_default())
    }

    pub(super) fn distinct(self, input: Relation) -> Result<Relation> {
        let keys = (0..input.columns.len()).collect();
        self.append(input, Node::aggregate(keys, Vec::new()), Vec::new())
    }

    pub(super) fn join(
        self,
        kind: JoinKind,
        [left, right]: [Relation; 2],
        condition: Expr,
        as_of: Option<usize>,
    ) -> Result<Relation> {
        let mut columns = left.columns.clone();
        if !matches!(kind, JoinKind::Semi | JoinKind::Anti) {
            columns.extend(right.columns.iter().cloned());
        }
        self.relation(Node::Join { kind, condition, as_of }, vec![left, right], columns)
    }
}
