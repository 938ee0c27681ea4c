//! From a declaration to a table: `LIKE`, computed columns, keys and the watermark.

use perennial_sql_expr::{DataType, Expr, ExprKind, Field};
use sqlparser::ast::Ident;

use super::{Catalog, Path};
use crate::parse::query::span;
use crate::parse::table::{ColumnDeclaration, Content, Declaration, Expression, Feature, Like, Merge, Metadata};
use crate::table::{Column, ColumnKind, Table, Watermark};
use crate::{Span, SqlError, bind};

/// Each reference to a computed column copies its expression.
const WATERMARK_REFERENCES_MAX: usize = 64;

impl Like {
    fn merge_of(&self, feature: Feature) -> Merge {
        let rule = |feature| self.rules.iter().find(|(_, named)| *named == feature).map(|(merge, _)| *merge);
        let default = if feature == Feature::Options { Merge::Overwriting } else { Merge::Including };
        rule(feature).or(rule(Feature::All)).unwrap_or(default)
    }

    /// Adds to `table` what it inherits from `base`.
    pub(super) fn apply(&self, base: &Declaration, table: &mut Declaration) -> Result<(), SqlError> {
        // Whether a part of the base is kept, given the position of the part that competes with it.
        let inherits = |feature, own: Option<Span>, what, rule| match (self.merge_of(feature), own) {
            (Merge::Including, Some(at)) => Err(conflict(at, what).hint(format!("add ({rule}) after LIKE"))),
            (merge, own) => Ok(merge != Merge::Excluding && own.is_none()),
        };
        let first = |names: &[Ident]| names.first().map(|name| span(name.span));
        if !base.primary_key.is_empty()
            && inherits(Feature::Constraints, first(&table.primary_key), "a PRIMARY KEY", "EXCLUDING CONSTRAINTS")?
        {
            table.primary_key.clone_from(&base.primary_key);
            table.primary_key_name.clone_from(&base.primary_key_name);
        }
        if !base.partitioned_by.is_empty()
            && inherits(Feature::Partitions, first(&table.partitioned_by), "partitions", "EXCLUDING PARTITIONS")?
        {
            table.partitioned_by.clone_from(&base.partitioned_by);
        }
        let own = table.watermark.as_ref().map(|(column, _)| span(column.span));
        if base.watermark.is_some() && inherits(Feature::Watermarks, own, "a WATERMARK", "OVERWRITING WATERMARKS")? {
            table.watermark.clone_from(&base.watermark);
        }
        for option in base.options.iter().rev() {
            let own = table.options.iter().find(|own| own.key == option.key).map(|own| own.key_span);
            if inherits(Feature::Options, own, "this option", "OVERWRITING OPTIONS")? {
                table.options.insert(0, option.clone());
            }
        }
        if table.connection.is_none() && self.merge_of(Feature::Options) != Merge::Excluding {
            table.connection.clone_from(&base.connection);
        }
        table.columns = self.columns(base, std::mem::take(&mut table.columns))?;
        Ok(())
    }

    fn columns(&self, base: &Declaration, own: Vec<ColumnDeclaration>) -> Result<Vec<ColumnDeclaration>, SqlError> {
        let feature = |column: &ColumnDeclaration| match &column.content {
            Content::Computed(_) => Some(Feature::Generated),
            Content::Stored { metadata, .. } => metadata.as_ref().map(|_| Feature::Metadata),
        };
        let merge = |column: &ColumnDeclaration| feature(column).map_or(Merge::Including, |it| self.merge_of(it));
        let mut columns: Vec<_> = base.columns.iter().filter(|it| merge(it) != Merge::Excluding).cloned().collect();
        for column in own {
            match columns.iter_mut().find(|old| old.name.value == column.name.value) {
                None => columns.push(column),
                Some(old) if feature(old) == feature(&column) && merge(old) == Merge::Overwriting => *old = column,
                Some(_) => {
                    return Err(conflict(span(column.name.span), "this column").hint(
                        "rename the column; only computed and metadata columns can be replaced, with \
                            OVERWRITING GENERATED or OVERWRITING METADATA",
                    ));
                }
            }
        }
        Ok(columns)
    }
}

fn conflict(at: Span, what: &str) -> SqlError {
    SqlError::new(at, format!("the table named in the LIKE clause already has {what}"))
}

pub(super) fn table(path: &Path, at: Span, declaration: &Declaration, catalog: &Catalog) -> Result<Table, SqlError> {
    let (name, database) = (path.name.clone(), path.namespace.database.clone());
    if declaration.columns.is_empty() {
        return Err(
            SqlError::new(at, format!("the table `{name}` has no columns")).hint("list the columns in parentheses")
        );
    }
    let mut columns = columns(declaration, catalog)?;
    let is_captured =
        declaration.options.iter().any(|option| option.key == "connector" && option.value.ends_with("-cdc"));
    let shard_names: &[&str] = if is_captured { &["database_name", "schema_name", "table_name"] } else { &[] };
    let primary_key = physical(&columns, &declaration.primary_key, "PRIMARY KEY", shard_names)?;
    columns.iter_mut().enumerate().for_each(|(index, column)| column.not_null |= primary_key.contains(&index));
    let partitioned_by = physical(&columns, &declaration.partitioned_by, "PARTITIONED BY", &[])?;
    let watermark =
        declaration.watermark.as_ref().map(|(name, expr)| watermark(&columns, name, expr, catalog)).transpose()?;
    let options = declaration.options.clone();
    Ok(Table { name, database, span: at, columns, primary_key, partitioned_by, watermark, options })
}

