//! Types of the standard library and of other crates that jobs have in their records: times, addresses, ids, money.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{DecodeError, Key, Record, key_as, travels_as};

/// Nanoseconds in a second.
const SECOND: u32 = 1_000_000_000;

travels_as! {
    SystemTime as "SystemTime" (i64, u32), "time", since_epoch, |(seconds, nanos)| at(seconds, nanos);
    Ipv4Addr as "Ipv4Addr" u32, "address", |x| x.to_bits(), |x| Some(Ipv4Addr::from_bits(x));
    Ipv6Addr as "Ipv6Addr" u128, "address", |x| x.to_bits(), |x| Some(Ipv6Addr::from_bits(x));
    IpAddr as "IpAddr" (bool, u128), "address", |x| match x {
        IpAddr::V4(address) => (false, address.to_bits().into()),
        IpAddr::V6(address) => (true, address.to_bits()),
    }, |(is_v6, bits)| match is_v6 {
        false => u32::try_from(bits).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        true => Some(Ipv6Addr::from_bits(bits).into()),
    };
}

key_as! {
    SystemTime, |x| since_epoch(x).key_hash();
    Ipv4Addr, |x| x.to_bits().key_hash();
    Ipv6Addr, |x| x.to_bits().key_hash();
    IpAddr, |x| match x {
        IpAddr::V4(address) => address.key_hash(),
        IpAddr::V6(address) => address.key_hash(),
    };
}

/// Whole seconds since 1970, and the nanoseconds after them.
fn since_epoch(time: &SystemTime) -> (i64, u32) {
    let seconds = |duration: Duration| i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    match time.duration_since(UNIX_EPOCH) {
        Ok(after) => (seconds(after), after.subsec_nanos()),
        Err(before) if before.duration().subsec_nanos() == 0 => (-seconds(before.duration()), 0),
        Err(before) => (-seconds(before.duration()) - 1, SECOND - before.duration().subsec_nanos()),
    }
}

fn at(seconds: i64, nanos: u32) -> Option<SystemTime> {
    let whole = Duration::from_secs(seconds.unsigned_abs());
    let time = if seconds < 0 { UNIX_EPOCH.checked_sub(whole) } else { UNIX_EPOCH.checked_add(whole) };
    time?.checked_add(Duration::from_nanos(u64::from(nanos))).filter(|_| nanos < SECOND)
}

#[cfg(feature = "bytes")]
mod of_bytes {
    use bytes::Bytes;

    use super::super::{combine, encode_count, take};
    use super::{DecodeError, Key, Record};
    use crate::layout::{Shape, Types};

    /// Travels as `Vec<u8>`.
    impl Record for Bytes {
        const FIXED_BYTES: Option<usize> = None;

        fn shape(types: &mut Types) -> Shape {
            Vec::<u8>::shape(types)
        }

        fn heap_bytes(&self) -> usize {
            crate::heap::allocation(self.len())
        }

        fn encode(&self, out: &mut Vec<u8>) {
            encode_count(self.len(), out);
            out.extend_from_slice(self);
        }

        fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
            let count = u32::decode(input)? as usize;
            take(input, count).map(Self::copy_from_slice)
        }
    }

    impl Key for Bytes {
        fn has_unique_encoding() -> bool {
            true
        }

        fn key_hash(&self) -> u32 {
            self.iter().fold(1, |hash, byte| combine(hash, byte.key_hash()))
        }
    }
}

#[cfg(feature = "uuid")]
mod of_uuid {
    use uuid::Uuid;

    use super::{DecodeError, Key, Record, key_as, travels_as};

    travels_as! { Uuid as "Uuid" u128, "uuid", Uuid::as_u128, |x| Some(Uuid::from_u128(x)); }
    key_as! { Uuid, |x| x.as_u128().key_hash(); }
}

#[cfg(feature = "rust_decimal")]
mod of_rust_decimal {
    use rust_decimal::Decimal;

