//! What type rules are written with.

use super::{Body, Call, Checked, Function};
use crate::coercion::{coerce, common_type, is_temporal};
use crate::evaluator::Node;
use crate::{DataType, EvalContext, Expr, ExprKind, TypeError, Value};

/// What a function accepts as an argument, besides `NULL`.
#[derive(Clone, Copy)]
pub(super) enum Parameter {
    Any,
    Boolean,
    Integer,
    /// Any number, in its own type.
    Number,
    /// Any number, cast to `DOUBLE`.
    Double,
    Text,
    /// `BYTES` or `STRING`.
    Binary,
    /// A date, time or timestamp.
    Temporal,
    Array,
    /// A string literal that is one of these words.
    Keyword(&'static [&'static str]),
}

impl Parameter {
    /// The type that the argument is cast to, if it is accepted.
    fn accept(self, argument: &Expr) -> Option<DataType> {
        let ty = &argument.ty;
        let (is_accepted, type_of_null) = match self {
            Self::Any => (true, DataType::Null),
            Self::Boolean => (*ty == DataType::Boolean, DataType::Boolean),
            Self::Integer => (ty.is_integer(), DataType::Int),
            Self::Number => (ty.is_numeric(), DataType::Int),
            Self::Double => return (ty.is_numeric() || *ty == DataType::Null).then_some(DataType::Double),
            Self::Text => (*ty == DataType::String, DataType::String),
            Self::Binary => (matches!(ty, DataType::String | DataType::Bytes), DataType::String),
            Self::Temporal => (is_temporal(ty), DataType::Timestamp(3)),
            Self::Array => (matches!(ty, DataType::Array(_)), DataType::Array(Box::new(DataType::Null))),
            Self::Keyword(words) => return words.contains(&keyword(argument)).then_some(DataType::String),
        };
        if *ty == DataType::Null { Some(type_of_null) } else { is_accepted.then(|| ty.clone()) }
    }
}

/// The text of a string literal, and otherwise empty.
pub(super) fn keyword(argument: &Expr) -> &str {
    if let ExprKind::Literal(Value::String(word)) = &argument.kind { word } else { "" }
}

pub(super) fn string_literal(text: &str) -> Expr {
    Expr::literal(Value::String(text.into()), DataType::String)
}

/// A call that is being checked.
pub(super) struct Signature {
    pub(super) function: &'static Function,
    pub(super) arguments: Vec<Expr>,
}

impl Signature {
    pub(super) fn ty(&self, index: usize) -> &DataType {
        self.arguments.get(index).map_or(&DataType::Null, |argument| &argument.ty)
    }

    pub(super) fn keyword(&self, index: usize) -> &str {
        self.arguments.get(index).map_or("", keyword)
    }

    pub(super) fn constant(&self, index: usize) -> Option<Value> {
        super::constant(self.arguments.get(index)?)
    }

    pub(super) fn mismatch(&self) -> TypeError {
        let types = self.arguments.iter().map(|argument| argument.ty.clone()).collect();
        TypeError::Arguments { name: self.function.name, syntax: self.function.syntax, types }
    }

    pub(super) fn require(&self, condition: bool) -> Result<(), TypeError> {
        if condition { Ok(()) } else { Err(self.mismatch()) }
    }

    /// Exactly these parameters.
    pub(super) fn takes(self, parameters: &[Parameter]) -> Result<Self, TypeError> {
        self.takes_optional(parameters, &[])
    }

    pub(super) fn takes_optional(self, required: &[Parameter], optional: &[Parameter]) -> Result<Self, TypeError> {
        self.require((required.len()..=required.len() + optional.len()).contains(&self.arguments.len()))?;
        let parameters = required.iter().chain(optional).zip(&self.arguments);
        let types: Option<Vec<_>> = parameters.map(|(parameter, argument)| parameter.accept(argument)).collect();
        let types = types.ok_or_else(|| self.mismatch())?;
        let arguments = self.arguments.into_iter().zip(&types).map(|(argument, ty)| coerce(argument, ty)).collect();
        Ok(Self { arguments, ..self })
    }

    /// One or more arguments.
    pub(super) fn takes_many(self, parameter: Parameter) -> Result<Self, TypeError> {
        let count = self.arguments.len().max(1);
        self.takes(&vec![parameter; count])
    }

    /// Supplies the argument at `index` if the call ends before it.
    pub(super) fn or_default(mut self, index: usize, text: &str) -> Self {
        if self.arguments.len() == index {
            self.arguments.push(string_literal(text));
        }
        self
    }

    pub(super) fn coerce(&mut self, index: usize, to: &DataType) {
        if let Some(argument) = self.arguments.get_mut(index) {
            *argument = coerce(std::mem::replace(argument, Expr::literal(Value::Null, DataType::Null)), to);
        }
    }

    /// Casts the selected arguments to their common type, and returns it.
    pub(super) fn unify(&mut self, is_selected: &dyn Fn(usize) -> bool) -> Result<DataType, TypeError> {
        let selected = (0..self.arguments.len()).filter(|index| is_selected(*index));
        let ty = selected.clone().try_fold(DataType::Null, |ty, index| common_type(&ty, self.ty(index)));
        let ty = ty.ok_or_else(|| self.mismatch())?;
        selected.for_each(|index| self.coerce(index, &ty));
        Ok(ty)
    }

    pub(super) fn returns(self, ty: DataType) -> Checked {
        Ok(Expr { kind: ExprKind::Call(self.function.name, self.arguments), ty })
    }

    /// The result has the type of the first argument.
    pub(super) fn returns_first(self) -> Checked {
        let ty = self.ty(0).clone();
        self.returns(ty)
    }

    /// The result and all arguments have one type.
    pub(super) fn returns_common(mut self) -> Checked {
        let ty = self.unify(&|_| true)?;
        self.returns(ty)
    }

    /// Also compiles the call, so that an invalid constant pattern is refused before the job runs.
    pub(super) fn compiles_to(self, ty: DataType) -> Checked {
        let function = self.function;
        let expr = self.returns(ty)?;
        if let Body::Compiled(body) = function.body {
            let nodes = expr
                .operands()
                .iter()
                .map(|operand| super::constant(operand).map_or(Node::Column(0), Node::Literal))
                .collect();
            body(Call { expr: &expr, nodes, context: &EvalContext::default() })?;
        }
        Ok(expr)
    }

    /// The call is another function's. Errors keep the name that the user wrote.
    pub(super) fn means(self, name: &str) -> Checked {
        let mismatch = self.mismatch();
        super::call(name, self.arguments)
            .map_err(|error| if matches!(error, TypeError::Arguments { .. }) { mismatch } else { error })
    }
}
