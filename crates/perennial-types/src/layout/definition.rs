//! What an operator computes, in words. Checkpoints store it, so that a restore can tell whether a changed job continues the old one.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{StateLayout, TRANSACTIONS, guards, time_zone};
use crate::OperatorInfo;

/// The name of the state that carries a definition. A new wording of definitions needs a new name: only equal names are compared.
const STATE: &str = "definition-1";

/// What an operator computes from the sources of its job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Definition {
    /// An operator takes the state of another uid only if both have this scope and equal parts.
    pub scope: String,
    /// Descriptions by name, such as `amount + 1` for `column total`. An empty one only says that the part exists.
    pub parts: BTreeMap<String, String>,
    /// The uids of the sources whose records reach it.
    pub sources: Vec<String>,
    /// Those of them whose retractions it applies to its state, and whose earlier records it therefore cannot miss.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retracting_sources: Vec<String>,
    /// What the planner has to tell whoever submits the job.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether the job's `TO_TIMESTAMP_LTZ` parses only milliseconds; `None` if no pattern has more digits. It is not among the parts,
    /// which must stay equal to those of release 0.1.4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub truncates_parsed_times: Option<bool>,
    /// The version of the SQL planner that has given it. Release 0.1.4 does not record this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planner_version: Option<u32>,
    /// Whether version 2 of the SQL planner gives its job another plan, or other results.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub differs_from_planner_2: bool,
    /// Why its planner refuses the query. Such a job never runs: it only finds out whether its state is of an older planner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// The table that it reads or writes. Release 0.1.4 does not record this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<TableDeclaration>,
    /// Whether its job fills a materialized table, whose earlier rows have to stay those of its query.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_materialized: bool,
    /// Whether its time zone is UTC only because the script sets none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_default_zone: bool,
    /// The current time of its batch job in milliseconds since 1970, if the query reads it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query_time_ms: Option<i64>,
    /// Its parts in a query without the guards against errors, such as `NULLIF` around a divisor. Empty if they are the same.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unguarded_parts: BTreeMap<String, String>,
    /// What can fail on updates.
    #[serde(skip_serializing_if = "Fallible::is_empty")]
    pub fallible: Fallible,
}

/// What decides whether a row and its retraction fail alike.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Fallible {
    /// Of the expressions, types and options that can fail on the operator's updating input. `None` if it needs no matching retractions.
    pub hash: Option<u32>,
    /// Whether its job, or an earlier one with the same state, continues after a failure on updates.
    pub skips_errors: bool,
    /// Whether it is a source of whole retractions that has `ignore-parse-errors`, or had it with the same state.
    pub ignores_parse_errors: bool,
}

impl Fallible {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What decides the rows of a table, beyond the options in [`Definition::parts`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TableDeclaration {
    /// With its database.
    pub name: String,
    /// Its servers, without credentials.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The options that affect its rows, unless they have their defaults.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// For each column or field that a source reads, what its type does to a value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub types: BTreeMap<String, String>,
    /// The watermark of a source. Releases up to 0.1.5 do not record this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watermark: Option<WatermarkDeclaration>,
}

/// How a table computes the watermark of a row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct WatermarkDeclaration {
    /// Over the columns that are not computed, and without the delay.
    pub expression: String,
    /// The constant that is subtracted from the expression.
    pub delay_ms: i64,
}

/// The name of a part of a [`Definition`], or of an option of a [`TableDeclaration`]. Checkpoints store its displayed form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DefinitionPart<'a> {
    /// Marks the sinks of a SQL job whose plan differs from that of the planner's first version.
    PlannerVersion,
    /// Where a source reads this column from.
    ColumnOrigin(&'a str),
    /// The table option with this key.
    TableOption(&'a str),
    /// A part that is only compared.
    Other(&'a str),
}

impl<'a> DefinitionPart<'a> {
    const PLANNER_VERSION: &'static str = "planner version";
    const COLUMN_ORIGIN: &'static str = "origin of column ";
    const TABLE_OPTION: &'static str = "option '";

    /// Decodes a stored name.
    pub fn decode(name: &'a str) -> Self {
        if name == Self::PLANNER_VERSION {
            Self::PlannerVersion
        } else if let Some(column) = name.strip_prefix(Self::COLUMN_ORIGIN) {
            Self::ColumnOrigin(column)
        } else if let Some(key) = name.strip_prefix(Self::TABLE_OPTION).and_then(|rest| rest.strip_suffix('\'')) {
            Self::TableOption(key)
        } else {
            Self::Other(name)
        }
    }
}

impl fmt::Display for DefinitionPart<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PlannerVersion => formatter.write_str(Self::PLANNER_VERSION),
            Self::ColumnOrigin(column) => write!(formatter, "{}{column}", Self::COLUMN_ORIGIN),
            Self::TableOption(key) => write!(formatter, "{}{key}'", Self::TABLE_OPTION),
            Self::Other(name) => formatter.write_str(name),
        }
    }
}

impl Definition {
    /// The part that names the time zone, if the results depend on it.
    pub const TIME_ZONE: &str = "time zone";

    /// Whether both operators would have the same state after the same input, if neither fails on it.
    pub fn computes_the_same(&self, other: &Self) -> bool {
        self.scope == other.scope && (self.parts == other.parts || guards::have_same_parts(self, other))
    }

    /// A state without contents that carries it.
    ///
    /// That is its stored form. It stays encoded in an [`OperatorInfo`], because the checksum of a checkpoint's metadata is computed again
    /// from the decoded value.
    pub fn to_state(&self) -> StateLayout {
        let json = serde_json::to_string(self).unwrap_or_default();
        StateLayout { types: (String::new(), json), ..StateLayout::opaque(STATE) }
    }
}

impl OperatorInfo {
    /// Whether it is a sink whose output becomes visible only when a checkpoint is complete.
    pub fn has_transactions(&self) -> bool {
        self.states.iter().any(|state| state.name == TRANSACTIONS && state.key.is_none())
    }

    /// Its encoded definition. Equal texts are equal definitions.
    pub fn definition_text(&self) -> Option<&str> {
        self.states.iter().find(|state| state.name == STATE).map(|state| state.types.1.as_str())
    }

    /// The time zone of its SQL expressions or windows. All names of UTC are given as `UTC`.
    pub fn time_zone(&self) -> Option<String> {
        let of_windows = || self.states.iter().find_map(|state| time_zone::of_windows(state.key.as_ref()?));
        self.definition().and_then(|mut it| it.parts.remove(Definition::TIME_ZONE)).or_else(of_windows)
    }

    /// What it computes, if its job says so.
    pub fn definition(&self) -> Option<Definition> {
        let mut definition: Definition = serde_json::from_str(self.definition_text()?).ok()?;
        if let Some(zone) = definition.parts.get_mut(Definition::TIME_ZONE) {
            time_zone::normalize_name(zone);
        }
        Some(definition)
    }
}
