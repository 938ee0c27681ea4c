//! Expressions compiled to a tree of closures.

mod shared;

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, OnceLock};

pub use self::shared::Scope;
use crate::{EvalContext, EvalError, Expr, ExprKind, Value, functions};

/// A compiled expression. Cheap to clone.
#[derive(Clone)]
pub struct Evaluator(Arc<Node>);

impl Evaluator {
    /// Compiles an expression. A constant part that fails does so only when it is evaluated.
    pub fn new(expr: &Expr, context: impl Into<EvalContext>) -> Self {
        Self(Arc::new(Node::compile(expr, &context.into())))
    }

    /// The value for a row, where there is no watermark.
    #[inline]
    pub fn eval(&self, row: &[Value]) -> Result<Value, EvalError> {
        self.0.owned(&Input { left: row, right: &[], watermark: i64::MIN, shared: &[] })
    }

    /// Whether a condition is true, rather than false or null. An `AND` stops at the first operand that is not true.
    #[inline]
    pub fn test(&self, row: &[Value]) -> Result<bool, EvalError> {
        self.test_pair(row, &[])
    }

    /// Whether a condition is true of the concatenation of two rows.
    #[inline]
    pub fn test_pair(&self, left: &[Value], right: &[Value]) -> Result<bool, EvalError> {
        self.0.holds(&Input { left, right, watermark: i64::MIN, shared: &[] })
    }
}

impl fmt::Debug for Evaluator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Evaluator").finish_non_exhaustive()
    }
}

pub(crate) struct Input<'a> {
    left: &'a [Value],
    right: &'a [Value],
    pub(crate) watermark: i64,
    shared: &'a [OnceLock<Value>],
}

impl<'a> Input<'a> {
    #[inline(always)]
    fn column(&self, index: usize) -> &'a Value {
        self.left.get(index).unwrap_or_else(|| Value::at(self.right, index - self.left.len()))
    }
}

type Closure<T> = Box<dyn Fn(&Input) -> Result<T, EvalError> + Send + Sync>;

#[repr(u8)]
pub(crate) enum Node {
    Column(usize),
    Literal(Value),
    /// A field of a column.
    ColumnField(usize, usize),
    Field(Box<Node>, usize),
    /// Its value is kept for the current row, under this index of its [`Scope`].
    Shared(usize, Box<Node>),
    And(Vec<Node>),
    Function(Closure<Value>),
    /// Conditions pass their results on without building a [`Value`].
    Predicate(Closure<Option<bool>>),
}

impl Node {
    pub(crate) fn compile(expr: &Expr, context: &EvalContext) -> Self {
        Self::compile_sharing(expr, context, &[])
    }

    fn compile_sharing(expr: &Expr, context: &EvalContext, shared: &[Expr]) -> Self {
        match &expr.kind {
            ExprKind::Column(index) => Self::Column(*index),
            ExprKind::Literal(value) => Self::Literal(value.clone()),
            ExprKind::Field(row, index) => match Self::compile_sharing(row, context, shared) {
                row @ Self::Literal(_) => Self::Field(Box::new(row), *index).fold(),
                Self::Column(column) => Self::ColumnField(column, *index),
                row => Self::Field(Box::new(row), *index),
            },
            ExprKind::Call(name, arguments) => {
                let mut nodes = Vec::with_capacity(arguments.len());
                for argument in arguments {
                    nodes.push(Self::compile_sharing(argument, context, shared));
                }
                let node = functions::compile(name, expr, nodes, context);
                match shared.iter().position(|other| other == expr) {
                    Some(index) => Self::Shared(index, Box::new(node)),
                    None => node,
                }
            }
        }
    }

    pub(crate) fn function(body: impl Fn(&Input) -> Result<Value, EvalError> + Send + Sync + 'static) -> Self {
        Self::Function(Box::new(body))
    }

    pub(crate) fn predicate(body: impl Fn(&Input) -> Result<Option<bool>, EvalError> + Send + Sync + 'static) -> Self {
        Self::Predicate(Box::new(body))
    }

    pub(crate) fn failure(error: EvalError) -> Self {
        Self::function(move |_| Err(error.clone()))
    }

    /// Replaces a node that does not read its input by its value, unless it fails.
    pub(crate) fn fold(self) -> Self {
        self.owned(&Input { left: &[], right: &[], watermark: i64::MIN, shared: &[] }).map_or(self, Self::Literal)
    }

    pub(crate) fn constant(&self) -> Option<&Value> {
        if let Self::Literal(value) = self { Some(value) } else { None }
    }

