//! The tables and views of a session.

mod declare;
mod namespaces;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use namespaces::name_span;
use namespaces::{Namespace, Namespaces, Path};
use sqlparser::ast::{self, Ident, ObjectName};

use crate::logical::Relation;
use crate::parse::statement::{Object, Target};
use crate::parse::table::{Declaration, Like};
use crate::script::quote_name;
use crate::table::Table;
use crate::{SqlError, bind};

/// Views are stored expanded, so a short script could otherwise take gigabytes.
const VIEW_NODES_MAX: usize = 2_000_000;

/// What a name in `FROM` stands for.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    Table(Arc<Table>),
    View(Relation),
}

/// Definitions by their numbers, which follow the order of creation.
type Dependencies = BTreeMap<u64, Path>;

pub(crate) struct Definition {
    pub(crate) entry: Entry,
    /// Of a table.
    pub(crate) declaration: Option<Declaration>,
    /// The statement that creates it, with passwords.
    pub(crate) sql: String,
    /// The database in which the names in `sql` are resolved.
    context: Namespace,
    number: u64,
    /// The size of a view.
    nodes: usize,
    /// What a view reads, directly or not.
    dependencies: Dependencies,
}

impl Definition {
    /// Fails if a statement about tables names a view, or the reverse.
    pub(crate) fn check_kind(&self, object: Object, name: &ObjectName) -> Result<(), SqlError> {
        match (&self.entry, object) {
            (Entry::Table(_), Object::View) => Err(SqlError::new(name_span(name), "this is a TABLE, not a VIEW")),
            (Entry::View(_), Object::Table) => Err(SqlError::new(name_span(name), "this is a VIEW, not a TABLE")),
            _ => Ok(()),
        }
    }
}

#[derive(Default)]
pub(crate) struct Catalog {
    pub(crate) namespaces: Namespaces,
    /// By name and by whether they are temporary. A temporary object hides a permanent one.
    definitions: BTreeMap<(Path, bool), Definition>,
    created: u64,
    /// What the current statement has resolved.
    used: RefCell<Dependencies>,
}

impl Catalog {
    pub(crate) fn begin_statement(&mut self) {
        self.used.take();
    }

    /// The number of tables and views that were ever created.
    pub(crate) fn created(&self) -> u64 {
        self.created
    }

    /// Drops those that were created after the first `count`.
    pub(crate) fn drop_since(&mut self, count: u64) {
        self.definitions.retain(|_, definition| definition.number <= count);
    }

    fn visible(&self, path: &Path) -> Option<&Definition> {
        [true, false].into_iter().find_map(|is_temporary| self.definitions.get(&(path.clone(), is_temporary)))
    }

