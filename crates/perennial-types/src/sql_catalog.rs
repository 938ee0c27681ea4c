//! The SQL catalog `cluster`, as the metadata log stores it in JSON. JobManagers never parse its statements.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Key;
use crate::config::secret::{MASK, shown_text};
use crate::deployment::{DeploymentSpec, DeploymentState};

/// The name of the catalog in SQL.
pub const CATALOG: &str = "cluster";

/// The database that always exists, and has no entry.
pub const DEFAULT_DATABASE: &str = "default_database";

/// A masked URL keeps its scheme, without which no table that has the URL could be planned.
const SCHEMES: [&str; 5] = ["jdbc:postgresql://", "jdbc:mysql://", "jdbc:mariadb://", "http://", "https://"];

/// Identifies an entry. Its database comes first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Name {
    /// A database.
    Database(String),
    /// A connection.
    Connection(String, String),
    /// A table, view or materialized table.
    Relation(String, String),
}

/// The deployment of a materialized table has this name too.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connection(database, name) | Self::Relation(database, name) if database != DEFAULT_DATABASE => {
                write!(f, "{database}.{name}")
            }
            Self::Database(name) | Self::Connection(_, name) | Self::Relation(_, name) => f.write_str(name),
        }
    }
}

/// What an entry defines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A namespace.
    Database,
    /// Options that tables share.
    Connection,
    /// A table.
    Table,
    /// A view.
    View,
    /// A table that a deployment fills.
    MaterializedTable,
}

impl Kind {
    /// As statements name it.
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Database => "DATABASE",
            Self::Connection => "CONNECTION",
            Self::Table => "TABLE",
            Self::View => "VIEW",
            Self::MaterializedTable => "MATERIALIZED TABLE",
        }
    }
}

/// A statement whose secrets are split off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Text {
    /// With `${secret:1}`, `${secret:2}` and so on.
    pub sql: String,
    /// The values of these placeholders.
    pub secrets: Vec<String>,
}

/// One object of the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its name.
    pub name: Name,
    /// What it defines.
    pub kind: Kind,
    /// The statement that creates it.
    pub statement: Text,
    /// The database in which the statement's names are resolved.
    pub context: String,
    /// The entries that it names, which cannot be dropped before it.
    pub dependencies: BTreeSet<Name>,
    /// The name and type of each column, for the web UI.
    pub columns: Vec<(String, String)>,
    /// Of a materialized table: the `CREATE TABLE` with which queries read it.
    pub table: Option<Text>,
    /// Of a materialized table: the options of its job, which `ALTER` keeps.
    pub options: BTreeMap<String, String>,
    /// Of a materialized table: the replication slots that it reads. Sessions that use the catalog refuse other jobs on them.
    pub slots: BTreeSet<String>,
    /// Of a materialized table: the entries that its job was planned with, each with its [fingerprint](Self::fingerprint) at that time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<(Name, u32)>,
    /// Of a materialized table: the secrets of its job that come from connections.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub connection_secrets: Vec<ConnectionSecret>,
    /// Of a materialized table: identifies its last rebuild.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
}

/// A secret of a job whose value belongs to a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionSecret {
    /// Its position in `pipeline.sql.secrets`.
    pub position: usize,
    /// The connection.
    pub connection: Name,
    /// Its position among the secrets of that connection.
    pub index: usize,
}

impl Entry {
    /// Changes with the definition that readers of the entry get, but not with its secrets.
    pub fn fingerprint(&self) -> u32 {
        self.table.as_ref().unwrap_or(&self.statement).sql.key_hash()
    }
}

/// The whole catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The log index of its last change.
    pub version: u64,
    /// Ordered by name. A materialized table has its deployed definition, or its first one.
    pub entries: Vec<Entry>,
    /// The definitions of materialized tables that are being rolled out.
    pub pending: Vec<Entry>,
}

impl Catalog {
    /// The entry with this name.
    pub fn entry(&self, name: &Name) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.name == *name)
    }

    /// An entry that depends on the named one.
    pub fn user_of(&self, name: &Name) -> Option<&Entry> {
        self.entries.iter().chain(&self.pending).find(|entry| entry.dependencies.contains(name))
    }

    /// The entries that name this one.
    pub fn readers<'a>(&'a self, name: &'a Name) -> impl Iterator<Item = &'a Entry> {
        self.entries.iter().filter(move |entry| entry.dependencies.contains(name))
    }

    /// The inputs of a materialized table whose definitions have changed since its job was planned.
    pub fn changed_inputs<'a>(&'a self, table: &'a Entry) -> impl Iterator<Item = &'a Name> {
        let has_changed =
            |(name, fingerprint): &&(Name, u32)| self.entry(name).map(Entry::fingerprint) != Some(*fingerprint);
        table.inputs.iter().filter(has_changed).map(|(name, _)| name)
    }

    /// Replaces or removes an entry in this copy, for a dry run.
    pub fn set(&mut self, name: &Name, entry: Option<Entry>) {
        self.entries.retain(|other| other.name != *name);
        self.entries.extend(entry);
        self.entries.sort_by(|one, other| one.name.cmp(&other.name));
    }

    /// The catalog as viewers get it.
    pub fn masked(mut self) -> Self {
        for entry in self.entries.iter_mut().chain(&mut self.pending) {
            entry.options.clear();
            for text in entry.table.iter_mut().chain([&mut entry.statement]) {
                // The rule for stored definitions leaves some secrets of URLs in the statement.
                text.sql = shown_text(&text.sql).into_owned();
                for secret in &mut text.secrets {
                    let scheme = SCHEMES.iter().find(|scheme| secret.starts_with(**scheme));
                    *secret = scheme.map_or_else(|| MASK.to_owned(), |scheme| format!("{scheme}{MASK}/{MASK}"));
                }
            }
        }
        self
    }
}

/// What one statement does to the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates or replaces an entry other than a materialized table.
    Put(Box<Entry>),
    /// Removes an entry. The job of a materialized table ends.
    Drop(Name),
    /// Creates or upgrades the materialized table of this spec.
    Materialize(Box<DeploymentSpec>),
    /// Suspends or resumes a materialized table.
    SetState(Name, DeploymentState),
    /// Computes materialized tables again without state, and replaces their rows.
    Rebuild {
        /// The table that the statement names, then its dependents. Each comes after those that it reads.
        specs: Vec<DeploymentSpec>,
        /// Whether rows of other writers may be erased.
        is_forced: bool,
    },
}
