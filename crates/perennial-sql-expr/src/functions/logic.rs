//! Three-valued logic and conditional expressions.

use super::signature::Parameter::{Any, Boolean, Integer};
use super::{Call, Checked, Compiled, Function, Signature, compiled, rewritten};
use crate::evaluator::Node;
use crate::{DataType, EvalError, Value};

pub(super) fn table() -> Vec<Function> {
    vec![
        compiled("a AND b", "False if either operand is false, else null if either is null.", check_many, |c| {
            Ok(Node::And(c.nodes))
        })
        .named("AND"),
        compiled("a OR b", "True if either operand is true, else null if either is null.", check_many, or).named("OR"),
        compiled("NOT condition", "Logical negation; null stays null.", check_one, not).named("NOT"),
        compiled("condition IS [NOT] TRUE", "Whether the condition is true. Never null.", check_one, |c| is(c, true))
            .named("IS TRUE"),
        compiled("condition IS [NOT] FALSE", "Whether the condition is false. Never null.", check_one, |c| {
            is(c, false)
        })
        .named("IS FALSE"),
        compiled(
            "x IS [NOT] NULL",
            "Whether `x` is null. The result is never null.",
            |s| s.takes(&[Any])?.returns(DataType::Boolean),
            is_null,
        )
        .named("IS NULL"),
        compiled(
            "CASE WHEN condition THEN a … [ELSE b] END",
            "The result of the first branch whose condition is true.",
            check_case,
            case,
        )
        .named("CASE"),
        rewritten("IF(condition, a, b)", "Returns `a` if the condition is true, otherwise `b`.", |s| {
            s.takes(&[Boolean, Any, Any])?.means("CASE")
        }),
        compiled(
            "COALESCE(a, …)",
            "The first argument that is not null.",
            |s| s.takes_many(Any)?.returns_common(),
            coalesce,
        ),
        rewritten("IFNULL(a, b)", "Returns `a`, or `b` if `a` is null.", |s| s.takes(&[Any, Any])?.means("COALESCE")),
        compiled(
            "(SELECT x FROM …)",
            "The value of the subquery's only row, or null if it has none. Several rows fail the job.",
            |s| s.takes(&[Any, Integer])?.returns_first(),
            single_value,
        )
        .named("SINGLE VALUE")
        .fallible(),
    ]
}

fn check_one(s: Signature) -> Checked {
    s.takes(&[Boolean])?.returns_first()
}

fn check_many(s: Signature) -> Checked {
    s.takes_many(Boolean)?.returns_first()
}

fn check_case(s: Signature) -> Checked {
    let branches = s.arguments.len() / 2;
    let mut parameters = [Boolean, Any].repeat(branches);
    parameters.push(Any);
    let mut s = s.takes(&parameters)?;
    let ty = s.unify(&|index| index % 2 == 1 || index == branches * 2)?;
    s.returns(ty)
}

fn or(call: Call) -> Compiled {
    let operands = call.nodes;
    Ok(Node::predicate(move |row| Node::connective(&operands, true, row)))
}

fn not(mut call: Call) -> Compiled {
    let [x] = call.take();
    Ok(Node::predicate(move |row| Ok(x.truth(row)?.map(|truth| !truth))))
}

fn is(mut call: Call, wanted: bool) -> Compiled {
    let [x] = call.take();
    Ok(Node::predicate(move |row| Ok(Some(x.truth(row)? == Some(wanted)))))
}

fn is_null(mut call: Call) -> Compiled {
    let [x] = call.take();
    Ok(Node::predicate(move |row| x.with(row, |x| Ok(Some(x.is_null())))))
}

fn case(call: Call) -> Compiled {
    let nodes = call.nodes;
    Ok(Node::function(move |row| {
        let (branches, otherwise) = nodes.as_chunks();
        for [condition, value] in branches {
            if condition.holds(row)? {
                return value.owned(row);
            }
        }
        otherwise.first().map_or(Ok(Value::Null), |value| value.owned(row))
    }))
}

fn coalesce(call: Call) -> Compiled {
    let nodes = call.nodes;
    Ok(Node::function(move |row| {
        nodes
            .iter()
            .map(|node| node.owned(row))
            .find(|value| !matches!(value, Ok(Value::Null)))
            .unwrap_or(Ok(Value::Null))
    }))
}

/// Takes the first value of a subquery, and the number of its rows.
fn single_value(mut call: Call) -> Compiled {
    let [value, rows] = call.take();
    Ok(Node::function(move |row| match rows.owned(row)? {
        Value::Int(2..) => Err(EvalError::Argument(
            "a subquery that is used as a value has several rows; select an aggregate such as MAX(…), or use IN".into(),
        )),
        _ => value.owned(row),
    }))
}