    pub(crate) fn entries<'a>(&'a self, namespace: &'a Namespace) -> impl Iterator<Item = (&'a String, &'a Entry)> {
        let within = self.definitions.iter().filter(move |((path, _), _)| path.namespace == *namespace);
        within.map(|((path, _), definition)| (&path.name, &definition.entry))
    }

    pub(crate) fn definition(&self, name: &ObjectName) -> Result<&Definition, SqlError> {
        let path = self.namespaces.path(name)?;
        self.visible(&path).ok_or_else(|| {
            SqlError::new(name_span(name), format!("there is no table or view `{}`", path.name))
                .hint("declare it with CREATE TABLE; tables last only as long as the session")
                .suggest(&path.name, self.entries(&path.namespace).map(|(name, _)| name))
        })
    }

    /// Finds a table or view, and records that the current statement uses it.
    pub(crate) fn resolve(&self, name: &ObjectName) -> Result<&Entry, SqlError> {
        let definition = self.definition(name)?;
        for (number, path) in &definition.dependencies {
            if self.visible(path).is_none_or(|visible| visible.number != *number) {
                let message = format!("this view reads `{}`, which was dropped or replaced", path.name);
                return Err(SqlError::new(name_span(name), message).hint("drop the view and create it again"));
            }
        }
        let mut used = self.used.borrow_mut();
        used.extend(definition.dependencies.clone());
        used.insert(definition.number, self.namespaces.path(name)?);
        Ok(&definition.entry)
    }

    pub(crate) fn create_table(
        &mut self,
        target: &Target,
        mut declaration: Declaration,
        like: Option<Like>,
    ) -> Result<(), SqlError> {
        let Path { namespace, name } = self.namespaces.path(&target.name)?;
        if let Some(like) = like {
            let base = self.definition(&like.base)?;
            base.check_kind(Object::Table, &like.base)?;
            base.declaration.iter().try_for_each(|base| like.apply(base, &mut declaration))?;
        }
        let table = declare::table(&name, name_span(&target.name), &declaration)?;
        let kind = if target.is_temporary { "TEMPORARY TABLE" } else { "TABLE" };
        let prefix = if namespace == Namespace::default() { String::new() } else { namespace.to_sql() + "." };
        let sql = format!("CREATE {kind} {prefix}{} {}", quote_name(&name), declaration.to_sql());
        self.add(target, Entry::Table(Arc::new(table)), Some(declaration), sql, Namespace::default())
    }

    pub(crate) fn create_view(
        &mut self,
        target: &Target,
        columns: &[Ident],
        query: &ast::Query,
        sql: String,
    ) -> Result<(), SqlError> {
        let view = bind::view(query, columns, self)?;
        self.add(target, Entry::View(view), None, sql, self.namespaces.current.clone())
    }

    fn add(
        &mut self,
        target: &Target,
        entry: Entry,
        declaration: Option<Declaration>,
        sql: String,
        context: Namespace,
    ) -> Result<(), SqlError> {
        let key = (self.namespaces.path(&target.name)?, target.is_temporary);
        if self.definitions.contains_key(&key) {
            return target.already_exists(&key.0.name);
        }
        let nodes = if let Entry::View(view) = &entry { bind::relation_size(view) } else { 0 };
        if nodes > 0 && nodes + self.definitions.values().map(|it| it.nodes).sum::<usize>() > VIEW_NODES_MAX {
            let message = format!("the expanded views of this session exceed the limit of {VIEW_NODES_MAX} nodes");
            return Err(
                SqlError::new(name_span(&target.name), message).hint("drop the views that are no longer needed")
            );
        }
        self.created += 1;
        let dependencies = self.used.take();
        self.definitions
            .insert(key, Definition { entry, declaration, sql, context, number: self.created, nodes, dependencies });
        Ok(())
    }

    pub(crate) fn drop_relation(&mut self, object: Object, target: &Target) -> Result<(), SqlError> {
        if let Err(error) = self.definition(&target.name).and_then(|found| found.check_kind(object, &target.name)) {
            return target.fail(error);
        }
        let path = self.namespaces.path(&target.name)?;
        let error = |problem| SqlError::new(name_span(&target.name), format!("`{}` is {problem}", path.name));
        if !target.is_temporary && self.definitions.contains_key(&(path.clone(), true)) {
            return Err(error("temporary").hint("use DROP TEMPORARY"));
        }
        match self.definitions.remove(&(path.clone(), target.is_temporary)) {
            Some(_) => Ok(()),
            None => target.fail(error("not temporary").hint("use DROP without TEMPORARY")),
        }
    }

    pub(crate) fn drop_namespace(&mut self, object: Object, target: &Target, cascade: bool) -> Result<(), SqlError> {
        let is_catalog = object == Object::Catalog;
        let find = if is_catalog { Namespaces::catalog } else { Namespaces::database };
        let found = match find(&self.namespaces, &target.name) {
            Ok(found) => found,
            Err(error) => return target.fail(error),
        };
        let is_dropped = |it: &Namespace| *it == found || is_catalog && it.catalog == found.catalog;
        let at = name_span(&target.name);
        if is_dropped(&self.namespaces.current) {
            return Err(
                SqlError::new(at, "the current catalog or database cannot be dropped").hint("USE another first")
            );
        }
        if is_catalog {
            self.namespaces.catalogs.remove(&found.catalog);
        } else if !cascade && self.entries(&found).next().is_some() {
            return Err(SqlError::new(at, "the database is not empty").hint("add CASCADE to drop its tables too"));
        }
        self.namespaces.remove_databases(&is_dropped);
        self.definitions.retain(|(path, _), _| !is_dropped(&path.namespace));
        Ok(())
    }

    /// The statements that a new session needs to run the current one, and then that one.
    pub(crate) fn standalone(&self, statement: &str) -> Vec<String> {
        let used = self.used.borrow();
        let definitions = used.values().filter_map(|path| self.visible(path)).map(|it| (&it.context, it.sql.as_str()));
        let steps: Vec<_> = definitions.chain([(&self.namespaces.current, statement)]).collect();
        let default = Namespace::default();
        let namespaces = steps.iter().map(|(context, _)| *context).chain(used.values().map(|path| &path.namespace));
        let mut catalogs = BTreeSet::from([&default.catalog]);
        let mut statements = Vec::new();
        for namespace in namespaces.filter(|it| **it != default).collect::<BTreeSet<_>>() {
            if catalogs.insert(&namespace.catalog) {
                let name = quote_name(&namespace.catalog);
                statements.push(format!("CREATE CATALOG {name} WITH ('type' = 'generic_in_memory')"));
            }
            statements.push(format!("CREATE DATABASE IF NOT EXISTS {}", namespace.to_sql()));
        }
        let mut current = &default;
        for (context, sql) in steps {
            if std::mem::replace(&mut current, context) != context {
                statements.push(format!("USE {}", context.to_sql()));
            }
            statements.push(sql.to_owned());
        }
        statements
    }
}
