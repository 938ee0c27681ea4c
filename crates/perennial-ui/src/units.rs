//! Numbers as people read them.

/// `38 ms`, `1.9 s`, `7 m 48 s`, `2 h 11 m`, `3 d 4 h`: two units at most.
pub(crate) fn duration(ms: u64) -> String {
    let (seconds, minutes, hours) = (ms / 1000, ms / 60_000, ms / 3_600_000);
    match ms {
        0..1000 => format!("{ms} ms"),
        1000..10_000 => format!("{}.{} s", seconds, ms % 1000 / 100),
        10_000..60_000 => format!("{seconds} s"),
        60_000..3_600_000 => format!("{minutes} m {} s", seconds % 60),
        3_600_000..86_400_000 => format!("{hours} h {} m", minutes % 60),
        _ => format!("{} d {} h", hours / 24, hours % 24),
    }
}

/// The smallest value that so many per cent of all are not above.
pub(crate) fn percentile(sorted: &[u64], percent: usize) -> Option<u64> {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied()
}

/// `512 B`, `2.1 MB`: powers of 1024.
pub(crate) fn bytes(bytes: u64) -> String {
    scaled(bytes as f64, 1024.0, &[" B", " KB", " MB", " GB", " TB", " PB"])
}

/// `950`, `41.2k`, `3.0M`: for counts and rates of which only the size matters.
pub(crate) fn short(number: f64) -> String {
    scaled(number, 1000.0, &["", "k", "M", "G", "T"])
}

fn scaled(mut number: f64, step: f64, units: &[&str]) -> String {
    let mut units = units.iter().peekable();
    let mut unit = "";
    let mut is_scaled = false;
    while let Some(next) = units.next() {
        unit = next;
        // What would be rounded to a whole step belongs to the next unit.
        if number < step - 0.5 || units.peek().is_none() {
            break;
        }
        number /= step;
        is_scaled = true;
    }
    if is_scaled && number < 99.95 { format!("{number:.1}{unit}") } else { format!("{number:.0}{unit}") }
}

/// Every digit, in groups of three: `18 204`, with spaces that do not break.
pub(crate) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 2);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push('\u{202f}');
        }
        text.push(digit);
    }
    text
}

/// Any value with every digit, and with up to two decimals, or three below 1: `-18 204.5`.
pub(crate) fn number(value: f64) -> String {
    let text = format!("{:.*}", if value.abs() < 1.0 { 3 } else { 2 }, value.abs());
    let (whole, decimals) = text.split_once('.').unwrap_or((&text, ""));
    let Ok(whole) = whole.parse() else { return format!("{value:.3e}") };
    let decimals = decimals.trim_end_matches('0');
    let (sign, point) = (if value < 0.0 { "-" } else { "" }, if decimals.is_empty() { "" } else { "." });
    format!("{sign}{}{point}{decimals}", count(whole))
}

/// A time in UTC, as `2026-12-21 10:42:07`.
pub(crate) fn utc(ms: u64) -> String {
    perennial_types::utc(i64::try_from(ms).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_values_that_were_measured() {
        let hundred: Vec<u64> = (1..=100).collect();
        assert_eq!([50, 99, 100].map(|percent| percentile(&hundred, percent)), [Some(50), Some(99), Some(100)]);
        assert_eq!([percentile(&[7], 50), percentile(&[7, 9], 99), percentile(&[], 50)], [Some(7), Some(9), None]);
    }

    #[test]
    fn durations_have_two_units_at_most() {
        for (ms, expect) in [
            (0, "0 ms"),
            (1999, "1.9 s"),
            (59_999, "59 s"),
            (468_000, "7 m 48 s"),
            (7_860_000, "2 h 11 m"),
            (273_600_000, "3 d 4 h"),
        ] {
            assert_eq!(duration(ms), expect);
        }
    }

    #[test]
    fn sizes_and_counts_are_short() {
        assert_eq!([0, 1023, 1024, 2_200_000, 1 << 40].map(bytes), ["0 B", "1023 B", "1.0 KB", "2.1 MB", "1.0 TB"]);
        assert_eq!([0.0, 12.0, 41_240.0, 999_999.0, 312_000.0].map(short), ["0", "12", "41.2k", "1.0M", "312k"]);
        assert_eq!([7, 18_204, 1_000_000].map(count), ["7", "18\u{202f}204", "1\u{202f}000\u{202f}000"]);
        assert_eq!(
            [0.0, 100.0, -1204.5, 0.0126, 1e30].map(number),
            ["0", "100", "-1\u{202f}204.5", "0.013", "1.000e30"]
        );
    }
}
