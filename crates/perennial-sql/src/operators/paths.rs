//! Which parts of a row expressions read, so that the others can be moved instead of copied.

use perennial_sql_expr::{Expr, ExprKind, Value};

/// A column, then fields of nested rows.
pub(super) type Path = Vec<usize>;

/// What an expression selects, if it does nothing else.
pub(super) fn path(expr: &Expr) -> Option<Path> {
    match &expr.kind {
        ExprKind::Column(column) => Some(vec![*column]),
        ExprKind::Field(row, field) => Some([path(row)?, vec![*field]].concat()),
        ExprKind::Literal(_) | ExprKind::Call(..) => None,
    }
}

/// Moves a value out of a row into a slot that is null, and leaves null. Returning the value would stall store forwarding.
#[inline(always)]
pub(super) fn move_to(mut values: &mut [Value], mut path: &[usize], slot: &mut Value) {
    loop {
        match path.split_off_first().and_then(|index| values.get_mut(*index)) {
            Some(value) if path.is_empty() => return slot.fill(std::mem::take(value)),
            Some(Value::List(fields)) => values = fields,
            _ => return,
        }
    }
}

/// Undoes [`move_to`].
pub(super) fn move_back(mut values: &mut [Value], mut path: &[usize], moved: Value) {
    loop {
        match path.split_off_first().and_then(|index| values.get_mut(*index)) {
            Some(value) if path.is_empty() => return *value = moved,
            Some(Value::List(fields)) => values = fields,
            _ => return,
        }
    }
}

/// The parts of a row that some expressions read.
#[derive(Default)]
pub(super) struct Reads(pub(super) Vec<Path>);

impl Reads {
    pub(super) fn add(&mut self, expr: &Expr) {
        match path(expr) {
            Some(path) => self.0.push(path),
            None => expr.operands().iter().for_each(|operand| self.add(operand)),
        }
    }

    pub(super) fn overlaps(&self, path: &[usize]) -> bool {
        self.0.iter().any(|read| read.starts_with(path) || path.starts_with(read))
    }
}
