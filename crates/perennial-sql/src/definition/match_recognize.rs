//! The definition of `MATCH_RECOGNIZE`.

use perennial_sql_expr::Field;
use perennial_sql_planner::pattern::{MatchRecognize, Operand, OperandKind};

use super::{Meaning, Operation, conjuncts, set};
use crate::operators::match_recognize::{describe_pattern, variable_label};

pub(super) fn operation(spec: &MatchRecognize, input: &mut Meaning) -> Operation {
    let mut conditions = Vec::new();
    for variable in &spec.variables {
        let columns = variable.operands.iter().map(|it| Field::new(describe(it, input), it.ty.clone())).collect();
        let mut operands = Meaning { columns, ..Meaning::default() };
        conditions.push(set(operands.describe(conjuncts(&variable.condition)), " AND "));
        input.depends_on_zone |= operands.depends_on_zone;
    }
    let order = if spec.order.is_empty() { input.clock(spec.time()) } else { input.order(&spec.order) };
    let (keys, pattern) = (input.keys(&spec.partition), describe_pattern(spec));
    let text = format!("MATCH {keys} BY {order} {pattern} DEFINE {}", conditions.join("; "));
    let mut names = Vec::from_iter(spec.partition.iter().map(|key| input.column(*key)));
    names.extend(spec.results.iter().map(|result| describe(result, input)));
    Operation { text, calls: None, names }
}

fn describe(operand: &Operand, input: &mut Meaning) -> String {
    let arguments = input.describe(&operand.arguments);
    let subject = if let OperandKind::Aggregate(call) = &operand.kind {
        let columns = arguments.into_iter().zip(&operand.arguments).map(|(name, it)| Field::new(name, it.ty.clone()));
        Meaning { columns: columns.collect(), ..Meaning::default() }.calls(std::slice::from_ref(call))
    } else {
        arguments
    };
    operand.describe(&subject.concat(), &variable_label)
}