    use super::{DecodeError, Key, Record, key_as, travels_as};

    travels_as! {
        Decimal as "Decimal" u128, "decimal", |x| u128::from_le_bytes(x.serialize()), |x| Some(Decimal::deserialize(x.to_le_bytes()));
    }
    // 1.0 and 1.00 are equal.
    key_as! { Decimal, |x| u128::from_le_bytes(x.normalize().serialize()).key_hash(); }
}

#[cfg(feature = "chrono")]
mod of_chrono {
    use chrono::{DateTime, Datelike, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta, Timelike, Utc};

    use super::{DecodeError, Key, Record, key_as, travels_as};

    travels_as! {
        DateTime<Utc> as "DateTime<Utc>" (i64, u32), "time", |x| (x.timestamp(), x.timestamp_subsec_nanos()),
            |(seconds, nanos)| DateTime::from_timestamp(seconds, nanos);
        DateTime<FixedOffset> as "DateTime<FixedOffset>" (i64, u32, i32), "time",
            |x| (x.timestamp(), x.timestamp_subsec_nanos(), x.offset().local_minus_utc()),
            |(seconds, nanos, offset)| {
                Some(DateTime::from_timestamp(seconds, nanos)?.with_timezone(&FixedOffset::east_opt(offset)?))
            };
        NaiveDateTime as "NaiveDateTime" (i64, u32), "time",
            |x| (x.and_utc().timestamp(), x.and_utc().timestamp_subsec_nanos()),
            |(seconds, nanos)| Some(DateTime::from_timestamp(seconds, nanos)?.naive_utc());
        NaiveDate as "NaiveDate" i32, "date", |x| x.num_days_from_ce(), NaiveDate::from_num_days_from_ce_opt;
        NaiveTime as "NaiveTime" (u32, u32), "time of day", |x| (x.num_seconds_from_midnight(), x.nanosecond()),
            |(seconds, nanos)| NaiveTime::from_num_seconds_from_midnight_opt(seconds, nanos);
        TimeDelta as "TimeDelta" (i64, i32), "duration", |x| (x.num_seconds(), x.subsec_nanos()),
            |(seconds, nanos)| TimeDelta::try_seconds(seconds)?.checked_add(&TimeDelta::nanoseconds(nanos.into()));
    }
    key_as! {
        DateTime<Utc>, |x| (x.timestamp(), x.timestamp_subsec_nanos()).key_hash();
        DateTime<FixedOffset>, |x| (x.timestamp(), x.timestamp_subsec_nanos()).key_hash();
        NaiveDateTime, |x| x.and_utc().key_hash();
        NaiveDate, |x| x.num_days_from_ce().key_hash();
        NaiveTime, |x| (x.num_seconds_from_midnight(), x.nanosecond()).key_hash();
        TimeDelta, |x| (x.num_seconds(), x.subsec_nanos()).key_hash();
    }
}

#[cfg(feature = "jiff")]
mod of_jiff {
    use jiff::civil::{Date, DateTime, Time};
    use jiff::{SignedDuration, Timestamp, Zoned};

    use super::{DecodeError, Key, Record, key_as, travels_as};

