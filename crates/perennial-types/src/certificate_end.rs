//! How long a process can still prove who it is.

use std::fmt;

use crate::civil;

/// People are told of an end so long before. Programs that renew certificates have done so by then.
const SOON_MS: u64 = 14 * DAY_MS;

const DAY_MS: u64 = 86_400_000;

/// The end of a certificate that a process shows, or of an authority above it if that ends earlier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateEnd {
    /// The file that has to be renewed.
    pub file: String,
    /// When, in milliseconds of the Unix epoch.
    pub at_ms: u64,
}

impl CertificateEnd {
    /// Whether somebody has to do something, or should have.
    pub fn is_soon(&self, now_ms: u64) -> bool {
        self.at_ms < now_ms.saturating_add(SOON_MS)
    }
}

/// What it is and when, for people.
impl fmt::Display for CertificateEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (year, month, day) = civil((self.at_ms / DAY_MS) as i64);
        let minutes = self.at_ms % DAY_MS / 60_000;
        let (hour, minute) = (minutes / 60, minutes % 60);
        write!(f, "{} expires on {year}-{month:02}-{day:02} at {hour:02}:{minute:02} UTC", self.file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_told_two_weeks_before() {
        let end = CertificateEnd { file: "/tls.crt".to_owned(), at_ms: 20 * DAY_MS + 3_720_000 };
        assert_eq!(end.to_string(), "/tls.crt expires on 1970-01-21 at 01:02 UTC");
        assert_eq!([6, 7, 30].map(|day| end.is_soon(day * DAY_MS)), [false, true, true]);
    }
}
