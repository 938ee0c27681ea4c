//! Carries out SQL statements on a cluster, for the SQL gateway on the leader and for the shell of `perennial sql`.
//!
//! Start at [`executor`], which both share. The [`gateway`] starts its own executable in the roles of [`planner`] and [`slots`], so
//! the program that links this crate must dispatch to them.

pub mod catalog;
pub mod executor;
pub mod gateway;
pub mod planner;
pub mod slots;
pub mod statement;
pub mod warnings;

use std::collections::BTreeMap;

use perennial_types::Configuration;
use perennial_types::config::Origin;

/// Adds the options of a session or a job. The session has checked their values.
pub fn with_options(mut config: Configuration, options: &BTreeMap<String, String>) -> Configuration {
    options.iter().for_each(|(key, value)| _ = config.set(key, value, Origin::Flag("SET".to_owned())));
    config
}
