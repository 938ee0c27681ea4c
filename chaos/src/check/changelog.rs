//! Turns the changes of a SQL job into its final rows. Intermediate rows depend on timing, so they are not compared.
//!
//! `+ROW` adds a row and `-ROW` removes an equal one. `=KEY<tab>ROW` sets the row of a key and `!KEY` deletes it.

use std::collections::HashMap;

/// Each row that remains, with its line break and the piece that wrote it. A retraction without a row stays, as a wrong result.
pub(super) fn apply<'a, P: Copy>(pieces: impl IntoIterator<Item = (P, &'a str)>) -> Vec<(P, &'a str)> {
    let mut rows = Vec::new();
    let mut retractions = Vec::new();
    let mut by_key = HashMap::new();
    let mut by_value = HashMap::<&str, Vec<usize>>::new();
    for (piece, line) in
        pieces.into_iter().flat_map(|(piece, text)| text.split_inclusive('\n').map(move |it| (piece, it)))
    {
        let (operation, rest) = line.split_at_checked(1).unwrap_or_default();
        let replaced = match (operation, rest.split_once('\t')) {
            ("+", _) => {
                by_value.entry(rest).or_default().push(rows.len());
                rows.push(Some((piece, rest)));
                None
            }
            ("=", Some((key, row))) => {
                rows.push(Some((piece, row)));
                by_key.insert(key, rows.len() - 1)
            }
            ("!", _) => by_key.remove(rest.trim_end_matches('\n')),
            _ => {
                retractions.push((piece, line, rest));
                None
            }
        };
        replaced.and_then(|index| rows.get_mut(index)?.take());
    }
    // Subtasks commit in any order, so a retraction may come before its row.
    for (piece, line, row) in retractions {
        if by_value.get_mut(row).and_then(Vec::pop).and_then(|index| rows.get_mut(index)?.take()).is_none() {
            rows.push(Some((piece, line)));
        }
    }
    rows.into_iter().flatten().collect()
}

/// The rows that remain, a line each.
pub(crate) fn final_rows(changes: &str) -> String {
    apply([((), changes)]).into_iter().map(|((), row)| row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_final_rows_remain() {
        for (changes, rows) in [
            ("+a;+a;+;+-1;", "a;a;;-1;"),
            ("+a,1;+a,1;-a,1;+a,2;", "a,1;a,2;"),
            ("-a;+a;+b;", "b;"),
            ("+a;-a;-a;", "-a;"),
            ("=1\tx,1;=2\ty,2;=1\tz\t,1;", "y,2;z\t,1;"),
            ("=1\tx,1;!1;!2;=2\ty,2;", "y,2;"),
        ] {
            assert_eq!(final_rows(&changes.replace(';', "\n")).replace('\n', ";"), rows, "{changes}");
        }
    }
}
