//! Reads scripts, and executes their statements with the built-in connectors.

use std::io::{self, Read};

use perennial::JobError;
use perennial_sql_planner::script::{BYTES_MAX, Statement, decode};
use perennial_sql_planner::session::Rows;
use perennial_sql_planner::{Action, Session, Span, SqlError};

use crate::connect::{CONNECTORS, Registry};

/// Why a script did not run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It is invalid, or a job of it failed. The text is the rendered [`SqlError`].
    #[error("{0}")]
    Sql(String),
    /// It cannot be read.
    #[error("cannot read {0}")]
    Read(String, #[source] io::Error),
    /// The job `sql` was given wrong arguments.
    #[error(transparent)]
    Arguments(#[from] JobError),
}

impl Error {
    /// An error in a script that `session` has loaded.
    pub fn rendered(session: &Session, error: &SqlError) -> Self {
        Self::Sql(session.render(error))
    }
}

/// Reads and decodes a script, but no more than the size limit allows.
pub fn read_script(name: &str, input: io::Result<impl Read>) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let read = input.and_then(|input| input.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    read.map_err(|error| Error::Read(name.to_owned(), error))?;
    decode(name, &bytes).map_err(|error| Error::rendered(&Session::new(), &error))
}

/// [`Session::execute`] with the built-in connectors.
pub fn execute(session: &mut Session, statement: &Statement) -> Result<Action, SqlError> {
    session.execute(statement, &Registry)
}

/// The result of `DESCRIBE CONNECTOR`.
pub fn describe_connector(name: &str, at: Span) -> Result<Rows, SqlError> {
    let connector = CONNECTORS.iter().find(|connector| connector.name == name).ok_or_else(|| {
        SqlError::new(at, format!("there is no connector `{name}`")).suggest(name, CONNECTORS.iter().map(|it| it.name))
    })?;
    let rows = connector.options().map(|option| [option.key, option.default, option.description].map(str::to_owned));
    Ok(Rows::new(["option", "default", "description"], rows))
}
