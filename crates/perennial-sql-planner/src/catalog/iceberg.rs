//! Tables in Iceberg catalogs. They become ordinary tables of the connector `iceberg`, so a job's script needs no such catalog.

use sqlparser::ast::{Ident, ObjectName};

use super::{Catalog, Namespace, Path, name_span};
use crate::SqlError;
use crate::parse::statement::Target;
use crate::parse::table::Declaration;
use crate::table::{Connectors, IcebergSchema, Table, TableOption};

/// When the identifier fields of an undeclared table become its primary key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiscoveredKey {
    Always,
    /// Only if the table asks for upserts.
    IfRequested,
}

fn name_options(path: &Path) -> Vec<TableOption> {
    vec![
        TableOption::implied("catalog-database", &path.namespace.database),
        TableOption::implied("catalog-table", &path.name),
    ]
}

impl Catalog {
    /// `None` outside an Iceberg catalog.
    fn inherited_options(&self, path: &Path) -> Option<Vec<TableOption>> {
        let of_catalog = self
            .namespaces
            .iceberg
            .get(&path.namespace.catalog)?
            .iter()
            .map(|(key, value)| TableOption::implied(key, value));
        Some(of_catalog.chain([TableOption::implied("connector", "iceberg")]).chain(name_options(path)).collect())
    }

    /// An Iceberg table with the options that follow from its name. `None` for other tables.
    pub(super) fn with_iceberg_options(
        &self,
        target: &Target,
        table: &Declaration,
    ) -> Result<Option<Declaration>, SqlError> {
        let path = self.namespaces.path(&target.name)?;
        let mut implied =
            match (self.inherited_options(&path).filter(|_| !target.is_temporary), table.option("connector")) {
                (Some(_), Some(_)) => {
                    return Err(SqlError::new(
                    name_span(&target.name),
                    "a table in an Iceberg catalog cannot have a connector option",
                )
                .hint(
                    "for a table with another connector, use CREATE TEMPORARY TABLE; to copy only a table's columns, \
                     use LIKE … (EXCLUDING OPTIONS)",
                ));
                }
                (Some(inherited), None) => inherited,
                (None, Some("iceberg")) => name_options(&path),
                (None, _) => return Ok(None),
            };
        implied.retain(|option| table.option(&option.key).is_none());
        Ok(Some(Declaration { options: [implied, table.options.clone()].concat(), ..table.clone() }))
    }

    pub(crate) fn is_in_iceberg_catalog(&self, path: &Path) -> bool {
        self.namespaces.iceberg.contains_key(&path.namespace.catalog)
    }

    /// The declaration of a permanent table in an Iceberg catalog.
    pub(crate) fn iceberg_table(&self, target: &Target) -> Option<&Table> {
        let path = self.namespaces.path(&target.name).ok();
        Some(self.table(&path.filter(|path| !target.is_temporary && self.is_in_iceberg_catalog(path))?)?)
    }

    /// Asks an Iceberg catalog. `None` if it has no such table, or the session has declared that name.
    fn undeclared_schema(
        &self,
        name: &ObjectName,
        connectors: &dyn Connectors,
    ) -> Result<Option<IcebergSchema>, SqlError> {
        let path = self.namespaces.path(name)?;
        let Some(options) = self.inherited_options(&path).filter(|_| self.visible(&path).is_none()) else {
            return Ok(None);
        };
        connectors.iceberg_schema(&Table { name: path.name, span: name_span(name), options, ..Table::default() })
    }

    /// Whether the name is in an Iceberg catalog, and neither that catalog nor the session has such a table.
    pub(crate) fn lacks_iceberg_table(&self, name: &ObjectName, connectors: &dyn Connectors) -> bool {
        self.namespaces.path(name).is_ok_and(|path| self.is_in_iceberg_catalog(&path) && self.visible(&path).is_none())
            && matches!(self.undeclared_schema(name, connectors), Ok(None))
    }

    /// Declares a table that exists in an Iceberg catalog, unless the session has declared that name.
    pub(crate) fn discover(
        &mut self,
        name: ObjectName,
        key: DiscoveredKey,
        connectors: &dyn Connectors,
    ) -> Result<(), SqlError> {
        let Some(IcebergSchema { columns, primary_key, options }) = self.undeclared_schema(&name, connectors)? else {
            return Ok(());
        };
        let has_key = key == DiscoveredKey::Always || !options.is_empty();
        let mut declaration = Declaration {
            primary_key: primary_key.into_iter().filter(|_| has_key).map(Ident::new).collect(),
            options: options.iter().map(|(key, value)| TableOption::implied(key, value)).collect(),
            ..Declaration::default()
        };
        declaration.add_columns(&columns);
        self.create_table(
            &Target { name, is_temporary: false, is_conditional: false, replaces: false },
            declaration,
            None,
        )
    }

    /// A script that drops and creates a table expects it to be empty, so forgetting the declaration would duplicate its rows.
    pub(super) fn check_droppable(&self, namespace: &Namespace, target: &Target) -> Result<(), SqlError> {
        if target.is_temporary || !self.namespaces.iceberg.contains_key(&namespace.catalog) {
            return Ok(());
        }
        Err(SqlError::unsupported(name_span(&target.name), "DROP in an Iceberg catalog").hint(
            "drop it with another tool, such as Spark or PyIceberg; DROP CATALOG removes only this session's \
                table definitions, not the data",
        ))
    }
}
