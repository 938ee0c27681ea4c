//! A *guard* makes a SQL expression give null where it would fail: `NULLIF(divisor, 0)`, or `TRY_CAST` for `CAST`. A job that has failed
//! on a row has no state from that row, so adding a guard changes no stored value, and a restore compares descriptions without guards.
//!
//! A long description is stored as its hash, which hides its guards. A job therefore also stores how it would be described without them:
//! in [`Definition::unguarded_parts`], and in the alias of a signature or an accumulator.

use std::collections::BTreeMap;

use super::{Definition, Field, Layout, SQL_SIGNATURE, TypeLayout};

/// From narrow to wide.
const INTEGERS: [&str; 4] = ["TINYINT", "SMALLINT", "INT", "BIGINT"];

/// A description without its guards. Divisors also lose their parentheses, which `NULLIF` makes unnecessary.
fn unguarded(text: &str) -> String {
    let (mut out, mut rest, mut is_quoted) = (String::new(), text.to_owned(), false);
    while let Some(next) = rest.chars().next() {
        let starts_word = !out.ends_with(|last: char| last.is_alphanumeric() || last == '_');
        if !is_quoted && starts_word && rest.starts_with("TRY_CAST(") {
            rest.drain(.."TRY_".len());
            continue;
        }
        is_quoted ^= next == '\'';
        out.push(rest.remove(0));
        if !is_quoted && (out.ends_with(" / ") || out.ends_with(" % ")) {
            rest = without_divisor_guard(rest);
        }
    }
    out
}

/// `text` begins with a divisor.
fn without_divisor_guard(mut text: String) -> String {
    // The zero of a floating-point division, which never fails, has an exponent.
    let is_exact_zero = |literal: &str| literal.starts_with('0') && literal.chars().all(|it| matches!(it, '0' | '.'));
    while let Some((arguments, rest)) = text.strip_prefix("NULLIF").and_then(parenthesized)
        && let Some((divisor, _)) = arguments.rsplit_once(", ").filter(|(_, zero)| is_exact_zero(zero))
    {
        text = [divisor, rest].concat();
    }
    parenthesized(&text).map(|(divisor, rest)| [divisor, rest].concat()).unwrap_or(text)
}

/// The content of the parentheses that a text begins with, and what follows them.
fn parenthesized(text: &str) -> Option<(&str, &str)> {
    let inside = text.strip_prefix('(')?;
    let (mut depth, mut is_quoted) = (1, false);
    let end = inside.find(|character| {
        is_quoted ^= character == '\'';
        if !is_quoted {
            depth += i32::from(character == '(') - i32::from(character == ')');
        }
        depth == 0
    })?;
    Some((inside.get(..end)?, inside.get(end + 1..)?))
}

/// Whether the parts of two definitions differ only in guards.
pub(super) fn have_same_parts(one: &Definition, other: &Definition) -> bool {
    type Parts = BTreeMap<String, String>;
    fn forms(definition: &Definition) -> impl Iterator<Item = &Parts> {
        [&definition.parts].into_iter().chain(Some(&definition.unguarded_parts).filter(|parts| !parts.is_empty()))
    }
    let any_forms = |test: &dyn Fn(&Parts, &Parts) -> bool| forms(one).any(|a| forms(other).any(|b| test(a, b)));
    // An aggregate is described by the name of its part. Two that differ only in a guard still need two accumulators.
    let names = |parts: &Parts| {
        let mut names = Vec::from_iter(parts.keys().map(|name| unguarded(name)));
        names.sort();
        names
    };
    let has_same_value = |name: &String| {
        any_forms(&|a, b| a.get(name).zip(b.get(name)).is_some_and(|(a, b)| unguarded(a) == unguarded(b)))
    };
    let mut described = one.parts.iter().chain(&other.parts).filter(|(_, value)| !value.is_empty());
    any_forms(&|a, b| names(a) == names(b)) && described.all(|(name, _)| has_same_value(name))
}

/// The stored layout of a SQL operator, with the names that its signature or its accumulators have in `now`.
pub(super) fn renamed(written: &Layout, now: &Layout) -> Layout {
    fn fields(layout: &Layout) -> impl Iterator<Item = &Field> {
        layout.types.iter().flat_map(|layout| match layout {
            TypeLayout::Struct { fields, .. } => fields.as_slice(),
            TypeLayout::Enum { .. } => &[],
        })
    }
    let lacks = |layout: &Layout, name: &str| fields(layout).all(|field| field.name != name);
    let mut added = Vec::from_iter(fields(now).filter(|field| lacks(written, &field.name)));
    let mut renamed = written.clone();
    for layout in &mut renamed.types {
        let TypeLayout::Struct { fields, .. } = layout else { continue };
        for field in fields.iter_mut().filter(|field| lacks(now, &field.name)) {
            if let Some(index) = added.iter().position(|new| continues(field, new)) {
                field.name.clone_from(&added.remove(index).name);
            }
        }
    }
    renamed
}

