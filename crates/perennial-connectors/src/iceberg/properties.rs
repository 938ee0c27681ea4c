//! The table properties that affect the sink. As in Iceberg's Java library, an invalid value has the effect of the default.

use parquet::basic::{Compression, GzipLevel};

use super::metadata::Metadata;
use super::schema::Primitive;
use super::value;

pub(super) const UPSERT_ENABLED: &str = "write.upsert.enabled";

/// Says that the table's maintenance keeps equality deletes under an unpartitioned spec for as long as rows need them.
pub(super) const TABLE_WIDE_DELETES: &str = "write.upsert.table-wide-deletes";

/// The properties that the sink or its table in SQL reads.
pub(super) const EFFECTIVE: [&str; 14] = [
    "commit.manifest-merge.enabled",
    "format-version",
    "write.data.path",
    "write.distribution-mode",
    "write.format.default",
    "write.metadata.compression-codec",
    "write.metadata.delete-after-commit.enabled",
    "write.metadata.metrics.default",
    "write.metadata.path",
    "write.metadata.previous-versions-max",
    "write.parquet.compression-codec",
    "write.target-file-size-bytes",
    UPSERT_ENABLED,
    TABLE_WIDE_DELETES,
];

fn flag(table: &Metadata, key: &str) -> Option<bool> {
    table.properties.get(key).map(|text| text.trim().eq_ignore_ascii_case("true"))
}

fn number(table: &Metadata, key: &str) -> Option<usize> {
    table.properties.get(key)?.trim().parse().ok()
}

pub(super) fn expects_upserts(table: &Metadata) -> Option<bool> {
    flag(table, UPSERT_ENABLED)
}

pub(super) fn allows_table_wide_deletes(table: &Metadata) -> bool {
    flag(table, TABLE_WIDE_DELETES) == Some(true)
}

pub(super) fn merges_manifests(table: &Metadata) -> bool {
    flag(table, "commit.manifest-merge.enabled") != Some(false)
}

pub(super) fn deletes_old_metadata(table: &Metadata) -> bool {
    flag(table, "write.metadata.delete-after-commit.enabled") == Some(true)
}

pub(super) fn previous_versions_max(table: &Metadata) -> usize {
    number(table, "write.metadata.previous-versions-max").unwrap_or(100).max(1)
}

pub(super) fn target_file_bytes(table: &Metadata) -> usize {
    number(table, "write.target-file-size-bytes").filter(|bytes| *bytes > 0).unwrap_or(512 << 20)
}

/// Snappy replaces the codecs that the sink does not have. Each file names its own.
pub(super) fn compression(table: &Metadata) -> Compression {
    match table.properties.get("write.parquet.compression-codec").map(|name| name.to_ascii_lowercase()).as_deref() {
        Some("uncompressed") => Compression::UNCOMPRESSED,
        Some("gzip") => Compression::GZIP(GzipLevel::default()),
        _ => Compression::SNAPPY,
    }
}

/// What a manifest may say about the values of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetricsMode {
    None,
    Counts,
    /// Counts, and bounds of at most so many characters or bytes.
    Truncate(usize),
}

impl MetricsMode {
    /// `path` has dots between the names of nested fields.
    pub(super) fn of(table: &Metadata, path: &str) -> Self {
        let keys = [&format!("write.metadata.metrics.column.{path}"), "write.metadata.metrics.default"];
        keys.iter().find_map(|key| Self::parse(table.properties.get(*key)?)).unwrap_or(Self::Truncate(16))
    }

    fn parse(text: &str) -> Option<Self> {
        match text.trim().to_ascii_lowercase().as_str() {
            "none" => Some(Self::None),
            "counts" => Some(Self::Counts),
            "full" => Some(Self::Truncate(usize::MAX)),
            other => other.strip_prefix("truncate(")?.strip_suffix(')')?.parse().ok().map(Self::Truncate),
        }
    }

    pub(super) fn bounds(self, ty: Primitive, (lower, upper): &(Vec<u8>, Vec<u8>)) -> Option<(Vec<u8>, Vec<u8>)> {
        let Self::Truncate(length) = self else { return None };
        Some((value::prefix(ty, lower, length).to_vec(), value::round_up(ty, upper, length)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_bounds_still_enclose_the_values() {
        let bounds = |mode: &str, ty, value: &[u8]| {
            MetricsMode::parse(mode).unwrap().bounds(ty, &(value.to_vec(), value.to_vec()))
        };
        for (mode, value, expected) in [
            ("truncate(2)", "äöü", Some(("äö", "ä÷"))),
            ("truncate(3)", "äöü", Some(("äöü", "äöü"))),
            ("truncate(2)", "a\u{10ffff}c", Some(("a\u{10ffff}", "b"))),
            ("truncate(1)", "\u{d7ff}c", Some(("\u{d7ff}", "\u{e000}"))),
            ("truncate(1)", "\u{10ffff}c", None),
            ("FULL", "äöü", Some(("äöü", "äöü"))),
            ("counts", "a", None),
            ("none", "a", None),
        ] {
            let expected = expected.map(|(lower, upper): (&str, &str)| (lower.into(), upper.into()));
            assert_eq!(bounds(mode, Primitive::String, value.as_bytes()), expected, "{mode} {value}");
        }
        assert_eq!(bounds("truncate(2)", Primitive::Binary, &[1, 255, 0]), Some((vec![1, 255], vec![2])));
        assert_eq!(bounds("truncate(1)", Primitive::Int, &[1, 2, 3, 4]), Some((vec![1, 2, 3, 4], vec![1, 2, 3, 4])));
    }
}