    travels_as! {
        Timestamp as "Timestamp" (i64, i32), "time", |x| (x.as_second(), x.subsec_nanosecond()),
            |(seconds, nanos)| Timestamp::new(seconds, nanos).ok();
        Zoned as "Zoned" String, "time with its zone", |x| x.to_string(), |x| x.parse().ok();
        Date as "Date" (i16, i8, i8), "date", |x| (x.year(), x.month(), x.day()),
            |(year, month, day)| Date::new(year, month, day).ok();
        Time as "Time" (i8, i8, i8, i32), "time of day",
            |x| (x.hour(), x.minute(), x.second(), x.subsec_nanosecond()),
            |(hour, minute, second, nanos)| Time::new(hour, minute, second, nanos).ok();
        DateTime as "DateTime" (Date, Time), "date and time", |x| (x.date(), x.time()),
            |(date, time)| Some(DateTime::from_parts(date, time));
        SignedDuration as "SignedDuration" (i64, i32), "duration", |x| (x.as_secs(), x.subsec_nanos()),
            |(seconds, nanos)| SignedDuration::from_secs(seconds).checked_add(SignedDuration::from_nanos(nanos.into()));
    }
    key_as! {
        Timestamp, |x| (x.as_second(), x.subsec_nanosecond()).key_hash();
        Zoned, |x| x.timestamp().key_hash();
        Date, |x| (x.year(), x.month(), x.day()).key_hash();
        Time, |x| (x.hour(), x.minute(), x.second(), x.subsec_nanosecond()).key_hash();
        DateTime, |x| (x.date(), x.time()).key_hash();
        SignedDuration, |x| (x.as_secs(), x.subsec_nanos()).key_hash();
    }
}

#[cfg(feature = "serde")]
pub use of_serde::Serde;

#[cfg(feature = "serde")]
mod of_serde {
    use std::hash::Hash;
    use std::ops::{Deref, DerefMut};

    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use super::super::{encode_count, take};
    use super::{DecodeError, Key, Record};
    use crate::layout::{Shape, Types};

