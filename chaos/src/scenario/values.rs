//! Times, counts, sizes and bandwidths in scenarios. Times and counts may be ranges.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use perennial_types::{ByteSize, parse_duration};
use serde::{Deserialize, Serialize};

use crate::Random;

/// `2s`, or `500ms..2s` for a time that the seed chooses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Span {
    least_ms: u64,
    pub(crate) most_ms: u64,
    /// It was written with a bare number other than 0, which means milliseconds.
    pub(super) lacks_unit: bool,
}

impl Span {
    pub(crate) fn draw(self, random: &mut Random) -> Duration {
        Duration::from_millis(random.within(self.least_ms..self.most_ms))
    }
}

impl From<Duration> for Span {
    fn from(time: Duration) -> Self {
        Self { least_ms: time.as_millis() as u64, most_ms: time.as_millis() as u64, lacks_unit: false }
    }
}

impl FromStr for Span {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        /// Longer times are mistakes, and would overflow a clock.
        const LONGEST: Duration = Duration::from_secs(365 * 86_400);
        let ms = |text| parse_duration(text).map(|time| time.min(LONGEST).as_millis() as u64);
        let (least, most) = text.split_once("..").unwrap_or((text, text));
        let (least_ms, most_ms) = ms(least)
            .and_then(|least| Ok((least, ms(most)?)))
            .with_context(|| format!("`{text}` is not a valid duration"))?;
        ensure!(least_ms <= most_ms, "the range `{text}` ends before it begins");
        let lacks_unit = [least, most].iter().any(|end| end.trim().parse::<f64>().is_ok_and(|number| number > 0.0));
        Ok(Self { least_ms, most_ms, lacks_unit })
    }
}

impl TryFrom<String> for Span {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

/// `64mb`.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Size(pub(crate) ByteSize);

impl TryFrom<String> for Size {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        Ok(Self(text.parse()?))
    }
}

/// `500kbit` or `5mbit`, per second and with decimal prefixes, as in tc(8).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bitrate {
    pub(crate) bits_per_second: NonZeroU64,
}

impl FromStr for Bitrate {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        /// A packet that is under way outlasts the fault, at this rate by up to 1.2 s.
        const LOWEST: u64 = 10_000;
        let in_unit = |unit: &str, factor: u64| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor);
        let bits = in_unit("kbit", 1000).or_else(|| in_unit("mbit", 1_000_000)).filter(|bits| *bits >= LOWEST);
        let bits_per_second = bits.and_then(NonZeroU64::new).with_context(|| {
            format!("`{text}` is not a bandwidth such as `500kbit` or `5mbit`; it must be a whole number, and at least `10kbit`")
        })?;
        Ok(Self { bits_per_second })
    }
}

impl fmt::Display for Bitrate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bits_per_second.get() / 1000 {
            kbit if kbit.is_multiple_of(1000) => write!(f, "{}mbit", kbit / 1000),
            kbit => write!(f, "{kbit}kbit"),
        }
    }
}

/// `1`, `1..3` with both ends, or `1..` for at least one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Count {
    pub(crate) least: u64,
    pub(crate) most: u64,
}

impl TryFrom<String> for Count {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        let (least, most) = text.split_once("..").unwrap_or((&text, &text));
        let number =
            |part: &str| part.parse().with_context(|| format!("`{text}` is not a count such as `1`, `1..3` or `1..`"));
        let count = Self { least: number(least)?, most: if most.is_empty() { u64::MAX } else { number(most)? } };
        ensure!(count.least <= count.most, "the range `{text}` ends before it begins");
        Ok(count)
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self { least, most } if least == most => write!(f, "{least}"),
            Self { least, most: u64::MAX } => write!(f, "at least {least}"),
            Self { least, most } => write!(f, "{least} to {most}"),
        }
    }
}
