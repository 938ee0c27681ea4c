//! What follows from an answer.

use std::time::{Duration, SystemTime};

use ureq::http::StatusCode;

/// What to do with a batch that was answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// The server has it.
    Done,
    /// Send it again, not before this time has passed.
    Again(Duration),
    /// Send it in two parts.
    Halve,
    /// The server does not take it.
    Fail,
}

/// Judges a status and the header `Retry-After`, which is a number of seconds or a date.
pub(crate) fn next(status: StatusCode, retry_after: Option<&str>, now: SystemTime) -> Next {
    match status {
        status if status.is_success() => Next::Done,
        StatusCode::PAYLOAD_TOO_LARGE => Next::Halve,
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_EARLY | StatusCode::TOO_MANY_REQUESTS => {
            Next::Again(pause(retry_after, now))
        }
        // No other server error goes away by itself.
        StatusCode::INTERNAL_SERVER_ERROR
        | StatusCode::BAD_GATEWAY
        | StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::GATEWAY_TIMEOUT => Next::Again(pause(retry_after, now)),
        _ => Next::Fail,
    }
}

fn pause(retry_after: Option<&str>, now: SystemTime) -> Duration {
    let Some(text) = retry_after else { return Duration::ZERO };
    let until = || httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
    text.trim().parse().ok().map(Duration::from_secs).or_else(until).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_follows_from_an_answer() {
        let now = httpdate::parse_http_date("Mon, 21 Dec 2026 10:00:00 GMT").unwrap();
        let again = |seconds| Next::Again(Duration::from_secs(seconds));
        let table = [
            (200, None, Next::Done),
            (204, Some("5"), Next::Done),
            (302, None, Next::Fail),
            (400, None, Next::Fail),
            (413, None, Next::Halve),
            (429, Some("7"), again(7)),
            (429, Some("soon"), again(0)),
            (501, None, Next::Fail),
            (503, Some("Mon, 21 Dec 2026 10:01:00 GMT"), again(60)),
            (503, Some("Mon, 21 Dec 2026 09:00:00 GMT"), again(0)),
            (500, None, again(0)),
        ];
        for (status, retry_after, expect) in table {
            assert_eq!(next(StatusCode::from_u16(status).unwrap(), retry_after, now), expect, "{status}");
        }
    }
}
