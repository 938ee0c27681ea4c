//! The syntax of connections and materialized tables, which only the cluster's catalog has.

use perennial_types::deployment::DeploymentState;
use sqlparser::ast::{self, ObjectName};
use sqlparser::tokenizer::Token;

use super::cursor::Cursor;
use super::statement::{Command, Target};
use super::table::{self, Declaration};
use crate::table::TableOption;
use crate::{Span, SqlError};

const UNITS: [(&str, u64); 4] = [("SECOND", 1), ("MINUTE", 60), ("HOUR", 3600), ("DAY", 86_400)];

/// A materialized table as it was written.
pub(crate) struct Materialized {
    pub(crate) declaration: Declaration,
    /// In seconds.
    pub(crate) freshness: Option<u64>,
    pub(crate) query: Box<ast::Query>,
    /// The text of the query.
    pub(crate) text: String,
    /// Part of the statement, but not of the stored definition.
    pub(crate) rebuild: Option<Rebuild>,
}

/// `REBUILD [CASCADE] [FORCE]`.
#[derive(Clone, Copy)]
pub(crate) struct Rebuild {
    pub(crate) cascades: bool,
    pub(crate) is_forced: bool,
}

pub(crate) enum Alteration {
    SetOptions(Vec<TableOption>),
    ResetOptions(Vec<(String, Span)>),
    State(DeploymentState),
    Query(Box<ast::Query>, String, Option<Rebuild>),
    Rebuild(Rebuild),
}

impl Materialized {
    /// What follows the name.
    pub(crate) fn to_sql(&self) -> String {
        let freshness = self.freshness.map(|seconds| format!("\nFRESHNESS = INTERVAL '{seconds}' SECOND"));
        format!("{}{}\nAS {}", self.declaration.to_sql(), freshness.unwrap_or_default(), self.text)
    }
}

pub(super) fn connection(cursor: &mut Cursor, target: Target) -> Result<Command, SqlError> {
    let comment = cursor.comment()?;
    if !cursor.peek("WITH") {
        return Err(cursor.expected("WITH ('key' = 'value', …)"));
    }
    let declaration = Declaration { comment, options: table::options(cursor)?, ..Declaration::default() };
    Ok(Command::CreateConnection(target, Box::new(declaration)))
}

pub(super) fn materialized_table(cursor: &mut Cursor, target: Target) -> Result<Command, SqlError> {
    let (declaration, like) = table::table(cursor)?;
    if like.is_some() {
        return Err(
            SqlError::unsupported(cursor.span(), "LIKE in a materialized table").hint("list the options explicitly")
        );
    }
    let freshness = cursor.accept("FRESHNESS").then(|| freshness(cursor)).transpose()?;
    if cursor.accept("REFRESH_MODE") {
        cursor.symbol(&Token::Eq)?;
        cursor.refuse("REFRESH_MODE =", "FULL", "use CONTINUOUS, which updates the table as its input changes")?;
        cursor.expect("CONTINUOUS")?;
    }
    let rebuild = rebuild(cursor);
    cursor.expect("AS")?;
    let (query, text) = query(cursor)?;
    Ok(Command::CreateMaterialized(target, Box::new(Materialized { declaration, freshness, query, text, rebuild })))
}

fn rebuild(cursor: &mut Cursor) -> Option<Rebuild> {
    cursor.accept("REBUILD").then(|| {
        let starts_with_force = cursor.accept("FORCE");
        Rebuild { cascades: cursor.accept("CASCADE"), is_forced: starts_with_force || cursor.accept("FORCE") }
    })
}

fn query(cursor: &mut Cursor) -> Result<(Box<ast::Query>, String), SqlError> {
    let query = cursor.with_text(Cursor::query)?;
    if ["REBUILD", "CASCADE", "FORCE"].iter().any(|keyword| cursor.peek(keyword)) {
        return Err(cursor.expected("the end of the statement").hint("write REBUILD [CASCADE] [FORCE] before AS"));
    }
    Ok(query)
}

fn freshness(cursor: &mut Cursor) -> Result<u64, SqlError> {
    cursor.symbol(&Token::Eq)?;
    cursor.expect("INTERVAL")?;
    let (count, at) = cursor.string()?;
    let unit = UNITS.iter().find(|(name, _)| cursor.accept(name) || cursor.accept(&format!("{name}S")));
    let (_, unit) = unit.ok_or_else(|| cursor.expected("SECOND, MINUTE, HOUR or DAY"))?;
    let seconds = count.trim().parse::<u32>().ok().map(|count| u64::from(count) * unit);
    seconds
        .filter(|seconds| (1..=u64::from(u32::MAX)).contains(seconds))
        .ok_or_else(|| SqlError::new(at, "FRESHNESS must be a positive whole number"))
}

/// What follows `ALTER CONNECTION`.
pub(super) fn alter_connection(cursor: &mut Cursor) -> Result<(ObjectName, Alteration), SqlError> {
    let name = cursor.name()?;
    match () {
        () if cursor.accept("SET") => Ok((name, Alteration::SetOptions(cursor.list(table::option)?))),
        () if cursor.accept("RESET") => Ok((name, Alteration::ResetOptions(cursor.list(Cursor::string)?))),
        () => Err(cursor.expected("SET or RESET")),
    }
}

/// What follows `ALTER MATERIALIZED TABLE`.
pub(super) fn alter_materialized_table(cursor: &mut Cursor) -> Result<(ObjectName, Alteration), SqlError> {
    let name = cursor.name()?;
    let context = "ALTER MATERIALIZED TABLE …";
    cursor.refuse(context, "REFRESH", "the table is updated continuously; to compute it again, use REBUILD")?;
    cursor.refuse(context, "SET, RESET, ADD, MODIFY, DROP, RESUME WITH", "use CREATE OR ALTER MATERIALIZED TABLE")?;
    let states = [("SUSPEND", DeploymentState::Suspended), ("RESUME", DeploymentState::Running)];
    if let Some(state) = cursor.accept_one(&states) {
        return Ok((name, Alteration::State(state)));
    }
    let rebuild = rebuild(cursor);
    if cursor.accept("AS") {
        return query(cursor).map(|(query, text)| (name, Alteration::Query(query, text, rebuild)));
    }
    let rebuild = rebuild.ok_or_else(|| cursor.expected("SUSPEND, RESUME, REBUILD or AS"))?;
    Ok((name, Alteration::Rebuild(rebuild)))
}
