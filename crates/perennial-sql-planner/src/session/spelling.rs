//! Refuses misspelled keys in the statement that writes them. Definitions that are already stored are not checked, and stay usable.

use std::fmt::Display;

use crate::parse::alter::TableChange;
use crate::parse::statement::{Command, hinted_options};
use crate::parse::stored::Alteration;
use crate::script::Statement;
use crate::table::{Connectors, TableOption};
use crate::{Span, SqlError};

/// Checks the key of a session option or a job option.
pub(super) fn check_key(key: &str, at: Span) -> Result<(), SqlError> {
    refuse(key, at, perennial_config::misspelling(key.trim()))
}

/// Checks the keys that a statement sets, declares or has in hints.
pub(super) fn check(statement: &Statement, command: &Command, connectors: &dyn Connectors) -> Result<(), SqlError> {
    let declared: &[TableOption] = match command {
        Command::Set(option) => return check_key(&option.key, option.key_span),
        Command::Reset(Some(key)) => return check_key(key, statement.span),
        Command::CreateCatalog(_, options) => {
            let mut keys = options.iceberg.iter().flatten().map(|(key, _)| key);
            return keys.try_for_each(|key| refuse(key, statement.span, connectors.misspelled_iceberg_option(key)));
        }
        Command::CreateTable(_, declaration, _)
        | Command::CreateTableAs(_, declaration, ..)
        | Command::CreateConnection(_, declaration) => &declaration.options,
        Command::CreateMaterialized(_, table) => &table.declaration.options,
        Command::AlterTable(_, TableChange::SetOptions(options))
        | Command::Alter(_, _, Alteration::SetOptions(options)) => options,
        _ => &[],
    };
    let hinted = hinted_options(statement)?;
    let mut options = declared.iter().chain(&hinted);
    options.try_for_each(|option| refuse(&option.key, option.key_span, connectors.misspelled_property(&option.key)))
}

fn refuse(key: &str, at: Span, misspelling: Option<impl Display>) -> Result<(), SqlError> {
    misspelling
        .map_or(Ok(()), |hint| Err(SqlError::new(at, format!("there is no option `{key}`")).hint(hint.to_string())))
}
