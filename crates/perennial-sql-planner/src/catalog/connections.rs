//! Connections: named options that tables share, usually an address with its credentials.

use std::collections::BTreeSet;

use perennial_types::sql_catalog::Name;
use sqlparser::ast::ObjectName;

use super::{Catalog, Path, name_span};
use crate::SqlError;
use crate::parse::table::Declaration;
use crate::table::TableOption;

/// The options that say where a connector sends its credentials.
const ADDRESSES: [&str; 9] = [
    "url",
    "uri",
    "oauth2-server-uri",
    "s3.endpoint",
    "hosts",
    "connection.path-prefix",
    "hostname",
    "port",
    "properties.bootstrap.servers",
];

/// The format whose schema registry has an address and credentials of its own.
const REGISTRY: &str = "avro-confluent.";

impl Path {
    pub(crate) fn to_connection(&self) -> Name {
        Name::Connection(self.namespace.database.clone(), self.name.clone())
    }
}

impl Catalog {
    /// Finds a connection, and checks that options beside it cannot send its password elsewhere.
    pub(super) fn connection(&self, name: &ObjectName, beside: &[TableOption]) -> Result<&Declaration, SqlError> {
        let path = self.namespaces.path(name)?;
        let connection = self.connections.get(&path).ok_or_else(|| {
            let others = self.connections.keys().filter(|other| other.namespace == path.namespace);
            SqlError::new(name_span(name), format!("there is no connection `{}`", path.name))
                .hint(
                    "connections are stored in the catalog `cluster`: run USE CATALOG cluster, then CREATE \
                    CONNECTION",
                )
                .suggest(&path.name, others.map(|other| &other.name))
        })?;
        let has_registry = connection.options.iter().any(|option| option.key.contains(REGISTRY));
        let is_locked = |TableOption { key, .. }: &&TableOption| {
            ADDRESSES.contains(&key.as_str())
                || has_registry && key.ends_with(".url")
                || connection.options.iter().any(|option| option.key == *key)
        };
        match beside.iter().find(is_locked) {
            None => Ok(connection),
            Some(TableOption { key, key_span, .. }) => Err(SqlError::new(
                *key_span,
                format!(
                    "only the connection `{}` may set the option `{key}`; a table \
                    that uses the connection cannot set it",
                    path.name
                ),
            )
            .hint("remove the option, or use another connection")),
        }
    }

    /// Completes the name of a table's connection. Returns the table with the connection's options in its place, if it has one.
    pub(crate) fn with_connection(&self, table: &mut Declaration) -> Result<Option<Declaration>, SqlError> {
        let Some(name) = &table.connection else { return Ok(None) };
        let options = [self.connection(name, &table.options)?.options.as_slice(), &table.options].concat();
        table.connection = Some(self.namespaces.path(name)?.to_name());
        Ok(Some(Declaration { connection: None, options, ..table.clone() }))
    }

    /// The connection of a table.
    pub(crate) fn connection_of(&self, path: &Path) -> Option<Name> {
        let name = self.visible(path)?.declaration.as_ref()?.connection.as_ref()?;
        Some(self.namespaces.path(name).ok()?.to_connection())
    }

    /// The connections of the tables that the current statement reads or writes.
    pub(crate) fn used_connections(&self) -> BTreeSet<Name> {
        self.used.borrow().values().filter_map(|path| self.connection_of(path)).collect()
    }
}
