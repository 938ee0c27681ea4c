//! Connections: named options that tables share, usually an address with its credentials.

use std::collections::BTreeSet;

use perennial_types::sql_catalog::{ConnectionSecret, Name};
use sqlparser::ast::ObjectName;

use super::{Catalog, Path, name_span};
use crate::parse::table::Declaration;
use crate::table::TableOption;
use crate::{SqlError, secrets};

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

    /// The secrets of the current statement's job that come from connections. `script` is that job's script.
    pub(crate) fn connection_secrets(&self, script: &str) -> Vec<ConnectionSecret> {
        let mut found = Vec::new();
        for path in self.used.borrow().values() {
            let statement = self.visible(path).and_then(|it| it.standalone_sql.as_ref());
            let connection = self.connection_of(path).and_then(|name| self.stored.as_ref()?.entry(&name));
            let Some((statement, connection)) = statement.zip(connection) else { continue };
            let Some((before, _)) = script.split_once(statement) else { continue };
            // A table has the options of its connection before its own.
            let (first, own) = (secrets::extract(before).1.len(), secrets::extract(statement).1);
            if own.starts_with(&connection.statement.secrets) {
                let secret =
                    |index| ConnectionSecret { position: first + index, connection: connection.name.clone(), index };
                found.extend((0..connection.statement.secrets.len()).map(secret));
            }
        }
        found
    }

    /// The connections of the tables that the current statement reads or writes.
    pub(crate) fn used_connections(&self) -> BTreeSet<Name> {
        self.used.borrow().values().filter_map(|path| self.connection_of(path)).collect()
    }
}
