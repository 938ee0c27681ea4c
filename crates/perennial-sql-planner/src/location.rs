//! Where the rows of a table are stored, in words that can be compared and shown.

use perennial_types::local_path;

use crate::secrets;
use crate::table::Table;

/// The options that name a connector's servers.
const SERVERS: [&str; 6] = ["url", "uri", "hosts", "hostname", "port", "properties.bootstrap.servers"];

impl Table {
    /// The value of an option.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.option(key).map(|option| option.value.as_str())
    }

    /// Its servers, without parameters and passwords. A JDBC URL keeps its database.
    pub fn address(&self) -> String {
        let shown = |key: &&str| Some(secrets::stored(key, self.value(key)?).split('?').next()?.to_owned());
        let servers = Vec::from_iter(SERVERS.iter().filter_map(shown));
        // A Hadoop catalog of Iceberg has no server.
        if servers.is_empty() { shown(&"warehouse").unwrap_or_default() } else { servers.join(":") }
    }

    /// What a sink writes to; `None` if it stores nothing. Other spellings of an address give other texts.
    pub fn output(&self) -> Option<String> {
        let name = self.output_name()?;
        Some(if self.value("path").is_some() { name } else { format!("{name} at {}", self.address()) })
    }

    /// The same without its servers.
    pub(crate) fn output_name(&self) -> Option<String> {
        if let Some(path) = self.value("path") {
            let path = local_path(path).unwrap_or(path).trim_end_matches('/').replacen("s3a:", "s3:", 1);
            return Some(format!("the directory {}", secrets::stored("path", &path)));
        }
        let (kind, name) = match (self.value("topic"), self.value("index"), self.value("table-name")) {
            (Some(topic), ..) => ("topic", topic.to_owned()),
            (_, Some(index), _) => ("index", index.to_owned()),
            (.., Some(table)) => ("table", table.to_owned()),
            _ if self.value("connector") == Some("iceberg") => {
                let database = self.value("catalog-database").unwrap_or(&self.database);
                ("table", format!("{database}.{}", self.value("catalog-table").unwrap_or(&self.name)))
            }
            _ => return None,
        };
        Some(format!("the {kind} {name}"))
    }
}
