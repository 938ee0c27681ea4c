//! Turns any text into a path that is below the sink's directory, can be created, and is visible to readers.
//!
//! Buckets come from records. Refusing one would fail the job again after each restart, so it is percent-encoded, as Hive does it. `%`
//! itself is kept, which lets a job encode values itself.

use std::borrow::Cow;
use std::sync::Once;

use xxhash_rust::xxh3::xxh3_64;

use super::part::PartNames;

/// Longest directory name on Linux.
const NAME_BYTES_MAX: usize = 255;

/// Longest path of a bucket. An S3 key has 1,024 bytes, including the sink's directory and the part's name.
const PATH_BYTES_MAX: usize = 768;

/// Most levels of directories. Listing them takes a file descriptor for each.
const DEPTH_MAX: usize = 32;

/// The path of a bucket in a sink with these part names.
pub(super) fn sanitize(bucket: String, parts: &PartNames) -> String {
    static WARNING: Once = Once::new();
    let is_safe = |(depth, name): (usize, &str)| {
        depth < DEPTH_MAX
            && (1..=NAME_BYTES_MAX).contains(&name.len())
            && !is_reserved(name, parts)
            && !name.contains(is_forbidden)
    };
    if bucket.is_empty() || bucket.len() <= PATH_BYTES_MAX && bucket.split('/').enumerate().all(is_safe) {
        return bucket;
    }
    let mut path = String::new();
    let mut rest = bucket.as_str();
    for _ in 1..DEPTH_MAX {
        let Some((name, below)) = split_first(rest) else { break };
        let name = escape(name, parts);
        // The last name stands for all that is left, and may need its full length.
        if path.len() + name.len() + 1 + NAME_BYTES_MAX > PATH_BYTES_MAX {
            break;
        }
        path = path + &name + "/";
        rest = below;
    }
    path += &escape(rest, parts);
    WARNING.call_once(|| {
        tracing::warn!(
            "the file sink renames buckets whose path would be invalid or hidden; the first one is written to {path}"
        )
    });
    path
}

/// Splits at the first slash that has a name on both sides.
fn split_first(path: &str) -> Option<(&str, &str)> {
    let mut splits = path.match_indices('/').filter_map(|(at, _)| path.get(..at).zip(path.get(at + 1..)));
    splits.find(|(name, below)| name.ends_with(|last| last != '/') && below.starts_with(|first| first != '/'))
}

/// Whether readers skip a directory of this name, or a part may need the name.
fn is_reserved(name: &str, parts: &PartNames) -> bool {
    name.starts_with(['.', '_']) || parts.is_finished(name)
}

/// S3 lists keys in XML, which cannot represent all characters.
fn is_forbidden(character: char) -> bool {
    character.is_ascii_control() || matches!(character, '/' | '\u{fffe}' | '\u{ffff}')
}

fn escape(name: &str, parts: &PartNames) -> String {
    let mut escaped = String::new();
    for (at, character) in name.char_indices() {
        if is_forbidden(character) || at == 0 && is_reserved(name, parts) {
            escaped.extend(character.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("%{byte:02X}")));
        } else {
            escaped.push(character);
        }
    }
    shorten(&escaped).into_owned()
}

/// Replaces the end of a name that is too long by a hash, so that different names stay different.
pub(super) fn shorten(name: &str) -> Cow<'_, str> {
    static WARNING: Once = Once::new();
    if name.len() <= NAME_BYTES_MAX {
        return name.into();
    }
    let hash = format!("~{:016x}", xxh3_64(name.as_bytes()));
    let (start, _) = name.split_at(name.floor_char_boundary(NAME_BYTES_MAX - hash.len()));
    // Half an escape sequence could not be decoded.
    let start = start.rsplit_once('%').filter(|(_, digits)| digits.len() < 2).map_or(start, |(start, _)| start);
    WARNING.call_once(|| {
        tracing::warn!("bucket names that are too long are shortened; the first one is shortened to {start}{hash}")
    });
    format!("{start}{hash}").into()
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    use super::*;

    fn path(bucket: &str) -> String {
        sanitize(bucket.to_owned(), &PartNames::default())
    }

    #[test]
    fn only_unsafe_names_are_changed() {
        for kept in ["", "a", "day=1/shop=", "shop=.NET", "a%2Fb 100%", "part-2026-03-29", &"商".repeat(85)] {
            assert_eq!(path(kept), kept);
        }
        for (bucket, expect) in [
            ("..", "%2E."),
            ("a/../.NET/_b", "a/%2E./%2ENET/%5Fb"),
            ("/a/", "%2Fa%2F"),
            ("url=http://x/y", "url=http:%2F%2Fx/y"),
            ("a\0\n\u{ffff}", "a%00%0A%EF%BF%BF"),
            ("part-0/part-0-0000000001-0", "part-0/%70art-0-0000000001-0"),
        ] {
            assert_eq!(path(bucket), expect);
        }
    }

    proptest! {
        #![proptest_config(seeded(256))]

        #[test]
        fn any_bucket_becomes_a_visible_path_of_its_own(bucket in "([/._\\x00a]|商{40}|(a/){20}|part-0){1,40}") {
            let safe = path(&bucket);
            prop_assert!(safe.len() <= PATH_BYTES_MAX && safe.split('/').count() <= DEPTH_MAX);
            for name in safe.split('/') {
                prop_assert!((1..=255).contains(&name.len()) && !name.starts_with(['.', '_']) && !name.contains('\0'));
            }
            prop_assert_eq!(&path(&safe), &safe);
            prop_assert_ne!(path(&(bucket + "a")), safe);
        }
    }
}
