//! Functions that a program brings. It installs them once, before it plans, and expressions then call them like built-in ones.
//!
//! Such a function may have the name of a built-in one. Expressions call it by its name in lower case, so the calls that the planner adds
//! itself, such as `COALESCE` for `IFNULL`, keep their meaning.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::signature::Signature;
use super::{Body, Checked, Function, assign, rewritten};
use crate::evaluator::Node;
use crate::{DataType, EvalError, Expr, ExprKind, Value};

/// The most parameters that a function can have.
pub const PARAMETERS_MAX: usize = 8;

static INSTALLED: OnceLock<Vec<Function>> = OnceLock::new();

/// What the planner knows of a function.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// In upper case.
    pub name: String,
    /// Arguments are cast to these types as by an `INSERT`.
    pub parameters: Vec<DataType>,
    /// The type of its result.
    pub result: DataType,
    /// Whether equal arguments may give different results.
    pub is_volatile: bool,
    /// Unless 0, it is part of the text by which savepoints identify an expression.
    pub version: u32,
}

/// Computes a result. Arguments beyond the function's parameters are null.
pub type Code = Box<dyn Fn(&[&Value; PARAMETERS_MAX]) -> Result<Value, String> + Send + Sync>;

/// A function with its code.
pub struct UserFunction {
    /// Its name and types.
    pub declaration: Declaration,
    /// Its body.
    pub code: Code,
}

impl fmt::Debug for UserFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.declaration.fmt(f)
    }
}

/// Makes the functions known to this process. Returns false if it has functions already.
pub fn install(functions: Vec<UserFunction>) -> bool {
    let row = |function: UserFunction| {
        let function: &'static UserFunction = Box::leak(Box::new(function));
        let Declaration { name, parameters, is_volatile, .. } = &function.declaration;
        let syntax = format!("{name}({})", Vec::from_iter(parameters.iter().map(ToString::to_string)).join(", "));
        let body = Body::User { function, call_name: name.to_ascii_lowercase().leak() };
        // Any call may fail, so none is moved out of the condition that guards it.
        Function { body, is_deterministic: !is_volatile, ..rewritten(syntax.leak(), "", check) }.fallible()
    };
    INSTALLED.set(functions.into_iter().map(row).collect()).is_ok()
}

/// The installed functions.
pub fn all() -> &'static [Function] {
    INSTALLED.get().map_or(&[], Vec::as_slice)
}

/// The installed function with this [call name](call_name).
pub(super) fn find(name: &str) -> Option<&'static Function> {
    all().iter().find(|function| matches!(function.body, Body::User { call_name, .. } if call_name == name))
}

/// What [`call`](super::call) takes for the installed function with this upper-case name.
pub fn call_name(name: &str) -> Option<&'static str> {
    all().iter().find_map(|function| match function.body {
        Body::User { call_name, .. } if function.name == name => Some(call_name),
        _ => None,
    })
}

/// The name of any called function in the texts by which savepoints identify expressions.
pub fn versioned_name(name: &str) -> String {
    let Some(Body::User { function, .. }) = find(name).map(|function| &function.body) else { return name.to_owned() };
    match &function.declaration {
        Declaration { name, version: 0, .. } => name.clone(),
        Declaration { name, version, .. } => format!("{name}@{version}"),
    }
}

fn check(call: Signature) -> Checked {
    let Body::User { function, call_name } = call.function.body else { return Err(call.mismatch()) };
    let Declaration { parameters, result, .. } = &function.declaration;
    call.require(call.arguments.len() == parameters.len())?;
    let arguments = call.arguments.iter().zip(parameters).map(|(argument, ty)| assign(argument.clone(), ty));
    let arguments = arguments.collect::<Result<_, _>>().map_err(|_| call.mismatch())?;
    Ok(Expr { kind: ExprKind::Call(call_name, arguments), ty: result.clone() })
}

impl UserFunction {
    pub(super) fn compile(&'static self, nodes: Vec<Node>) -> Node {
        Node::function(move |row| {
            let mut values = [const { None }; PARAMETERS_MAX];
            for (value, node) in values.iter_mut().zip(&nodes) {
                *value = Some(node.eval(row)?);
            }
            let arguments = values.each_ref().map(|value| value.as_deref().unwrap_or(&Value::Null));
            let problem = match catch_unwind(AssertUnwindSafe(|| (self.code)(&arguments))) {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(error)) => format!("failed: {error}"),
                Err(panic) => {
                    let text = panic.downcast_ref::<String>().map(String::as_str);
                    format!("panicked: {}", text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message"))
                }
            };
            Err(EvalError::Argument(format!("the function `{}` {problem}", self.declaration.name).into()))
        })
    }
}
