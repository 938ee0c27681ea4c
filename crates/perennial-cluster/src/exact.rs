//! Whether output is exact: it has the expected lines, each as often, in any order.

use std::collections::HashMap;
use std::path::Path;
use std::{fmt, fs};

use anyhow::{Context, Result, bail};

/// How an output differs from the expected one. `P` names a piece of the output, such as a file or a transaction.
#[derive(Debug)]
pub struct Difference<'a, P> {
    /// Lines that are expected.
    pub expected: usize,
    /// Expected lines that are missing.
    pub lost: usize,
    /// Extra copies of expected lines.
    pub doubled: usize,
    /// Lines that no input explains.
    pub foreign: usize,
    /// The first line that is too many, with its piece, and whether it is expected at all.
    pub surplus: Option<(&'a str, P, bool)>,
    first_lost: Option<&'a str>,
}

impl<'a, P: Copy> Difference<'a, P> {
    /// Compares the lines of all pieces with the expected lines.
    pub fn of(expected: &'a str, pieces: impl IntoIterator<Item = (P, &'a str)>) -> Self {
        let mut left = HashMap::<&str, usize>::new();
        expected.lines().for_each(|line| *left.entry(line).or_default() += 1);
        let mut found =
            Self { expected: left.values().sum(), lost: 0, doubled: 0, foreign: 0, surplus: None, first_lost: None };
        for (piece, line) in pieces.into_iter().flat_map(|(piece, lines)| lines.lines().map(move |line| (piece, line)))
        {
            match left.get_mut(line) {
                Some(count @ 1..) => *count -= 1,
                known => {
                    *(if known.is_some() { &mut found.doubled } else { &mut found.foreign }) += 1;
                    found.surplus.get_or_insert((line, piece, known.is_some()));
                }
            }
        }
        found.lost = left.values().sum();
        found.first_lost = expected.lines().find(|line| left.get(line).is_some_and(|count| *count > 0));
        found
    }

    /// A sentence about the first line that is not exact. `place` says where a piece is, and `fate` what became of a lost line.
    pub fn witness(&self, place: impl Fn(P) -> String, fate: impl Fn(&str) -> String) -> Option<String> {
        match (self.surplus, self.first_lost) {
            (Some((line, piece, true)), _) => Some(format!("`{line}` is duplicated {}", place(piece))),
            (Some((line, piece, false)), _) => {
                Some(format!("`{line}` is wrong {}: no run without faults produces this line", place(piece)))
            }
            (None, lost) => lost.map(|line| format!("`{line}` is lost{}", fate(line))),
        }
    }
}

impl<P> fmt::Display for Difference<'_, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} lost, {} duplicate, {} wrong", self.lost, self.doubled, self.foreign)
    }
}

/// Fails unless the named pieces together have exactly the expected lines.
pub fn verify_exact<'a>(expected: &'a str, pieces: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<()> {
    let difference = Difference::of(expected, pieces);
    match difference.witness(|name| format!("in {name}"), |_| String::new()) {
        Some(witness) => bail!("{witness} ({difference})"),
        None => Ok(()),
    }
}

/// What the file sink has written into a directory and its buckets.
#[derive(Debug, Default)]
pub struct Parts {
    /// The path below the directory and the text of each finished part, by path.
    pub finished: Vec<(String, String)>,
    /// Names of the parts that are not finished.
    pub hidden: Vec<String>,
}

impl Parts {
    /// Reads all finished parts.
    pub fn read(out: &Path) -> Result<Self> {
        let (mut parts, mut left) = (Self::default(), vec![out.to_owned()]);
        while let Some(directory) = left.pop() {
            for entry in fs::read_dir(&directory).with_context(|| format!("cannot list {}", directory.display()))? {
                let path = entry?.path();
                match path.file_name().unwrap_or_default().to_string_lossy() {
                    _ if path.is_dir() => left.push(path.clone()),
                    // The sink's mark of its directory is no part.
                    name if name.starts_with(".perennial-sink-") => {}
                    name if name.starts_with('.') => parts.hidden.push(name.into_owned()),
                    _ => {
                        parts.finished.push((path.strip_prefix(out)?.display().to_string(), fs::read_to_string(&path)?))
                    }
                }
            }
        }
        parts.finished.sort();
        Ok(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_is_not_exact_is_named() {
        for (second, expect) in [
            ("b\nc", ""),
            ("c", "`b` is lost (1 lost, 0 duplicate, 0 wrong)"),
            ("c\nb\na\nb", "`a` is duplicated in two (0 lost, 2 duplicate, 0 wrong)"),
            ("b\nx", "`x` is wrong in two: no run without faults produces this line (1 lost, 0 duplicate, 1 wrong)"),
        ] {
            let verified = verify_exact("a\nb\nb\nc\n", [("one", "b\na\n"), ("two", second)]);
            assert_eq!(verified.err().map(|error| error.to_string()).unwrap_or_default(), expect);
        }
    }
}
