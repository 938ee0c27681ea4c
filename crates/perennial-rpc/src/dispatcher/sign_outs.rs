//! The sessions of the web UI that were ended by a sign-out.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Sign-outs that are listed for each token. Beyond them, all sessions of that token end that began before the listed ones.
const LISTED_MAX: usize = 256;

/// Ended sessions by the name of their token. A session is identified by its start, in milliseconds of the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignOuts(BTreeMap<String, Ended>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Ended {
    /// Every session that began before this time.
    before_ms: u64,
    listed: BTreeSet<u64>,
}

impl SignOuts {
    /// Whether this session has ended.
    pub fn contains(&self, token: &str, started_ms: u64) -> bool {
        self.0.get(token).is_some_and(|ended| started_ms < ended.before_ms || ended.listed.contains(&started_ms))
    }

    /// Ends a session.
    pub fn insert(&mut self, token: &str, started_ms: u64) {
        let ended = Ended { before_ms: 0, listed: BTreeSet::from([started_ms]) };
        self.merge(Self(BTreeMap::from([(token.to_owned(), ended)])));
    }

    /// Ends all sessions that `other` has. A repetition changes nothing.
    pub fn merge(&mut self, other: Self) {
        for (token, Ended { before_ms, listed }) in other.0 {
            let ended = self.0.entry(token).or_default();
            ended.listed.extend(listed);
            let evicted = ended.listed.iter().nth_back(LISTED_MAX).map_or(0, |newest| newest.saturating_add(1));
            ended.before_ms = ended.before_ms.max(before_ms).max(evicted);
            ended.listed = ended.listed.split_off(&ended.before_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_bounded_and_no_ended_session_returns() {
        let (mut first, mut second) = (SignOuts::default(), SignOuts::default());
        for started_ms in (10..2000).step_by(2) {
            if started_ms % 4 == 0 { &mut first } else { &mut second }.insert("a", started_ms);
        }
        first.merge(second.clone());
        assert_eq!(first.0["a"].listed.len(), LISTED_MAX);
        assert!((10..2000).step_by(2).all(|started_ms| first.contains("a", started_ms)));
        assert!(!first.contains("a", 1999) && !first.contains("a", 2000) && !first.contains("b", 10));
        let merged = first.clone();
        first.merge(second);
        assert_eq!(first, merged);
    }
}
