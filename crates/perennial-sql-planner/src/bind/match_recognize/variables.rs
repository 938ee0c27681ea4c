//! `PATTERN`: a sequence of distinct variables, each with a quantifier.

use sqlparser::ast::{Ident, MatchRecognizePattern as Pattern, MatchRecognizeSymbol, RepetitionQuantifier};

use crate::bind::{Binder, Result, build};
use crate::pattern::{Quantifier, Variable};

pub(super) const VARIABLES_MAX: usize = 128;

const ONCE: Quantifier = Quantifier { min: 1, max: Some(1), is_greedy: false };

impl Binder<'_> {
    /// The variables in order, with conditions that accept every row.
    pub(super) fn pattern_variables(self, pattern: &Pattern) -> Result<Vec<Variable>> {
        let elements = self.elements(pattern)?;
        self.check(elements.len(), VARIABLES_MAX, "variables in one PATTERN")?;
        let mut variables: Vec<Variable> = Vec::new();
        for (name, quantifier) in &elements {
            self.check_quotes(name)?;
            if variables.iter().any(|variable| variable.name == name.value) {
                let error = self.at_name(name).error(format!("the variable `{}` is used twice in PATTERN", name.value));
                return Err(error.hint("use another variable with the same condition"));
            }
            let (name, condition) = (name.value.clone(), build::boolean(true));
            variables.push(Variable { name, quantifier: *quantifier, condition, operands: Vec::new() });
        }
        let Some((name, last)) = elements.last() else { return Err(self.error("PATTERN needs a variable")) };
        if elements.iter().all(|(_, quantifier)| quantifier.min == 0) {
            let error = self.at_name(name).unsupported("a pattern that can match no rows");
            return Err(error.hint("give a variable a quantifier that needs at least one row"));
        }
        // Flink accepts `{0,n}` there.
        let is_optional = |quantifier: &Quantifier| matches!((quantifier.min, quantifier.max), (0, None | Some(1)));
        let mut pairs = elements.iter().zip(elements.iter().skip(1));
        if let Some((_, (name, _))) = pairs.find(|((_, first), (_, second))| first.is_greedy && is_optional(second)) {
            let error = self.at_name(name).unsupported("an optional variable after a greedy quantifier");
            return Err(error.hint("append `?` to the earlier quantifier, or make this variable take at least one row"));
        }
        if last.is_greedy {
            let error = self.at_name(name).unsupported("a greedy quantifier on the last variable of a pattern");
            return Err(error.hint("add a variable for the row that ends the match, or append `?` to the quantifier"));
        }
        Ok(variables)
    }

    pub(super) fn variable_index(self, name: &Ident, variables: &[Variable]) -> Result<usize> {
        variables.iter().position(|variable| variable.name == name.value).ok_or_else(|| {
            let error = self.at_name(name).error(format!("there is no variable `{}` in PATTERN", name.value));
            error.suggest(&name.value, variables.iter().map(|variable| &variable.name))
        })
    }

    fn elements(self, pattern: &Pattern) -> Result<Vec<(&Ident, Quantifier)>> {
        match pattern {
            Pattern::Symbol(MatchRecognizeSymbol::Named(name)) => Ok(vec![(name, ONCE)]),
            Pattern::Group(inner) => self.elements(inner),
            Pattern::Concat(parts) => {
                Ok(parts.iter().map(|part| self.elements(part)).collect::<Result<Vec<_>>>()?.concat())
            }
            Pattern::Repetition(inner, quantifier) => match *self.elements(inner)?.as_slice() {
                [(name, ONCE)] => Ok(vec![(name, self.at_name(name).quantifier(quantifier)?)]),
                [(name, _), ..] => Err(self
                    .at_name(name)
                    .unsupported("a quantifier on a group in PATTERN")
                    .hint("put quantifiers on single variables")),
                [] => Ok(Vec::new()),
            },
            _ => Err(self.unsupported("this kind of pattern").hint("write a sequence of variables")),
        }
    }

    fn quantifier(self, quantifier: &RepetitionQuantifier) -> Result<Quantifier> {
        let (min, max) = match *quantifier {
            RepetitionQuantifier::ZeroOrMore => (0, None),
            RepetitionQuantifier::OneOrMore => (1, None),
            RepetitionQuantifier::AtMostOne => (0, Some(1)),
            RepetitionQuantifier::Exactly(count) => (count, Some(count)),
            RepetitionQuantifier::AtLeast(min) => (min, None),
            RepetitionQuantifier::AtMost(max) => (0, Some(max)),
            RepetitionQuantifier::Range(min, max) => (min, Some(max)),
            RepetitionQuantifier::Reluctant(ref inner) => {
                let inner = self.quantifier(inner)?;
                if (inner.min, inner.max) == (0, Some(1)) {
                    return Err(self.unsupported("a reluctant optional variable").hint("write a single `?`"));
                }
                return Ok(Quantifier { is_greedy: false, ..inner });
            }
        };
        if max.is_some_and(|max| max < min.max(1)) {
            let error = self.error("the quantifier allows no rows");
            return Err(error.hint("its upper bound must be at least 1, and not below its lower bound"));
        }
        let is_greedy = max.is_none_or(|max| max > min.max(1));
        Ok(Quantifier { min: min.into(), max: max.map(u64::from), is_greedy })
    }
}
