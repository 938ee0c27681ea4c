//! Whether the output of the sample job `exactly_once` is exact.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result, bail};
use perennial_cluster::{Parts, verify_exact};

/// What the finished parts of a directory hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counted {
    /// Number of records of each key.
    pub keys: BTreeMap<u64, u64>,
    /// Indices of all records, in order. Each is there once.
    pub indices: Vec<u64>,
    /// Names of parts that are not finished.
    pub hidden: Vec<String>,
}

/// Reads the lines `key,count,index` of all finished parts in `directory` and its buckets.
///
/// Fails when a key's counts are not exactly `1..=n`, each once, or when an index is there twice: something was lost or repeated.
pub fn verify_exactly_once(directory: &Path) -> Result<Counted> {
    let Parts { finished, hidden } = Parts::read(directory)?;
    let (mut counted, mut written, mut expected) =
        (Counted { hidden, ..Counted::default() }, Vec::new(), String::new());
    for (name, lines) in &finished {
        let mut claims = String::new();
        for line in lines.lines() {
            let numbers = line.split(',').map(str::parse).collect::<Result<Vec<u64>, _>>();
            let [key, count, index] = numbers.with_context(|| format!("{name}: `{line}`"))?[..] else {
                bail!("{name}: `{line}` is not `key,count,index`")
            };
            let records = counted.keys.entry(key).or_default();
            *records += 1;
            counted.indices.push(index);
            writeln!(expected, "key {key}, count {records}")?;
            writeln!(claims, "key {key}, count {count}\nindex {index}")?;
        }
        written.push((name.as_str(), claims));
    }
    counted.indices.sort_unstable();
    counted.indices.dedup();
    counted.indices.iter().try_for_each(|index| writeln!(expected, "index {index}"))?;
    verify_exact(&expected, written.iter().map(|(name, claims)| (*name, claims.as_str())))?;
    Ok(counted)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn verify(parts: &[(&str, &str)]) -> Result<Counted> {
        let directory =
            std::env::temp_dir().join(format!("exact-{}-{:?}", std::process::id(), std::thread::current().id()));
        fs::create_dir_all(&directory)?;
        for (name, lines) in parts {
            fs::write(directory.join(name), lines)?;
        }
        let verified = verify_exactly_once(&directory);
        fs::remove_dir_all(&directory)?;
        verified
    }

    #[test]
    fn lost_and_repeated_records_are_seen() {
        let exact = verify(&[
            ("part-0-1", "1,1,1\n2,1,2\n"),
            ("part-1-2", "1,2,4\n"),
            (".part-0-0.inprogress", "1,2,4\n"),
            (".perennial-sink-0", ""),
        ]);
        let exact = exact.unwrap();
        assert_eq!(exact.keys, BTreeMap::from([(1, 2), (2, 1)]));
        assert_eq!((exact.indices, exact.hidden.len()), (vec![1, 2, 4], 1));
        for (lines, expect) in [
            ("1,1,1\n1,1,2\n", "`key 1, count 1` is duplicated in part-0-1"),
            ("1,1,1\n1,3,2\n", "`key 1, count 3` is wrong in part-0-1"),
            ("1,2,1\n", "1 lost, 0 duplicate, 1 wrong"),
            ("1,1,7\n2,1,7\n", "`index 7` is duplicated"),
            ("1,1\n", "is not `key,count,index`"),
            ("1,1,x\n", "part-0-1: `1,1,x`"),
        ] {
            let error = verify(&[("part-0-1", lines)]).unwrap_err().to_string();
            assert!(error.contains(expect), "{error}");
        }
    }
}