fn continues(old: &Field, new: &Field) -> bool {
    let forms = |field: &Field| Vec::from_iter([&field.name].into_iter().chain(&field.aliases).map(|it| unguarded(it)));
    let (old_forms, new_forms) = (forms(old), forms(new));
    // Only a job that fails at an overflow gives its signature an alias. Elsewhere, a wider type may change values.
    let is_widened =
        || old_forms.get(1).zip(new_forms.get(1)).is_some_and(|(old, new)| has_only_wider_columns(old, new));
    old_forms.iter().any(|form| new_forms.contains(form)) || (old.name.starts_with(SQL_SIGNATURE) && is_widened())
}

/// Whether two signatures differ only in columns that have a wider integer type or more whole digits, which are stored alike.
fn has_only_wider_columns(old: &str, new: &str) -> bool {
    let [old, new] = [old, new].map(|text| Vec::from_iter(text.split_inclusive(|it: char| !it.is_alphanumeric())));
    let is_wider = |index: usize, from: &str, to: &str| {
        let before = |distance: usize| index.checked_sub(distance).and_then(|index| old.get(index)).copied();
        let [from, to] = [from, to].map(|piece| piece.split_at(piece.trim_end_matches([')', ',', '>']).len()));
        let rank = |word: &str| match before(1) {
            Some("AS ") => None,
            Some("DECIMAL(") => word.parse().ok().filter(|_| before(2) != Some("AS ")),
            _ => INTEGERS.iter().position(|name| *name == word),
        };
        from.1 == to.1 && rank(from.0).zip(rank(to.0)).is_some_and(|(from, to)| from < to)
    };
    let mut pairs = old.iter().zip(&new).enumerate();
    old.len() == new.len() && pairs.all(|(index, (from, to))| from == to || is_wider(index, from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_guards_are_removed() {
        for (plain, guarded, is_same) in [
            ("MAX((a / b))", "MAX((a / NULLIF(b, 0)))", true),
            ("(a % (b + 1))", "(a % NULLIF((b + 1), 0))", true),
            ("a / (b + 1) INT", "a / NULLIF(b + 1, 0.00) INT", true),
            ("(a / (b / CAST(s AS INT)))", "(a / NULLIF((b / NULLIF(TRY_CAST(s AS INT), 0)), 0))", true),
            ("(a / F(')', b))", "(a / NULLIF(F(')', b), 0))", true),
            ("(a / b)", "(a / NULLIF(b, 1))", false),
            ("(a / b)", "(a / NULLIF(b, 0.0E0))", false),
            ("(a / b)", "(NULLIF(a, 0) / b)", false),
            ("(a * b)", "(a * NULLIF(b, 0))", false),
            ("((a / b) + 1)", "(a / NULLIF((b + 1), 0))", false),
            ("(s = 'CAST(')", "(s = 'TRY_CAST(')", false),
            ("MY_CAST(s)", "MY_TRY_CAST(s)", false),
        ] {
            assert_eq!(unguarded(plain) == unguarded(guarded), is_same, "{guarded}");
        }
    }

    #[test]
    fn columns_may_only_widen() {
        for (old, new, is_wider) in [
            ("(k INT, v ARRAY<TINYINT>)", "(k BIGINT, v ARRAY<INT>)", true),
            ("(v DECIMAL(9, 2))", "(v DECIMAL(20, 2))", true),
            ("(k BIGINT)", "(k INT)", false),
            ("(v DECIMAL(20, 2))", "(v DECIMAL(9, 2))", false),
            ("(v DECIMAL(9, 2))", "(v DECIMAL(9, 3))", false),
            ("(v TIMESTAMP(3))", "(v TIMESTAMP(6))", false),
            ("from (CAST(s AS INT))", "from (CAST(s AS BIGINT))", false),
            ("from (CAST(s AS DECIMAL(9, 2)))", "from (CAST(s AS DECIMAL(20, 2)))", false),
        ] {
            assert_eq!(has_only_wider_columns(old, new), is_wider, "{new}");
        }
    }

    #[test]
    fn the_stored_form_of_a_definition_with_guards_is_read() {
        let read = |json| serde_json::from_str::<Definition>(json).unwrap();
        let json = r##"{"scope":"o/join","parts":{"columns":" #2"},"sources":[],"unguarded_parts":{"columns":" #1"},"fallible":{"hash":10,"skips_errors":true,"ignores_parse_errors":false}}"##;
        assert_eq!(serde_json::to_string(&read(json)).unwrap(), json);
        assert!(read(json).computes_the_same(&read(r##"{"scope":"o/join","parts":{"columns":" #1"}}"##)));
        assert!(!read(json).computes_the_same(&read(r##"{"scope":"o/join","parts":{"columns":" #3"}}"##)));
    }
}
