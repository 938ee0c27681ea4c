//! Catalogs and databases, and the names of the objects in them.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use perennial_types::sql_catalog::CATALOG;
use serde::{Deserialize, Serialize};
use sqlparser::ast::{Ident, ObjectName, ObjectNamePart};

use crate::parse::query::span;
use crate::parse::statement::{CatalogOptions, Target};
use crate::script::quote_name;
use crate::{Span, SqlError};

/// A database, by its full name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Namespace {
    pub(crate) catalog: String,
    pub(crate) database: String,
}

impl Default for Namespace {
    fn default() -> Self {
        Self { catalog: "default_catalog".to_owned(), database: "default_database".to_owned() }
    }
}

impl Namespace {
    pub(crate) fn to_sql(&self) -> String {
        format!("{}.{}", quote_name(&self.catalog), quote_name(&self.database))
    }
}

/// The full name of a table or view.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Path {
    pub(crate) namespace: Namespace,
    pub(crate) name: String,
}

impl Path {
    /// With all three parts, each in backticks.
    pub(crate) fn to_name(&self) -> ObjectName {
        let parts = [&self.namespace.catalog, &self.namespace.database, &self.name];
        parts.map(|part| Ident::with_quote('`', part)).to_vec().into()
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Namespaces {
    pub(crate) current: Namespace,
    /// The default database of each catalog.
    pub(crate) catalogs: BTreeMap<String, String>,
    pub(super) databases: BTreeSet<Namespace>,
    /// The options that the tables of each Iceberg catalog inherit.
    pub(super) iceberg: BTreeMap<String, Vec<(String, String)>>,
    /// Whether a statement has named the cluster's catalog before that was loaded.
    #[serde(skip)]
    pub(crate) lacks_cluster: Cell<bool>,
}

impl Default for Namespaces {
    fn default() -> Self {
        let current = Namespace::default();
        let catalogs = [(current.catalog.clone(), current.database.clone())].into();
        Self {
            catalogs,
            databases: [current.clone()].into(),
            current,
            iceberg: BTreeMap::new(),
            lacks_cluster: Cell::default(),
        }
    }
}

/// Of the last part.
pub(crate) fn name_span(name: &ObjectName) -> Span {
    name.0.last().and_then(ObjectNamePart::as_ident).map(|part| span(part.span)).unwrap_or_default()
}

/// Completes a name with the leading parts of `defaults`.
fn qualify<const N: usize>(name: &ObjectName, mut defaults: [&str; N]) -> Result<[String; N], SqlError> {
    if name.0.len() > N {
        return Err(SqlError::new(name_span(name), "this name has too many parts").hint(
            "if a name contains dots, quote it \
                with backticks",
        ));
    }
    defaults.reverse();
    let mut given = name.0.iter().rev().filter_map(ObjectNamePart::as_ident);
    let mut parts = defaults.map(|default| given.next().map_or(default, |part| &part.value).to_owned());
    parts.reverse();
    Ok(parts)
}

impl Target {
    /// An error, unless the statement has `IF EXISTS` or `IF NOT EXISTS`.
    pub(crate) fn fail(&self, error: SqlError) -> Result<(), SqlError> {
        if self.is_conditional { Ok(()) } else { Err(error) }
    }

    pub(crate) fn already_exists(&self, name: &str) -> Result<(), SqlError> {
        let error = SqlError::new(name_span(&self.name), format!("`{name}` already exists"));
        self.fail(error.hint("drop the existing one first, or add IF NOT EXISTS"))
    }
}

impl Namespaces {
    pub(crate) fn databases_of<'a>(&'a self, catalog: &'a str) -> impl Iterator<Item = &'a String> {
        self.databases.iter().filter(move |it| it.catalog == catalog).map(|it| &it.database)
    }

    fn default_of(&self, catalog: &str, at: Span) -> Result<Namespace, SqlError> {
        if catalog == CATALOG && !self.catalogs.contains_key(catalog) {
            self.lacks_cluster.set(true);
        }
        let unknown =
            || SqlError::new(at, format!("there is no catalog `{catalog}`")).suggest(catalog, self.catalogs.keys());
        Ok(Namespace { catalog: catalog.to_owned(), database: self.catalogs.get(catalog).ok_or_else(unknown)?.clone() })
    }

    fn existing(&self, namespace: Namespace, at: Span) -> Result<Namespace, SqlError> {
        let Namespace { catalog, database } = &namespace;
        self.default_of(catalog, at)?;
        // The Iceberg sink creates a missing namespace.
        if !self.databases.contains(&namespace) && !self.iceberg.contains_key(catalog) {
            let error = SqlError::new(at, format!("there is no database `{database}` in `{catalog}`"));
            return Err(error.suggest(database, self.databases_of(catalog)));
        }
        Ok(namespace)
    }

    /// The default database of an existing catalog.
    pub(crate) fn catalog(&self, name: &ObjectName) -> Result<Namespace, SqlError> {
        let [catalog] = qualify(name, [""])?;
        self.default_of(&catalog, name_span(name))
    }

    /// An existing database.
    pub(crate) fn database(&self, name: &ObjectName) -> Result<Namespace, SqlError> {
        self.existing(self.any_database(name)?, name_span(name))
    }

    /// A database that need not exist.
    pub(crate) fn any_database(&self, name: &ObjectName) -> Result<Namespace, SqlError> {
        let [catalog, database] = qualify(name, [&self.current.catalog, ""])?;
        Ok(Namespace { catalog, database })
    }

    /// A name in an existing database.
    pub(crate) fn path(&self, object: &ObjectName) -> Result<Path, SqlError> {
        let [catalog, database, name] = qualify(object, [&self.current.catalog, &self.current.database, ""])?;
        Ok(Path { namespace: self.existing(Namespace { catalog, database }, name_span(object))?, name })
    }

    pub(crate) fn create_catalog(&mut self, target: &Target, options: CatalogOptions) -> Result<(), SqlError> {
        let [catalog] = qualify(&target.name, [""])?;
        if self.catalogs.contains_key(&catalog) {
            return target.already_exists(&catalog);
        }
        let database = options.default_database;
        self.iceberg.extend(options.iceberg.map(|inherited| (catalog.clone(), inherited)));
        self.catalogs.insert(catalog.clone(), database.clone());
        self.databases.insert(Namespace { catalog, database });
        Ok(())
    }

    pub(crate) fn create_database(&mut self, target: &Target) -> Result<(), SqlError> {
        let [catalog, database] = qualify(&target.name, [&self.current.catalog, ""])?;
        self.default_of(&catalog, name_span(&target.name))?;
        let is_new = self.databases.insert(Namespace { catalog, database: database.clone() });
        if is_new { Ok(()) } else { target.already_exists(&database) }
    }

    pub(super) fn remove_databases(&mut self, is_dropped: &dyn Fn(&Namespace) -> bool) {
        self.databases.retain(|namespace| !is_dropped(namespace));
    }
}
