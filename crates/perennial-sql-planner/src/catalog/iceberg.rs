//! Tables in Iceberg catalogs. They become ordinary tables of the connector `iceberg`, so a job's script needs no such catalog.

use sqlparser::ast::ObjectName;

use super::{Catalog, Namespace, Path, name_span};
use crate::SqlError;
use crate::parse::statement::Target;
use crate::parse::table::Declaration;
use crate::table::{Connectors, Table, TableOption};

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

    /// Declares a table that exists in an Iceberg catalog, unless the session has declared that name.
    pub(crate) fn discover(&mut self, name: ObjectName, connectors: &dyn Connectors) -> Result<(), SqlError> {
        let path = self.namespaces.path(&name)?;
        let Some(options) = self.inherited_options(&path).filter(|_| self.visible(&path).is_none()) else {
            return Ok(());
        };
        let table = Table { name: path.name, span: name_span(&name), options, ..Table::default() };
        let Some(columns) = connectors.columns(&table)? else { return Ok(()) };
        let mut declaration = Declaration::default();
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
