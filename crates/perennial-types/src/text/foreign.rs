//! Types of the standard library and of other crates, in the form that they write and read themselves.

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::TextRecord;
use super::field::{CsvField, parse};

macro_rules! foreign {
    ($format:literal, has_fraction: $fraction:literal, $other:expr; $($type:ty),*) => { $(
        impl TextRecord for $type {
            fn write_text(&self, line: &mut Vec<u8>) {
                // A vector takes whatever is written.
                let _ = write!(line, $format, self);
            }
        }

        impl CsvField for $type {
            const HAS_FRACTION: bool = $fraction;

            fn write_field(&self, out: &mut Vec<u8>) {
                self.write_text(out);
            }

            fn read_field(text: &str) -> Result<Self, String> {
                parse(text, $other)
            }
        }
    )* };
}

foreign!("{}", has_fraction: false, |text| text.trim().parse().ok(); IpAddr, Ipv4Addr, Ipv6Addr);
#[cfg(feature = "uuid")]
foreign!("{}", has_fraction: false, |text| text.trim().parse().ok(); uuid::Uuid);
#[cfg(feature = "rust_decimal")]
foreign!("{}", has_fraction: true, super::spelling::float; rust_decimal::Decimal);
#[cfg(feature = "chrono")]
foreign!(
    "{:?}", has_fraction: false, super::spelling::time;
    chrono::DateTime<chrono::Utc>,
    chrono::DateTime<chrono::FixedOffset>,
    chrono::NaiveDateTime,
    chrono::NaiveDate,
    chrono::NaiveTime
);
#[cfg(feature = "jiff")]
foreign!(
    "{}", has_fraction: false, super::spelling::time;
    jiff::Timestamp,
    jiff::Zoned,
    jiff::civil::DateTime,
    jiff::civil::Date,
    jiff::civil::Time,
    jiff::SignedDuration
);

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    fn check<T: CsvField + PartialEq + Debug>(written: &str, others: &[&str]) {
        let value = T::read_field(written).unwrap();
        let mut text = Vec::new();
        value.write_field(&mut text);
        assert_eq!(String::from_utf8(text).unwrap(), written);
        for other in others {
            assert_eq!(T::read_field(other).as_ref(), Ok(&value), "{other}");
        }
        assert!(T::read_field("sometime").is_err());
    }

    #[test]
    fn addresses_are_text() {
        check::<IpAddr>("10.0.0.1", &[" 10.0.0.1 "]);
    }

    #[cfg(feature = "compact_str")]
    #[test]
    fn compact_text_is_a_field_and_a_line() {
        let text = compact_str::CompactString::read_field(" é,").unwrap();
        let mut written = Vec::new();
        text.write_field(&mut written);
        text.write_text(&mut written);
        assert_eq!(written, " é, é,".as_bytes());
    }

    #[cfg(feature = "uuid")]
    #[test]
    fn uuids_are_text() {
        check::<uuid::Uuid>(
            "6f0c1b7e-1c1d-4b7e-9a55-0d6a3d1c2b3a",
            &["6F0C1B7E1C1D4B7E9A550D6A3D1C2B3A", "{6f0c1b7e-1c1d-4b7e-9a55-0d6a3d1c2b3a}"],
        );
    }

    #[cfg(feature = "rust_decimal")]
    #[test]
    fn amounts_are_text() {
        check::<rust_decimal::Decimal>("1200.50", &["1,200.50", " 1200.5"]);
    }

    /// As pandas, Spark, DuckDB and PostgreSQL write them.
    #[cfg(feature = "chrono")]
    #[test]
    fn times_of_chrono_are_text() {
        let utc = [
            "2026-03-29 01:30:00+00",
            "2026-03-29 01:30:00+00:00",
            "2026-03-29T01:30:00.000Z",
            "2026-03-29 03:30:00+02",
        ];
        check::<chrono::DateTime<chrono::Utc>>("2026-03-29T01:30:00Z", &utc);
        check::<chrono::NaiveDateTime>("2026-03-29T01:30:00", &["2026-03-29 01:30:00", "2026-03-29 01:30:00.000000"]);
        check::<chrono::NaiveDate>("2026-03-29", &[" 2026-03-29"]);
        check::<chrono::NaiveTime>("01:30:00", &["01:30:00.000"]);
    }

    #[cfg(feature = "jiff")]
    #[test]
    fn times_of_jiff_are_text() {
        check::<jiff::Timestamp>("2026-03-29T01:30:00Z", &["2026-03-29 01:30:00+00", "2026-03-29 03:30:00+02"]);
        check::<jiff::civil::DateTime>("2026-03-29T01:30:00", &["2026-03-29 01:30:00"]);
        check::<jiff::civil::Date>("2026-03-29", &[" 2026-03-29"]);
    }
}
