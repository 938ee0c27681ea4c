//! SQL state names its time zone as the user or the machine spelled it. A restore treats the names of UTC as equal.

use super::{Layout, SQL_SIGNATURE, TypeLayout};

const UTC: &str = "UTC";

const UTC_ALIASES: [&str; 13] = [
    "Etc/UTC",
    "GMT",
    "Etc/GMT",
    "UCT",
    "Etc/UCT",
    "Universal",
    "Etc/Universal",
    "Zulu",
    "Etc/Zulu",
    "Z",
    "+00:00",
    "GMT+00:00",
    "UTC+00:00",
];

/// The text before and after the zone in the signatures of SQL operators.
const SIGNATURE_CONTEXTS: [(&str, &str); 3] =
    [(" in ", " of inserts"), (" in ", " of updates"), ("per window in ", ", ")];

pub(super) fn normalize_name(zone: &mut String) {
    if UTC_ALIASES.contains(&zone.as_str()) {
        UTC.clone_into(zone);
    }
}

/// The zone in the SQL signature of a key, normalized.
pub(super) fn of_windows(key: &Layout) -> Option<String> {
    let signature = key.types.iter().find_map(|layout| match layout {
        TypeLayout::Struct { fields, .. } => fields.iter().find(|field| field.name.starts_with(SQL_SIGNATURE)),
        _ => None,
    })?;
    let zone = SIGNATURE_CONTEXTS.iter().find_map(|(before, after)| {
        let mut candidates = signature.name.split(before).skip(1).filter_map(|rest| Some(rest.split_once(after)?.0));
        candidates.find(|zone| !zone.contains([' ', '(']))
    });
    let mut zone = zone?.to_owned();
    normalize_name(&mut zone);
    Some(zone)
}

/// The layout of a key, with a normalized zone in its SQL signature.
pub(super) fn normalized_key(key: &Layout) -> Layout {
    let mut key = key.clone();
    for layout in &mut key.types {
        let TypeLayout::Struct { fields, .. } = layout else { continue };
        for field in fields.iter_mut().filter(|field| field.name.starts_with(SQL_SIGNATURE)) {
            for (before, after) in SIGNATURE_CONTEXTS {
                for alias in UTC_ALIASES {
                    for name in std::iter::once(&mut field.name).chain(&mut field.aliases) {
                        *name = name.replace(&[before, alias, after].concat(), &[before, UTC, after].concat());
                    }
                }
            }
        }
    }
    key
}
