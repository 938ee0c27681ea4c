//! Casts. `CAST` and `TRY_CAST` have no type rule here, because their target is not an argument.

use super::compile::string;
use super::signature::Parameter::{Any, Integer, Text};
use super::signature::string_literal;
use super::strings::{pad, split_at};
use super::{Call, Checked, Compiled, Function, Signature, compiled, rewritten, strict};
use crate::coercion::{is_infallible, is_temporal, is_unchanged};
use crate::convert::convert;
use crate::evaluator::Node;
use crate::{DataType, Expr};

pub(super) fn table() -> Vec<Function> {
    vec![
        compiled(
            "CAST(x AS type)",
            "Converts to the type; an invalid string or a number that does not fit is an error.",
            |s| Err(s.mismatch()),
            cast,
        )
        .fallible_if(can_fail)
        .overflowing_if(can_overflow),
        strict(
            "TRY_CAST(x AS type)",
            "Converts to the type; null where `CAST` is an error.",
            |s| Err(s.mismatch()),
            |a| Ok(convert(a.value(0), a.ty(0), a.result, a.context).unwrap_or_default()),
        ),
        strict("CAST(x AS VARCHAR(n))", "Converts to a string of at most `n` characters.", check_length, |a| {
            string(split_at(a.str(0), a.count(1)).0)
        })
        .named("AS VARCHAR"),
        strict(
            "CAST(x AS CHAR(n))",
            "Converts to a string that is truncated or padded with spaces to `n` characters.",
            check_length,
            |a| {
                let (text, padding) = pad(a.str(0), a.count(1), " ")?;
                string([text, &padding].concat())
            },
        )
        .named("AS CHAR"),
        rewritten("TYPEOF(x)", "The name of the type, without length or `NOT NULL`.", |s| {
            Ok(string_literal(&s.takes(&[Any])?.ty(0).to_string()))
        }),
    ]
}

fn check_length(s: Signature) -> Checked {
    s.takes(&[Text, Integer])?.returns(DataType::String)
}

fn can_fail(cast: &Expr) -> bool {
    !cast.operands().iter().all(|operand| is_infallible(&operand.ty, &cast.ty)) && super::constant(cast).is_none()
}

fn can_overflow(cast: &Expr) -> bool {
    cast.operands().iter().any(|operand| match (&operand.ty, &cast.ty) {
        (from, DataType::String) => *from == DataType::Bytes,
        (from, to) => !is_unchanged(from, to) && !is_temporal(to) && *to != DataType::Double,
    })
}

fn cast(mut call: Call) -> Compiled {
    let [operand] = call.take();
    let from = call.ty(0).clone();
    let to = call.expr.ty.clone();
    if is_unchanged(&from, &to) {
        return Ok(operand);
    }
    let context = call.context.clone();
    Ok(Node::function(move |row| convert(&*operand.eval(row)?, &from, &to, &context)))
}
