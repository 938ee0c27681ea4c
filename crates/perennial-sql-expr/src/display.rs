//! Expressions as normalized SQL. Savepoints identify keys and aggregates by this text, so it must stay stable.

use crate::calendar::{DAY, HOUR, MINUTE, SECOND};
use crate::coercion::is_unchanged;
use crate::functions::user;
use crate::{DataType, Expr, ExprKind, Field, Value, Zone, text};

const INFIX: &[&str] =
    &["+", "-", "*", "/", "%", "||", "=", "<>", "<", "<=", ">", ">=", "AND", "OR", "IS NOT DISTINCT FROM"];

impl Expr {
    /// Normalized SQL over these input columns. Casts that change no value, such as `INT` to `BIGINT`, are left out.
    pub fn display(&self, columns: &[Field]) -> String {
        let expr = self.without_widening();
        match &expr.kind {
            ExprKind::Column(index) => name(columns, *index),
            ExprKind::Literal(value) => literal(value, &expr.ty),
            ExprKind::Field(row, index) => {
                let fields = if let DataType::Row(fields) = &row.ty { fields.as_slice() } else { &[] };
                format!("{}.{}", row.display(columns), name(fields, *index))
            }
            ExprKind::Call(function, arguments) => {
                let mut parts = Vec::new();
                for argument in arguments {
                    let text = argument.display(columns);
                    let is_nested = expr.is_operator() && argument.without_widening().is_operator();
                    parts.push(if is_nested { format!("({text})") } else { text });
                }
                call(function, &parts, &expr.ty)
            }
        }
    }

    fn without_widening(&self) -> &Self {
        match (&self.kind, self.operands()) {
            (ExprKind::Call("CAST", _), [operand]) if is_unchanged(&operand.ty, &self.ty) => operand.without_widening(),
            _ => self,
        }
    }

    fn is_operator(&self) -> bool {
        let ExprKind::Call(name, _) = self.kind else { return false };
        INFIX.contains(&name)
            || name.starts_with("IS ")
            || matches!(name, "NOT" | "NEGATE" | "IN" | "LIKE" | "SIMILAR TO")
    }
}

fn name(fields: &[Field], index: usize) -> String {
    match fields.get(index) {
        Some(Field { name, .. }) if name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '$')) => name.clone(),
        Some(Field { name, .. }) => format!("`{}`", name.replace('`', "``")),
        None => format!("${index}"),
    }
}

fn call(name: &str, parts: &[String], ty: &DataType) -> String {
    let keyword = |literal: &str| literal.replace('\'', "");
    match (name, parts) {
        _ if INFIX.contains(&name) => parts.join(&format!(" {name} ")),
        ("CAST" | "TRY_CAST", [x]) => format!("{name}({x} AS {ty})"),
        ("AS DECIMAL" | "AS TIME", [x]) => format!("CAST({x} AS {ty})"),
        ("AS CHAR" | "AS VARCHAR", [x, length]) => format!("CAST({x} {name}({length}))"),
        ("NEGATE", [x]) => format!("-{x}"),
        ("NOT", [x]) => format!("NOT {x}"),
        ("IS NULL" | "IS TRUE" | "IS FALSE", [x]) => format!("{x} {name}"),
        ("IS JSON", [x, kind]) => format!("{x} IS JSON {}", keyword(kind)),
        ("IN", [x, items @ ..]) => format!("{x} IN ({})", items.join(", ")),
        ("LIKE" | "SIMILAR TO", [x, pattern @ ..]) => format!("{x} {name} {}", pattern.join(" ESCAPE ")),
        ("ITEM", [collection, index]) => format!("{collection}[{index}]"),
        ("ARRAY" | "MAP", _) => format!("{name}[{}]", parts.join(", ")),
        ("EXTRACT", [unit, x]) => format!("EXTRACT({} FROM {x})", keyword(unit)),
        ("FLOOR" | "CEIL", [x, unit]) => format!("{name}({x} TO {})", keyword(unit)),
        ("TIMESTAMPDIFF", [unit, from, to]) => format!("{name}({}, {from}, {to})", keyword(unit)),
        ("TRIM", [side, characters, x]) => format!("TRIM({} {characters} FROM {x})", keyword(side)),
        ("JSON_VALUE", _) => format!("{name}({} RETURNING {ty})", parts.join(", ")),
        ("CASE", [branches @ .., otherwise]) => {
            let branches: Vec<String> = branches.chunks(2).map(|branch| branch.join(" THEN ")).collect();
            format!("CASE WHEN {} ELSE {otherwise} END", branches.join(" WHEN "))
        }
        _ => format!("{}({})", user::versioned_name(name), parts.join(", ")),
    }
}

fn literal(value: &Value, ty: &DataType) -> String {
    let text = text::format(value, ty, &Zone::default());
    match (value, ty) {
        (Value::String(_), _) => format!("'{}'", text.replace('\'', "''")),
        (Value::Bytes(bytes), _) => format!("X'{}'", perennial_types::hex(bytes)),
        (Value::Float(number), _) if number.is_finite() && !text.contains('E') => format!("{text}E0"),
        (Value::Timestamp(_), _) => format!("TIMESTAMP '{text}'"),
        (Value::Int(_), DataType::Date) => format!("DATE '{text}'"),
        (Value::Int(_), DataType::Time(_)) => format!("TIME '{text}'"),
        (Value::Int(months), DataType::IntervalMonths) => format!("INTERVAL '{months}' MONTH"),
        (Value::Int(millis), DataType::IntervalMillis) => {
            let units = [(DAY, "DAY"), (HOUR, "HOUR"), (MINUTE, "MINUTE"), (SECOND, "SECOND")];
            match units.iter().find(|(length, _)| millis % length == 0) {
                Some((length, unit)) => format!("INTERVAL '{}' {unit}", millis / length),
                None => format!("INTERVAL '{}' SECOND", *millis as f64 / 1e3),
            }
        }
        _ => text,
    }
}
