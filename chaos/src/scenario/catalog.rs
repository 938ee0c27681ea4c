//! Where scenarios come from: the binary, files, and faults on the command line.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::{Scenario, Tier};
use crate::sql::is_script;

/// Name and text of each file in `scenarios/`.
pub(crate) const BUILT_IN: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// The scenarios that a word of the command line stands for.
pub(crate) fn find(word: &str) -> Result<Vec<Scenario>> {
    let mut found = Vec::new();
    for (name, text) in BUILT_IN.iter().filter(|(name, _)| [*name, "quick", "all"].contains(&word)) {
        let scenario = Scenario::parse(name, text)?;
        if matches!((word, scenario.file.tier), ("quick", Tier::Quick) | ("all", Tier::Quick | Tier::All))
            || *name == word
        {
            found.push(scenario);
        }
    }
    let path = Path::new(word);
    if !found.is_empty() {
        return Ok(found);
    } else if !path.is_dir() {
        ensure!(!is_script(path), "`{word}` is a SQL script, not a scenario; test it with `--job {word}`");
        ensure!(path.exists(), "`{word}` is neither a file nor a built-in scenario{}", suggestion(word));
        return Ok(vec![read(path)?]);
    }
    let mut paths = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml"));
    ensure!(!paths.is_empty(), "the directory {word} has no files that end in .yaml");
    paths.sort();
    paths.iter().map(|path| read(path)).collect()
}

fn suggestion(word: &str) -> String {
    let names = BUILT_IN.iter().map(|(name, _)| *name).chain(["quick", "all"]);
    let nearest = names.map(|name| (strsim::damerau_levenshtein(name, word), name)).min();
    let similar = nearest.filter(|(distance, name)| *distance <= name.len() / 3);
    similar.map(|(_, name)| format!("; did you mean `{name}`?")).unwrap_or_default()
}

fn read(path: &Path) -> Result<Scenario> {
    let text =
        perennial_commands::settings::read_text(path).with_context(|| format!("cannot read {}", path.display()))?;
    Scenario::parse(&path.file_stem().unwrap_or_default().to_string_lossy(), &text)
}

/// A scenario that injects one fault after the other. The cluster recovers from each before the next.
pub(crate) fn of_faults(faults: &[String]) -> Result<Scenario> {
    let mut text = "about: Faults given with --fault\nsteps:\n".to_owned();
    for fault in faults {
        text += &format!("  - {}\n  - heal\n  - wait 2 checkpoints\n", serde_json::to_string(fault)?);
    }
    Scenario::parse("faults", &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_and_a_script_get_a_suggestion() {
        for (word, end) in
            [("leader-kiled", "did you mean `leader-killed`?"), ("mine.sql", "`--job mine.sql`"), ("xyz", "scenario")]
        {
            assert!(find(word).unwrap_err().to_string().ends_with(end), "{word}");
        }
    }

    #[test]
    fn a_file_from_windows_is_read() {
        let text = "\u{feff}about: größe\r\nsteps: [heal]\r\n";
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            fs::write(file.path(), bytes).unwrap();
            assert_eq!(read(file.path()).unwrap().file.about, "größe");
        }
    }

    #[test]
    fn built_in_scenarios_are_valid_and_in_the_manual() {
        let manual = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/README.md")).unwrap();
        for (name, _) in BUILT_IN {
            assert_eq!(find(name).unwrap().len(), 1);
            assert!(manual.contains(&format!("| `{name}` |")), "the manual lacks {name}");
        }
        assert!(find("quick").unwrap().len() >= 12 && find("all").unwrap().len() >= 35);
    }

    #[test]
    fn every_planted_bug_has_a_scenario() {
        let scenarios: Vec<Scenario> = find("all").unwrap();
        let mut found: Vec<&str> =
            scenarios.iter().flat_map(|scenario| &scenario.file.finds).map(String::as_str).collect();
        let source =
            fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/perennial-types/src/planted.rs"))
                .unwrap();
        let variants = source.lines().skip_while(|line| *line != "pub enum Bug {").take_while(|line| *line != "}");
        let mut planted: Vec<&str> = variants.filter_map(|line| line.trim().strip_suffix(',')).collect();
        found.sort_unstable();
        planted.sort_unstable();
        assert_eq!(found, planted);
    }
}
