//! The options of connectors and formats, as data, and typed access to those that a table sets.

use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Table, TableOption};
use perennial_types::config::ConfigValue;

/// An option of a connector or format.
#[derive(Clone, Copy, Debug)]
pub struct OptionSpec {
    /// Without the prefix of its format. One `*` stands for any text.
    pub key: &'static str,
    /// As the reference shows it; empty if there is none.
    pub default: &'static str,
    /// For the reference.
    pub description: &'static str,
}

impl OptionSpec {
    pub(crate) const fn new(key: &'static str, default: &'static str, description: &'static str) -> Self {
        Self { key, default, description }
    }

    pub(crate) fn matches(&self, key: &str) -> bool {
        matches(self.key, key)
    }
}

/// Whether a key fits a pattern, in which one `*` stands for any text.
pub(crate) fn matches(pattern: &str, key: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => key.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == key,
    }
}

/// The options of a table below a prefix such as `value.json.`. Errors do not repeat values, which may be secrets.
#[derive(Clone, Debug)]
pub(crate) struct Options<'a> {
    table: &'a Table,
    prefix: String,
}

impl<'a> Options<'a> {
    pub(crate) fn new(table: &'a Table, prefix: impl Into<String>) -> Self {
        Self { table, prefix: prefix.into() }
    }

    fn find(&self, key: &str) -> Option<&'a TableOption> {
        self.table.options.iter().find(|option| option.key.strip_prefix(&self.prefix) == Some(key))
    }

    /// The keys that are set, without the prefix.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.table.options.iter().filter_map(|option| option.key.strip_prefix(&self.prefix))
    }

    /// The value as it is written.
    pub(crate) fn text(&self, key: &str) -> Option<&'a str> {
        self.find(key).map(|option| option.value.as_str())
    }

    /// The value of an option that has to be set.
    pub(crate) fn require(&self, key: &str) -> Result<&'a str, SqlError> {
        self.text(key).ok_or_else(|| self.missing(key))
    }

    /// A number, flag, duration or size.
    pub(crate) fn get<T: ConfigValue>(&self, key: &str) -> Result<Option<T>, SqlError> {
        self.parse(key, T::EXPECTED, T::parse)
    }

    /// False unless it is set.
    pub(crate) fn flag(&self, key: &str) -> Result<bool, SqlError> {
        Ok(self.get(key)?.unwrap_or(false))
    }

    /// What `parse` makes of the value. `expected` completes "must be".
    pub(crate) fn parse<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<Option<T>, SqlError> {
        self.text(key).map(|text| parse(text).ok_or_else(|| self.error(key, format!("must be {expected}")))).transpose()
    }

    /// One of several names, in any case.
    pub(crate) fn choice<T: Copy>(&self, key: &str, choices: &[(&str, T)]) -> Result<Option<T>, SqlError> {
        let Some(text) = self.text(key) else { return Ok(None) };
        match choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)) {
            Some((_, chosen)) => Ok(Some(*chosen)),
            None => {
                Err(self.error(key, "does not support this value").suggest(text, choices.iter().map(|choice| choice.0)))
            }
        }
    }

    /// An error at the option's value, or at the table if it is not set. `problem` follows the option's name.
    pub(crate) fn error(&self, key: &str, problem: impl std::fmt::Display) -> SqlError {
        let span = self.find(key).map_or(self.table.span, |option| option.value_span);
        SqlError::new(span, format!("the option `{}{key}` {problem}", self.prefix))
    }

    /// The error for a required option that is not set.
    pub(crate) fn missing(&self, key: &str) -> SqlError {
        SqlError::new(
            self.table.span,
            format!("the table `{}` needs the option `{}{key}`", self.table.name, self.prefix),
        )
    }
}
