//! Sums of floating-point numbers that depend only on which numbers they contain, so that a retraction leaves no trace.

mod migrate;

use perennial::Record;

use super::dyadic::Dyadic;
use super::numeric::Moments;

/// The exact form of an accumulator's sum or moments. The accumulator has the rounded form, from which results are computed.
#[derive(Clone, Debug, Default, Record)]
pub(super) struct ExactSums {
    /// Whether it has had a term. This tells it from the default that a restore adds to older state, which [`migrate`] fills.
    is_loaded: bool,
    /// The migrated form was not finite, so the finite terms in it are unknown.
    has_lost_terms: bool,
    nans: i64,
    positive_infinities: i64,
    negative_infinities: i64,
    /// Of the finite terms.
    sum: Dyadic,
    /// Of their squares. Zero unless the function is a variance.
    squares: Dyadic,
}

impl ExactSums {
    /// Adds a number, or removes it if `sign` is -1.
    pub(super) fn add(&mut self, number: f64, sign: i64) {
        self.is_loaded = true;
        match Dyadic::from_float(number) {
            Some(term) => self.sum.add(signed(term, sign)),
            None if number.is_nan() => self.nans += sign,
            None if number > 0.0 => self.positive_infinities += sign,
            None => self.negative_infinities += sign,
        }
    }

    /// The same for the number's square.
    pub(super) fn add_square(&mut self, number: f64, sign: i64) {
        if let Some(term) = Dyadic::from_float(number) {
            self.squares.add(signed(term.times(&term), sign));
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.is_loaded = true;
        self.has_lost_terms |= other.has_lost_terms;
        self.nans += other.nans;
        self.positive_infinities += other.positive_infinities;
        self.negative_infinities += other.negative_infinities;
        self.sum.add(other.sum);
        self.squares.add(other.squares);
    }

    /// The sum, if the finite terms do not decide it.
    fn non_finite_sum(&self) -> Option<f64> {
        match (self.positive_infinities > 0, self.negative_infinities > 0) {
            _ if self.nans > 0 => Some(f64::NAN),
            (true, true) => Some(f64::NAN),
            (true, false) => Some(f64::INFINITY),
            (false, true) => Some(f64::NEG_INFINITY),
            (false, false) => self.has_lost_terms.then_some(f64::NAN),
        }
    }

    /// Whether all terms are finite.
    pub(super) fn is_finite(&self) -> bool {
        self.non_finite_sum().is_none()
    }

    pub(super) fn rounded_sum(&self) -> f64 {
        self.non_finite_sum().unwrap_or_else(|| self.sum.to_float())
    }

    /// The moments of `count` numbers around a point near their mean, where rounding them does not harm the variance.
    pub(super) fn rounded_moments(&self, count: i64) -> Moments {
        let undefined = Moments { origin: f64::NAN, sum: f64::NAN, squares: f64::NAN };
        if count <= 0 || self.non_finite_sum().is_some() {
            return undefined;
        }
        // The origin gets no more digits than the numbers suggest, so that the moments of small integers need no rounding.
        let of_sum = self.sum.lowest_bit().unwrap_or_default() - count.trailing_zeros() as i32;
        let of_squares = self.squares.lowest_bit().unwrap_or_default().div_euclid(2);
        let origin = self.sum.quotient(count, of_sum.min(of_squares)).to_float();
        let Some(offset) = Dyadic::from_float(-origin) else { return undefined };
        let (sum, squares) = shift(self.sum.clone(), self.squares.clone(), count, &offset);
        Moments { origin, sum: sum.to_float(), squares: squares.to_float() }
    }
}

fn signed(term: Dyadic, sign: i64) -> Dyadic {
    if sign < 0 { term.negated() } else { term }
}

/// The sum and the sum of squares of `count` numbers, after `offset` is added to each.
fn shift(sum: Dyadic, mut squares: Dyadic, count: i64, offset: &Dyadic) -> (Dyadic, Dyadic) {
    let mut shifted = offset.times(&Dyadic::from_int(count));
    shifted.add(sum.clone());
    squares.add(offset.times(&sum));
    squares.add(offset.times(&shifted));
    (shifted, squares)
}

#[cfg(test)]
mod tests;
