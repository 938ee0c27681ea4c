//! `ALTER TABLE`: changes a declaration, and declares the table again.

use perennial_types::{Warning, WarningKind};
use sqlparser::ast::{Ident, ObjectName};

use super::{Catalog, Path, name_span};
use crate::parse::alter::{Elements, Position, TableChange};
use crate::parse::query::span;
use crate::parse::statement::{Object, Target};
use crate::parse::table::{Content, Declaration, ITEMS_MAX};
use crate::script::Sources;
use crate::{Span, SqlError};

impl Catalog {
    /// Alters a table of the session, and binds the views that read it again. Returns a warning for each view that becomes invalid.
    pub(crate) fn alter_table(
        &mut self,
        target: &Target,
        change: TableChange,
        sources: &mut Sources,
    ) -> Result<Vec<Warning>, SqlError> {
        let (name, at) = (&target.name, name_span(&target.name));
        let path = match self.namespaces.path(name) {
            Ok(path) => path,
            Err(error) => return target.fail(error).map(|()| Vec::new()),
        };
        let exists = |is_temporary| {
            let key = (path.clone(), is_temporary);
            self.definitions.contains_key(&key) || self.invalid.contains_key(&key)
        };
        let is_temporary = exists(true);
        if !is_temporary && self.is_in_iceberg_catalog(&path) {
            return Err(SqlError::unsupported(at, "ALTER TABLE in an Iceberg catalog")
                .hint("alter the table with another tool, such as Spark or PyIceberg"));
        }
        if target.is_conditional && !is_temporary && !exists(false) {
            return Ok(Vec::new());
        }
        let old = self.definition(name)?;
        old.check_kind(Object::Table, name)?;
        let name =
            if let TableChange::Rename(new) = &change { self.renamed(&path, is_temporary, new)? } else { name.clone() };
        let mut altered = self.clone();
        altered.definitions.remove(&(path.clone(), is_temporary));
        let target = Target { name, is_temporary, is_conditional: false, replaces: false };
        altered.create_altered_table(&target, old.declaration.clone().unwrap_or_default(), change)?;
        let broken = altered.bind_views_again(old.number, sources);
        self.check_column_order(&altered, at)?;
        *self = altered;
        let warning = |(view, reason)| {
            WarningKind::NextStep
                .warning(format!("the view `{view}` is not valid after this change of `{}`: {reason}", path.name))
        };
        Ok(broken.into_iter().map(warning).collect())
    }

    /// The full new name. As in Flink, a table stays in its database.
    fn renamed(&self, old: &Path, is_temporary: bool, written: &ObjectName) -> Result<ObjectName, SqlError> {
        let at = name_span(written);
        let Path { namespace, name } = self.namespaces.path(written)?;
        if written.0.len() > 1 && namespace != old.namespace {
            return Err(SqlError::new(at, "a table cannot be renamed into another database")
                .hint("copy it with CREATE TABLE … LIKE, then drop it"));
        }
        let key = (Path { namespace: old.namespace.clone(), name }, is_temporary);
        if self.definitions.contains_key(&key) || self.invalid.contains_key(&key) {
            return Err(SqlError::new(at, format!("`{}` already exists", key.0.name)));
        }
        Ok(key.0.to_name())
    }

    /// Creates the table that a change makes of a declaration. No table may have its name.
    pub(crate) fn create_altered_table(
        &mut self,
        target: &Target,
        mut table: Declaration,
        change: TableChange,
    ) -> Result<(), SqlError> {
        let removed = match &change {
            TableChange::DropColumns(names) => names.first().map(|name| span(name.span)),
            TableChange::RenameColumn(name, _) => Some(span(name.span)),
            _ => None,
        };
        table.apply(change)?;
        if table.columns.len().max(table.options.len()) > ITEMS_MAX {
            let message = format!("a table can have at most {ITEMS_MAX} columns, and as many options");
            return Err(SqlError::new(name_span(&target.name), message));
        }
        let has_columns = !table.columns.is_empty();
        self.create_table(target, table, None).map_err(|error| match removed.filter(|_| has_columns) {
            // The error points into an earlier statement.
            Some(at) => SqlError::new(at, format!("the table still uses a column that this removes: {}", error.message))
                .hint("first change or drop the computed column, PRIMARY KEY or WATERMARK that uses it; PARTITIONED BY cannot change"),
            None => error,
        })
    }
}

