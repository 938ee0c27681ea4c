//! A user may widen a column while the job runs. So a check reads its table's columns again before it refuses a record.

use std::time::{Duration, Instant};

use perennial::UserError;
use perennial_formats::FormatError;

/// While records keep failing, the columns are read at most this often.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// What a server has said about a table.
pub(crate) struct Rechecked<C> {
    columns: C,
    /// When a record has last failed with freshly read columns.
    confirmed: Option<Instant>,
}

impl<C> Rechecked<C> {
    pub(crate) fn new(columns: C) -> Self {
        Self { columns, confirmed: None }
    }

    #[inline]
    pub(crate) fn check(
        &mut self,
        test: impl Fn(&mut C) -> Result<(), FormatError>,
        reload: impl FnOnce(&mut C) -> Result<(), UserError>,
    ) -> Result<(), FormatError> {
        let result = test(&mut self.columns);
        if result.is_ok() || self.confirmed.is_some_and(|time| time.elapsed() < RELOAD_INTERVAL) {
            return result;
        }
        reload(&mut self.columns).map_err(FormatError::Unavailable)?;
        test(&mut self.columns).inspect_err(|_| self.confirmed = Some(Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_refused_only_after_a_reload_and_further_ones_cause_none() {
        let (mut limit, mut reloads) = (Rechecked::new(1), 0);
        for (value, limit_on_server, fits, expected_reloads) in
            [(1, 1, true, 0), (2, 2, true, 1), (3, 3, true, 2), (4, 3, false, 3), (5, 3, false, 3)]
        {
            let test = |limit: &mut i32| if value <= *limit { Ok(()) } else { Err(FormatError::BadRecord("".into())) };
            let checked = limit.check(test, |limit| {
                (*limit, reloads) = (limit_on_server, reloads + 1);
                Ok(())
            });
            assert_eq!((checked.is_ok(), reloads), (fits, expected_reloads), "{value}");
        }
    }
}
