//! Converts the state of releases up to 0.1.4, which stored only rounded sums. A restore adds the default [`ExactSums`] to it.

use perennial_sql_expr::Value;

use super::{Dyadic, ExactSums, Moments, shift};

impl ExactSums {
    /// The decoded sums of an accumulator of `count` numbers. If it has only the rounded form, that counts as exact.
    pub(in crate::operators::aggregate) fn migrated(mut self, rounded: &Value, count: i64) -> Self {
        match rounded {
            _ if self.is_loaded => {}
            Value::Float(sum) => {
                self.add(*sum, 1);
                self.has_lost_terms = !sum.is_finite();
            }
            Value::List(_) => {
                self.is_loaded = true;
                let Moments { origin, sum, squares } = Moments::of(rounded);
                match [origin, sum, squares].map(Dyadic::from_float) {
                    [Some(origin), Some(sum), Some(squares)] => {
                        (self.sum, self.squares) = shift(sum, squares, count, &origin)
                    }
                    _ => self.has_lost_terms = true,
                }
            }
            _ => {}
        }
        self
    }
}
