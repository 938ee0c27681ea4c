//! The options of a job that decide the values of its expressions.

use crate::Zone;

/// The session option that lets integers wrap around.
pub const INTEGER_OVERFLOW: &str = "table.exec.integer-overflow";

/// What the value of an expression depends on, besides its row.
#[derive(Clone, Debug, Default)]
pub struct EvalContext {
    /// The session's time zone.
    pub zone: Zone,
    /// Whether an integer that overflows wraps around, as in Java. Otherwise it is an error.
    pub wraps_integers: bool,
    /// The current time of a batch query, in milliseconds since 1970. Without it, each row reads the clock.
    pub query_time_ms: Option<i64>,
    /// Whether functions give the [values](crate::functions::has_legacy_form) that the state of releases up to 0.1.5 contains.
    pub has_legacy_functions: bool,
}

/// The defaults in this zone.
impl From<&Zone> for EvalContext {
    fn from(zone: &Zone) -> Self {
        Self { zone: zone.clone(), ..Self::default() }
    }
}
