//! Finds the plans whose state depends on functions that gave other values before version 3.

use perennial_sql_expr::functions::has_legacy_form;

use crate::physical::{Join, Lookup, Operator, Plan, Settings, Step};
use crate::table::Changes;

/// Whether such a value reaches state, or a retraction that has to repeat it. Rows that only pass through get the corrected values.
pub(super) fn reach_state(steps: &[Step]) -> bool {
    let mut is_affected: Vec<bool> = Vec::new();
    for step in steps {
        let inherits = step.inputs.iter().any(|input| is_affected.get(*input) == Some(&true));
        is_affected.push(inherits || calls_one(&step.operator));
    }
    steps.iter().zip(is_affected).any(|(step, is_affected)| is_affected && keeps_values(step))
}

impl Plan {
    /// The settings of each step. Only those whose values reach state or a retraction have the legacy functions.
    pub fn settings_by_step(&self) -> Vec<Settings> {
        let mut is_kept = Vec::from_iter(self.steps.iter().map(keeps_values));
        for (index, step) in self.steps.iter().enumerate().rev() {
            let reaches_state = is_kept.get(index) == Some(&true);
            for input in &step.inputs {
                is_kept.get_mut(*input).into_iter().for_each(|input| *input |= reaches_state);
            }
        }
        let settings = |is_kept| Settings {
            has_legacy_functions: self.settings.has_legacy_functions && is_kept,
            ..self.settings.clone()
        };
        is_kept.into_iter().map(settings).collect()
    }
}

/// Whether the step stores or retracts values.
fn keeps_values(step: &Step) -> bool {
    let is_end =
        matches!(step.operator, Operator::Source(_) | Operator::Values(_) | Operator::Sink(_) | Operator::Collect);
    step.changes != Changes::InsertOnly || !(is_end || step.operator.is_stateless())
}

fn calls_one(operator: &Operator) -> bool {
    match operator {
        Operator::Values(rows) => rows.iter().flatten().any(has_legacy_form),
        Operator::Calc(calc) => calc.exprs().any(has_legacy_form),
        Operator::Unnest(unnest) => has_legacy_form(&unnest.collection),
        Operator::Join(Join { condition, .. }) | Operator::Lookup(Lookup { condition, .. }) => {
            condition.iter().any(has_legacy_form)
        }
        Operator::Match(spec) => {
            let conditions = spec.variables.iter().map(|variable| &variable.condition);
            conditions.chain(spec.operands().flat_map(|operand| &operand.arguments)).any(has_legacy_form)
        }
        _ => false,
    }
}
