//! The README beside this program names every run there is.

use std::process::Command;

#[test]
fn the_readme_names_each_run() {
    let help = Command::new(env!("CARGO_BIN_EXE_perennial-stress")).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let runs = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // Longer descriptions go on in the next line, further in.
    let names = runs.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let runs: Vec<_> = names.filter(|name| !name.is_empty() && *name != "help").collect();
    assert!(runs.contains(&"kills"), "{help}");

    let readme = include_str!("../../README.md");
    let named: Vec<_> = readme.split(|c: char| !c.is_alphanumeric() && c != '-').collect();
    let missing: Vec<_> = runs.iter().filter(|run| !named.contains(run)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
