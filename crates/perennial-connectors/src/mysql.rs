//! MySQL and MariaDB, for the tables of SQL jobs: not a stable API.
//!
//! Values are written as literals, so a statement has no limit of parameters and the server keeps no prepared statements. They are read
//! as text in the forms of PostgreSQL, so that one parser serves both databases.

mod address;
mod at_least_once;
mod batch;
#[cfg(feature = "mysql-cdc")]
mod cdc;
mod column;
mod connection;
mod error;
mod exactly_once;
mod fencing;
mod lookup;
mod row_check;
mod session;
mod sink;
mod staging;
mod table;

pub use address::{Address, AddressError};
#[cfg(feature = "mysql-cdc")]
pub use cdc::{CdcDecoder, CdcSource};
pub use column::Value;
pub use error::MySqlError;
pub use lookup::{Lookup, LookupKey};
pub use row_check::RowCheck;
pub use sink::{Change, TableSink};
pub use table::{Table, TableName};
