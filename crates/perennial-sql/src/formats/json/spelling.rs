//! Finds the keys that differ from their columns only in letter case or punctuation, by the rule that all formats share.

use perennial_formats::names::{may_match_key, respelled_keys};

use super::scanner::Scanner;
use crate::formats::error::{Problem, RowError};
use crate::formats::node::Member;

/// Whether an unknown key may belong to a column that the query reads. Many tables declare only some keys, and must not pay for more.
#[inline]
pub(super) fn is_similar(members: &[Member], key: &str) -> bool {
    members.iter().any(|member| member.is_used() && may_match_key(&member.name, key))
}

/// Scans an object again. Returns the name of each member that it spells differently, and a scanner in front of its value.
pub(super) fn respelled<'m, 'j>(
    mut object: Scanner<'j>,
    members: &'m [Member],
) -> Result<Vec<(&'m str, Scanner<'j>)>, RowError> {
    let (mut keys, mut values) = (Vec::new(), Vec::new());
    object.items(b'}', |json| {
        let key = json.string()?;
        json.colon()?;
        // Candidates for columns that the query does not read may be ambiguous.
        if is_similar(members, &key) || members.iter().any(|member| member.name == key) {
            keys.push(key);
            values.push(*json);
        }
        json.skip()
    })?;
    let names = Vec::from_iter(members.iter().map(|member| member.name.as_str()));
    let matches = respelled_keys(&names, &keys).map_err(Problem::Ambiguous)?;
    Ok(matches.into_iter().filter_map(|(name, key)| Some((name, *values.get(key)?))).collect())
}