fn columns(declaration: &Declaration, catalog: &Catalog) -> Result<Vec<Column>, SqlError> {
    let stored = declaration.columns.iter().enumerate().filter_map(|(index, column)| match &column.content {
        Content::Stored { ty, .. } => Some((index, Field::new(&column.name.value, ty.clone()))),
        Content::Computed(_) => None,
    });
    let (indexes, fields): (Vec<usize>, Vec<Field>) = stored.unzip();
    let column = |ColumnDeclaration { name, content, not_null, .. }: &ColumnDeclaration| {
        let (ty, kind) = match content {
            Content::Stored { ty, metadata: None, .. } => (ty.clone(), ColumnKind::Physical),
            Content::Stored { ty, metadata: Some(Metadata { key, is_virtual }), .. } => {
                (ty.clone(), ColumnKind::Metadata { key: key.clone(), is_virtual: *is_virtual })
            }
            Content::Computed(expression) => {
                let expr = bind::scalar(&expression.tree, &fields, catalog)?;
                let mut expr = expr.remap(&|field| indexes.get(field).copied().unwrap_or(field));
                if declaration.watermark.as_ref().is_some_and(|(column, _)| column.value == name.value) {
                    expr = in_milliseconds(expr);
                }
                (expr.ty.clone(), ColumnKind::Computed(expr))
            }
        };
        Ok(Column { name: name.value.clone(), ty, not_null: *not_null, kind, span: span(name.span) })
    };
    declaration.columns.iter().map(column).collect()
}

/// Limits the times that an event time parses to milliseconds, whatever their pattern: a watermark has no more digits.
fn in_milliseconds(expr: Expr) -> Expr {
    let mut has_more_digits = false;
    expr.visit(&mut |part| has_more_digits |= bind::parses_submilliseconds(part));
    match expr.ty {
        _ if bind::parses_submilliseconds(&expr) => Expr { ty: DataType::TimestampLtz(3), ..expr },
        DataType::TimestampLtz(4..) if has_more_digits => {
            Expr { kind: ExprKind::Call("CAST", vec![expr]), ty: DataType::TimestampLtz(3) }
        }
        _ => expr,
    }
}

fn find<'a>(columns: &'a [Column], name: &Ident) -> Result<(usize, &'a Column), SqlError> {
    columns.iter().enumerate().find(|(_, column)| column.name == name.value).ok_or_else(|| {
        SqlError::new(span(name.span), format!("there is no column `{}`", name.value))
            .suggest(&name.value, columns.iter().map(|column| &column.name))
    })
}

/// The indexes of these columns, which have to be physical or have one of the `metadata`.
fn physical(columns: &[Column], names: &[Ident], clause: &str, metadata: &[&str]) -> Result<Vec<usize>, SqlError> {
    let mut indexes = Vec::new();
    for name in names {
        let (index, column) = find(columns, name)?;
        let is_allowed = matches!(&column.kind, ColumnKind::Metadata { key, .. } if metadata.contains(&key.as_str()));
        if column.kind != ColumnKind::Physical && !is_allowed {
            return Err(SqlError::new(span(name.span), format!("{clause} cannot use a computed or metadata column")));
        }
        if indexes.contains(&index) {
            return Err(SqlError::new(span(name.span), format!("{clause} names `{}` twice", name.value)));
        }
        indexes.push(index);
    }
    Ok(indexes)
}

fn watermark(
    columns: &[Column],
    name: &Ident,
    expression: &Expression,
    catalog: &Catalog,
) -> Result<Watermark, SqlError> {
    let (index, column) = find(columns, name)?;
    let error = |problem: String| SqlError::new(span(name.span), format!("a WATERMARK needs {problem}"));
    if !matches!(column.ty, DataType::Timestamp(..=3) | DataType::TimestampLtz(..=3)) {
        let hint = if column.ty.is_timestamp() {
            "define the watermark on a computed column, such as `event_time AS CAST(ts AS TIMESTAMP(3))`; unless the \
             column is part of the primary key, you can also declare it with a precision of at most 3"
        } else {
            "add a computed column, such as `ts AS TO_TIMESTAMP_LTZ(millis, 3)` or `ts AS TO_TIMESTAMP(text)`"
        };
        return Err(error(format!("a TIMESTAMP(3) or TIMESTAMP_LTZ(3) column, not {}", column.ty)).hint(hint));
    }
    if matches!(column.kind, ColumnKind::Computed(Expr { kind: ExprKind::Call("PROCTIME", _), .. })) {
        return Err(error("event time, not PROCTIME()".to_owned())
            .hint("remove the WATERMARK: processing time needs no watermark"));
    }
    let fields: Vec<Field> = columns.iter().map(|column| Field::new(&column.name, column.ty.clone())).collect();
    let expr = bind::scalar(&expression.tree, &fields, catalog)?;
    if std::mem::discriminant(&expr.ty) != std::mem::discriminant(&column.ty) {
        return Err(error(format!("an expression of type {}, not {}", column.ty, expr.ty))
            .hint(format!("for example: {name} - INTERVAL '5' SECOND")));
    }
    let mut references = 0;
    expr.visit(&mut |part| references += usize::from(part.as_column().is_some()));
    if references > WATERMARK_REFERENCES_MAX {
        return Err(error(format!("an expression with at most {WATERMARK_REFERENCES_MAX} column references")));
    }
    let expr = expr.replace(&mut |part| match &columns.get(part.as_column()?)?.kind {
        ColumnKind::Computed(computed) => Some(computed.clone()),
        _ => None,
    });
    Ok(Watermark { column: index, expr })
}