    /// Anything that serde can write and read, as a record: in MessagePack with the names of its fields.
    ///
    /// For types of other crates. It is slower and larger than `#[derive(Record)]`. What becomes of state when the type changes is up to serde:
    /// fields that may be missing need `#[serde(default)]`.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct Serde<T>(
        /// The value.
        pub T,
    );

    impl<T> Deref for Serde<T> {
        type Target = T;

        fn deref(&self) -> &T {
            &self.0
        }
    }

    impl<T> DerefMut for Serde<T> {
        fn deref_mut(&mut self) -> &mut T {
            &mut self.0
        }
    }

    impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> Record for Serde<T> {
        const FIXED_BYTES: Option<usize> = None;

        fn shape(_: &mut Types) -> Shape {
            Shape::Serde
        }

        fn heap_bytes(&self) -> usize {
            if !std::mem::needs_drop::<T>() {
                return 0;
            }
            let bytes = packed(&self.0);
            let mut deserializer = rmp_serde::Deserializer::from_read_ref(&bytes);
            crate::heap::deserialized::heap_bytes::<T>(&mut deserializer)
                .map_or(2 * bytes.len(), |seen| seen.max(bytes.len()))
        }

        fn encode(&self, out: &mut Vec<u8>) {
            let bytes = packed(&self.0);
            encode_count(bytes.len(), out);
            out.extend_from_slice(&bytes);
        }

        fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
            let length = u32::decode(input)? as usize;
            let value = rmp_serde::from_slice(take(input, length)?);
            value.map(Self).map_err(|_| DecodeError::Invalid(std::any::type_name::<T>()))
        }
    }

    impl<T: Eq + Hash + Serialize + DeserializeOwned + Clone + Send + Sync + 'static> Key for Serde<T> {
        fn has_unique_encoding() -> bool {
            true
        }

        fn key_hash(&self) -> u32 {
            xxhash_rust::xxh3::xxh3_64(&packed(&self.0)) as u32
        }
    }

    fn packed(value: &impl Serialize) -> Vec<u8> {
        match rmp_serde::to_vec_named(value) {
            Ok(bytes) => bytes,
            // Its own `Serialize` refuses: the task fails with this.
            Err(error) => panic!("a record cannot be serialized: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    /// A value comes back, and equal values are in one key group.
    fn check<T: Key + Debug>(values: impl IntoIterator<Item = T>) {
        for value in values {
            let mut bytes = Vec::new();
            value.encode(&mut bytes);
            let mut rest = bytes.as_slice();
            let back = T::decode(&mut rest).unwrap();
            assert!(rest.is_empty() && back == value, "{back:?} is not {value:?}");
            assert_eq!(back.key_hash(), value.key_hash());
            assert_eq!(T::FIXED_BYTES.unwrap_or(bytes.len()), bytes.len());
        }
    }

    #[test]
    fn times_and_addresses_come_back() {
        let near = [Duration::ZERO, Duration::from_nanos(1), Duration::from_millis(1500)];
        check(near.into_iter().flat_map(|by| [UNIX_EPOCH + by, UNIX_EPOCH - by]));
        check([SystemTime::now()]);
        check(["1.2.3.4", "::1", "fe80::7"].map(|text| text.parse::<IpAddr>().unwrap()));
        assert!(SystemTime::decode(&mut &[0xff; 12][..]).is_err(), "more than a second of nanoseconds");
    }

    #[cfg(feature = "bytes")]
    #[test]
    fn shared_bytes_are_as_a_list_of_them() {
        for list in [Vec::new(), vec![0, 200, 7]] {
            let shared = bytes::Bytes::from(list.clone());
            check([shared.clone()]);
            let (mut encoded, mut same) = (Vec::new(), Vec::new());
            shared.encode(&mut encoded);
            list.encode(&mut same);
            assert_eq!((encoded, shared.key_hash()), (same, list.key_hash()));
        }
    }

    #[cfg(feature = "uuid")]
    #[test]
    fn uuids_come_back() {
        check([uuid::Uuid::nil(), uuid::Uuid::from_u128(7 << 100)]);
    }

    #[cfg(feature = "rust_decimal")]
    #[test]
    fn decimals_come_back_and_equal_ones_are_one_key() {
        let [one, also_one]: [rust_decimal::Decimal; 2] = ["1.0", "1.00"].map(|text| text.parse().unwrap());
        check([one, also_one, -one]);
        assert!(one == also_one && one.key_hash() == also_one.key_hash());
    }

    #[cfg(feature = "chrono")]
    #[test]
    fn types_of_chrono_come_back() {
        use chrono::{DateTime, FixedOffset, NaiveDate, NaiveTime, TimeDelta, Utc};
        let time: DateTime<FixedOffset> = "1969-12-31T23:59:59.5+02:00".parse().unwrap();
        check([time, "2026-12-21T05:00:00Z".parse().unwrap()]);
        check([time.with_timezone(&Utc)]);
        check([time.naive_utc()]);
        check([NaiveDate::MIN, time.date_naive()]);
        check([NaiveTime::MIN, time.time()]);
        check([TimeDelta::milliseconds(-1500), TimeDelta::MAX]);
    }

    #[cfg(feature = "jiff")]
    #[test]
    fn types_of_jiff_come_back() {
        use jiff::civil::{date, time};
        use jiff::{SignedDuration, Timestamp, tz::TimeZone};
        let timestamp: Timestamp = "1969-12-31T23:59:59.5Z".parse().unwrap();
        check([timestamp, Timestamp::MAX]);
        // By its offset: names of zones need a database, which is one of jiff's own features.
        check([timestamp.to_zoned(TimeZone::fixed(jiff::tz::offset(2)))]);
        check([date(-7, 2, 3)]);
        check([time(23, 59, 59, 7)]);
        check([date(2026, 12, 21).at(5, 0, 0, 1)]);
        check([SignedDuration::from_millis(-1500), SignedDuration::MIN]);
    }

    #[cfg(feature = "serde")]
    #[test]
    fn what_serde_can_write_is_a_record() {
        #[derive(Debug, Clone, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
        struct Foreign {
            name: String,
            of: Vec<Option<u8>>,
        }
        check([Serde(Foreign { name: "é".to_owned(), of: vec![None, Some(3)] })]);
        assert!(Serde::<Foreign>::decode(&mut &[1, 0, 0, 0, 0xc0][..]).is_err());
    }
}