    /// The value of a node that has nothing to compute.
    #[inline(always)]
    fn leaf<'a>(&'a self, input: &Input<'a>) -> Option<&'a Value> {
        match self {
            Self::Column(index) => Some(input.column(*index)),
            Self::Literal(value) => Some(value),
            Self::ColumnField(column, index) => Some(match input.column(*column) {
                Value::List(fields) => Value::at(fields, *index),
                _ => &Value::Null,
            }),
            Self::Shared(index, _) => input.shared.get(*index)?.get(),
            _ => None,
        }
    }

    /// Calls `apply` with the value. Unlike [`eval`](Self::eval), this never moves the value.
    #[inline(always)]
    pub(crate) fn with<T>(
        &self,
        input: &Input,
        apply: impl FnOnce(&Value) -> Result<T, EvalError>,
    ) -> Result<T, EvalError> {
        let computed;
        apply(match self.leaf(input) {
            Some(value) => value,
            None => {
                computed = self.owned(input);
                computed.as_ref().map_err(EvalError::clone)?
            }
        })
    }

    pub(crate) fn eval<'a>(&'a self, input: &Input<'a>) -> Result<Cow<'a, Value>, EvalError> {
        match self {
            Self::Column(_) | Self::Literal(_) | Self::ColumnField(..) => {
                Ok(Cow::Borrowed(self.leaf(input).unwrap_or(&Value::Null)))
            }
            Self::Shared(index, node) => match (self.leaf(input), input.shared.get(*index)) {
                (Some(value), _) => Ok(Cow::Borrowed(value)),
                (None, Some(slot)) => node.owned(input).map(|value| Cow::Borrowed(slot.get_or_init(|| value))),
                (None, None) => node.eval(input),
            },
            Self::Field(row, index) => row.field(*index, input),
            Self::And(operands) => {
                Ok(Cow::Owned(Self::connective(operands, false, input)?.map_or(Value::Null, Value::Bool)))
            }
            Self::Function(body) => body(input).map(Cow::Owned),
            Self::Predicate(body) => Ok(Cow::Owned(body(input)?.map_or(Value::Null, Value::Bool))),
        }
    }

    #[inline]
    pub(crate) fn owned(&self, input: &Input) -> Result<Value, EvalError> {
        match self {
            Self::Function(body) => body(input),
            _ => self.copied(input),
        }
    }

    fn copied(&self, input: &Input) -> Result<Value, EvalError> {
        match (self.leaf(input), self) {
            (Some(Value::Int(number)), _) => Ok(Value::Int(*number)),
            (Some(value), _) => Ok(value.clone()),
            (None, Self::Predicate(body)) => Ok(body(input)?.map_or(Value::Null, Value::Bool)),
            (None, _) => self.eval(input).map(Cow::into_owned),
        }
    }

    #[inline]
    pub(crate) fn truth(&self, input: &Input) -> Result<Option<bool>, EvalError> {
        match self {
            Self::Predicate(body) => body(input),
            Self::And(operands) => Self::connective(operands, false, input),
            _ => Ok(if let Value::Bool(truth) = *self.eval(input)? { Some(truth) } else { None }),
        }
    }

    /// Whether it is true. Merged filters rely on a null operand of `AND` guarding the later ones.
    pub(crate) fn holds(&self, input: &Input) -> Result<bool, EvalError> {
        let Self::And(operands) = self else { return Ok(self.truth(input)? == Some(true)) };
        for operand in operands {
            if !operand.holds(input)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// `OR` if a true operand decides, `AND` if a false one does.
    #[inline(never)]
    pub(crate) fn connective(operands: &[Self], decisive: bool, input: &Input) -> Result<Option<bool>, EvalError> {
        let mut result = Some(!decisive);
        for operand in operands {
            match operand.truth(input)? {
                Some(truth) if truth == decisive => return Ok(Some(decisive)),
                Some(_) => {}
                None => result = None,
            }
        }
        Ok(result)
    }

    #[inline(never)]
    fn field<'a>(&'a self, index: usize, input: &Input<'a>) -> Result<Cow<'a, Value>, EvalError> {
        Ok(match self.eval(input)? {
            Cow::Borrowed(Value::List(fields)) => Cow::Borrowed(Value::at(fields, index)),
            Cow::Owned(Value::List(fields)) => Cow::Owned(fields.into_iter().nth(index).unwrap_or_default()),
            _ => Cow::Owned(Value::Null),
        })
    }
}