impl Declaration {
    fn apply(&mut self, change: TableChange) -> Result<(), SqlError> {
        match change {
            TableChange::Add(elements) => self.put(*elements, Mode::Add)?,
            TableChange::Modify(elements) => self.put(*elements, Mode::Modify)?,
            TableChange::DropColumns(names) => {
                for name in &names {
                    self.columns.remove(self.index_of(name)?);
                }
            }
            TableChange::DropPrimaryKey(at, name) => {
                Mode::Modify.check(!self.primary_key.is_empty(), at, "PRIMARY KEY")?;
                name.map_or(Ok(()), |name| self.check_constraint_name(&name))?;
                self.set_primary_key(Vec::new(), None);
            }
            TableChange::DropWatermark(at) => Mode::Modify.check(self.watermark.take().is_some(), at, "WATERMARK")?,
            TableChange::RenameColumn(old, new) => {
                self.index_of(&old)?;
                if self.index_of(&new).is_ok() {
                    return Err(SqlError::new(span(new.span), format!("the column `{}` already exists", new.value)));
                }
                if self.primary_key.iter().any(|key| key.value == old.value) {
                    self.primary_key_name = Some(self.constraint_name());
                }
                let names = self.columns.iter_mut().map(|column| &mut column.name).chain(&mut self.primary_key);
                names.filter(|name| name.value == old.value).for_each(|name| name.clone_from(&new));
            }
            TableChange::Rename(_) => {}
            TableChange::SetOptions(options) => options.into_iter().for_each(|option| self.set_option(option)),
            TableChange::ResetOptions(keys) => {
                if let Some((_, at)) = keys.iter().find(|(key, _)| key == "connector") {
                    return Err(SqlError::new(*at, "the option `connector` cannot be reset").hint("change it with SET"));
                }
                self.options.retain(|option| keys.iter().all(|(key, _)| *key != option.key));
            }
        }
        Ok(())
    }

    fn index_of(&self, name: &Ident) -> Result<usize, SqlError> {
        self.columns.iter().position(|column| column.name.value == name.value).ok_or_else(|| {
            SqlError::new(span(name.span), format!("there is no column `{}`", name.value))
                .suggest(&name.value, self.columns.iter().map(|column| &column.name.value))
        })
    }

    fn put(&mut self, Elements { declaration: new, positions }: Elements, mode: Mode) -> Result<(), SqlError> {
        let mut moves = Vec::new();
        for (column, position) in new.columns.into_iter().zip(positions) {
            let name = column.name.clone();
            let old = self.columns.iter_mut().find(|old| old.name.value == name.value);
            mode.check(old.is_some(), span(name.span), &format!("column `{}`", name.value))?;
            match old {
                Some(old) => *old = column,
                None => self.columns.push(column),
            }
            moves.extend(position.map(|position| (name, position)));
        }
        for (name, position) in moves {
            let column = self.columns.remove(self.index_of(&name)?);
            let index = match position {
                Position::First => 0,
                Position::After(other) if other.value == name.value => {
                    return Err(SqlError::new(span(other.span), "a column cannot come after itself"));
                }
                Position::After(other) => self.index_of(&other)? + 1,
            };
            self.columns.insert(index, column);
        }
        if let Some(first) = new.primary_key.first() {
            mode.check(!self.primary_key.is_empty(), span(first.span), "PRIMARY KEY")?;
            self.set_primary_key(new.primary_key, new.primary_key_name);
        }
        if let Some((column, _)) = &new.watermark {
            mode.check(self.watermark.is_some(), span(column.span), "WATERMARK")?;
            self.watermark = new.watermark;
        }
        Ok(())
    }

    /// As in Flink, the columns of the old key stay `NOT NULL`.
    fn set_primary_key(&mut self, columns: Vec<Ident>, name: Option<String>) {
        let old = std::mem::replace(&mut self.primary_key, columns);
        for column in &mut self.columns {
            let is_stored = matches!(column.content, Content::Stored { .. });
            column.not_null |= is_stored && old.iter().any(|key| key.value == column.name.value);
        }
        self.primary_key_name = name;
    }

    /// Flink names an unnamed key after its columns.
    fn constraint_name(&self) -> String {
        let implied = || self.primary_key.iter().fold("PK".to_owned(), |name, column| name + "_" + &column.value);
        self.primary_key_name.clone().unwrap_or_else(implied)
    }

    fn check_constraint_name(&self, written: &Ident) -> Result<(), SqlError> {
        let name = self.constraint_name();
        if name == written.value {
            return Ok(());
        }
        Err(SqlError::new(span(written.span), format!("the table has no constraint `{}`", written.value))
            .hint(format!("its key is named `{name}`; DROP PRIMARY KEY needs no name")))
    }
}

/// Whether the table must lack or have what a statement names.
#[derive(Clone, Copy)]
enum Mode {
    Add,
    Modify,
}

impl Mode {
    fn check(self, exists: bool, at: Span, element: &str) -> Result<(), SqlError> {
        match (self, exists) {
            (Self::Add, true) => {
                Err(SqlError::new(at, format!("the table already has a {element}")).hint("change it with MODIFY"))
            }
            (Self::Modify, false) => Err(SqlError::new(at, format!("the table has no {element}"))),
            _ => Ok(()),
        }
    }
}
