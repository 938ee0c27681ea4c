//! The top level of the repository is fixed, and the image's build stage knows the workspace.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::root;

/// Everything but dotfiles.
const TOP_LEVEL: [&str; 12] = [
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
    "chaos",
    "crates",
    "deploy",
    "docs",
    "proto",
    "tests",
];

/// The tracked entries of `root`. A source archive has no index, so there it is all entries but build directories.
fn entries(root: &Path) -> Result<BTreeSet<String>> {
    if root.join(".git").exists() {
        let listed = Command::new("git").arg("-C").arg(root).args(["ls-files", "-z"]).output()?;
        ensure!(listed.status.success(), "git ls-files failed: {}", String::from_utf8_lossy(&listed.stderr));
        let paths = String::from_utf8(listed.stdout)?;
        return Ok(paths.split_terminator('\0').filter_map(|path| path.split('/').next()).map(str::to_owned).collect());
    }
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(root)? {
        names.insert(entry?.file_name().display().to_string());
    }
    names.retain(|name| name != "target" && !name.starts_with("target-"));
    Ok(names)
}

#[test]
fn the_top_level_has_the_required_entries_and_no_others() -> Result<()> {
    let mut found = entries(&root())?;
    found.retain(|name| !name.starts_with('.'));
    assert_eq!(found, BTreeSet::from(TOP_LEVEL.map(str::to_owned)));
    Ok(())
}

/// Cargo reads the manifest of every member, also of those that it does not build.
#[test]
fn the_build_stage_of_the_image_copies_each_member_of_the_workspace() -> Result<()> {
    let manifest = fs::read_to_string(root().join("Cargo.toml"))?;
    let members = manifest.lines().find_map(|line| line.strip_prefix("members = ")).context("there are no members")?;
    let dockerfile = fs::read_to_string(root().join("deploy/docker/Dockerfile.source"))?;
    let copied = Vec::from_iter(dockerfile.lines().filter_map(|line| line.strip_prefix("COPY ")?.split(' ').next()));
    for member in serde_json::from_str::<Vec<String>>(members)? {
        let manifest = Path::new(&member).join("Cargo.toml");
        ensure!(copied.iter().any(|source| manifest.starts_with(source)), "Dockerfile.source lacks {member}");
    }
    Ok(())
}
