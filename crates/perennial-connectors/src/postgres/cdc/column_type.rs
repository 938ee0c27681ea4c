//! The type of a column, and the changes of it that a job can follow.

use perennial::Record;
use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Record, Deserialize)]
pub(super) struct ColumnType {
    pub(super) oid: u32,
    /// The length, precision or scale; negative without a limit.
    pub(super) modifier: i32,
}

/// Built-in types that print equal values alike, unless their modifiers round or pad them.
#[derive(Clone, Copy, PartialEq)]
enum Family {
    Integer,
    Numeric,
    Text,
    VarBit,
    /// With the OID of the scalar type. The modifier is the number of fractional digits.
    Time(u32),
}

impl ColumnType {
    /// The family, and whether the type is an array of it.
    fn family(self) -> Option<(Family, bool)> {
        // The OIDs of a type and of its array.
        const TYPES: [(u32, u32, Family); 11] = [
            (21, 1005, Family::Integer),
            (23, 1007, Family::Integer),
            (20, 1016, Family::Integer),
            (1700, 1231, Family::Numeric),
            (25, 1009, Family::Text),
            (1043, 1015, Family::Text),
            (1562, 1563, Family::VarBit),
            (1083, 1183, Family::Time(1083)),
            (1266, 1270, Family::Time(1266)),
            (1114, 1115, Family::Time(1114)),
            (1184, 1185, Family::Time(1184)),
        ];
        let found = TYPES.iter().find(|(scalar, array, _)| [*scalar, *array].contains(&self.oid));
        found.map(|(_, array, family)| (*family, *array == self.oid))
    }

    /// The fractional digits of a number. `None` if each value has its own.
    fn scale(self, family: Family) -> Option<i32> {
        match family {
            Family::Numeric => (self.modifier >= 4).then(|| (self.modifier - 4) & 0xFFFF),
            _ => Some(0),
        }
    }

    /// Whether values keep their text when a column changes to the type `new`. The server rejects a change that a value does not fit.
    pub(super) fn keeps_text(self, new: Self) -> bool {
        let Some(((from, was_array), (to, is_array))) = self.family().zip(new.family()) else { return self == new };
        let time_digits = |ty: Self| if ty.modifier < 0 { 6 } else { ty.modifier };
        was_array == is_array
            && match (from, to) {
                (Family::Integer | Family::Numeric, Family::Integer | Family::Numeric) => {
                    new.scale(to).is_none() || self.scale(from) == new.scale(to)
                }
                (Family::Time(_), _) => from == to && time_digits(self) <= time_digits(new),
                _ => from == to,
            }
    }

    /// For a change that keeps the text: whether the server writes the table again.
    pub(super) fn needs_rewrite(self, new: Self) -> bool {
        self.oid != new.oid && self.family() != Some((Family::Text, false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_the_text_unless_it_rounds_or_pads() {
        let ty = |oid, modifier| ColumnType { oid, modifier };
        let numeric = |precision: i32, scale: i32| ty(1700, (precision << 16) + scale + 4);
        let (int, bigint, any_numeric) = (ty(23, -1), ty(20, -1), ty(1700, -1));
        for (old, new, forward, backward) in [
            (int, bigint, true, true),
            (int, numeric(20, 0), true, true),
            (int, any_numeric, true, false),
            (int, numeric(20, 2), false, false),
            (int, ty(1007, -1), false, false),
            (int, ty(25, -1), false, false),
            (numeric(10, 2), numeric(12, 2), true, true),
            (numeric(10, 2), numeric(12, 4), false, false),
            (numeric(10, 2), any_numeric, true, false),
            (ty(1114, 3), ty(1114, -1), true, false),
            (ty(1114, 3), ty(1184, 3), false, false),
            (ty(1043, 14), ty(25, -1), true, true),
            // `char(n)` pads, and `double precision` prints more digits than `real`.
            (ty(1042, 14), ty(1042, 24), false, false),
            (ty(700, -1), ty(701, -1), false, false),
        ] {
            assert_eq!((old.keeps_text(new), new.keeps_text(old)), (forward, backward), "{old:?} and {new:?}");
        }
    }
}
