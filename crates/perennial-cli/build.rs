//! Tells the binary `perennial` its commit, gives it the sources that jobs are compiled from, and packs what the loader has to relocate in it.
//!
//! A position-independent Rust program has one relocation for each pointer in its vtables and tables, of 24 bytes each, and the loader
//! reads them all: as many megabytes stay resident in every process as there are, also in one that does nothing. Packed (`DT_RELR`)
//! they are a bit each. C libraries before glibc 2.36 do not know that form, so the C library here decides.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;

/// Digits of a commit that tell it from all others.
const COMMIT_DIGITS: usize = 12;

/// The crates that a job is compiled from. `perennial new` writes them into the directory `perennial` of the job.
const OF_JOBS: [&str; 18] = [
    "perennial",
    "perennial-base",
    "perennial-config",
    "perennial-connectors",
    "perennial-coordination",
    "perennial-derive",
    "perennial-exchange",
    "perennial-formats",
    "perennial-kafka",
    "perennial-rpc",
    "perennial-runtime",
    "perennial-security",
    "perennial-sql",
    "perennial-sql-expr",
    "perennial-sql-planner",
    "perennial-state",
    "perennial-storage",
    "perennial-types",
];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    pack_sources()?;
    println!("cargo::rustc-env=PERENNIAL_COMMIT={}", packaged_commit().or_else(commit).unwrap_or_default());
    // Each submission hashes and copies this program several times, and symbols are a large part of it.
    println!("cargo::rustc-link-arg-bin=perennial-test-artifact=-s");
    println!("cargo::rustc-link-arg-bin=perennial-test-functions=-s");
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let is_native = variable("TARGET") == variable("HOST") && variable("CARGO_CFG_TARGET_ENV") == "gnu";
    if is_native && glibc().is_some_and(|version| version >= (2, 36)) {
        // Linkers that do not know it say so and go on.
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    Ok(())
}

/// Writes the sources of the crates of jobs to one compressed file, with the versions of all that they need: before each file a line with its
/// path in the job and its length. Where this crate was unpacked alone there are none, and the file is empty.
fn pack_sources() -> io::Result<()> {
    let file = Path::new(&std::env::var_os("OUT_DIR").unwrap_or_default()).join("sources.gz");
    let file = File::create(file)?;
    let root = Path::new("../..");
    if !root.join("crates").join(OF_JOBS[0]).is_dir() {
        return Ok(());
    }
    let mut packed = GzEncoder::new(file, Compression::default());
    let manifest = fs::read_to_string(root.join("Cargo.toml"))?;
    let shared = manifest.split_once("[workspace.package]").and_then(|(_, rest)| rest.split_once("[profile.dev]"));
    let shared = shared.map_or("", |(shared, _)| shared.trim_end());
    let head = "[workspace]\nresolver = \"3\"\nmembers = [\"crates/*\"]\n\n[workspace.package]";
    pack(&mut packed, "perennial/Cargo.toml", format!("{head}{shared}\n").as_bytes())?;
    for (name, path) in [("LICENSE", "perennial/LICENSE"), ("Cargo.lock", "Cargo.lock")] {
        pack(&mut packed, path, &fs::read(root.join(name))?)?;
    }
    println!("cargo::rerun-if-changed={}", root.join("Cargo.lock").display());
    println!("cargo::rerun-if-changed={}", root.join("Cargo.toml").display());
    for name in OF_JOBS {
        let directory = Path::new("crates").join(name);
        let manifest = fs::read_to_string(root.join(&directory).join("Cargo.toml"))?;
        // Their tests stay here, and so do the manifest's last sections: they name tests and crates that are not shipped.
        let manifest = manifest.split("\n[dev-dependencies]").next().unwrap_or_default();
        let manifest = manifest.split("\n[[").next().unwrap_or_default();
        pack(&mut packed, &format!("perennial/crates/{name}/Cargo.toml"), manifest.as_bytes())?;
        pack_all(&mut packed, root, &directory.join("src"))?;
        println!("cargo::rerun-if-changed={}", root.join(directory).display());
    }
    packed.finish().map(drop)
}

fn pack_all(packed: &mut impl Write, root: &Path, directory: &Path) -> io::Result<()> {
    let mut names: Vec<_> =
        fs::read_dir(root.join(directory))?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
    names.sort();
    for name in names.iter().filter(|name| !["tests", "tests.rs"].map(OsStr::new).contains(&name.as_os_str())) {
        let path = directory.join(name);
        if root.join(&path).is_dir() {
            pack_all(packed, root, &path)?;
        } else {
            pack(packed, &format!("perennial/{}", path.display()), &fs::read(root.join(&path))?)?;
        }
    }
    Ok(())
}

fn pack(packed: &mut impl Write, path: &str, content: &[u8]) -> io::Result<()> {
    writeln!(packed, "{path} {}", content.len())?;
    packed.write_all(content)
}

/// The commit that `cargo package` has noted in a package.
fn packaged_commit() -> Option<String> {
    let info = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, behind) = info.split_once("\"sha1\": \"")?;
    Some(behind.get(..COMMIT_DIGITS)?.to_owned())
}

/// The commit of the checkout that this crate lies in. Each new commit runs this again.
fn commit() -> Option<String> {
    let short = format!("--short={COMMIT_DIGITS}");
    let output =
        Command::new("git").args(["rev-parse", "--show-prefix", "--git-path", "logs/HEAD", &short, "HEAD"]).output();
    let output = String::from_utf8(output.ok()?.stdout).ok()?;
    let mut lines = output.lines();
    // Sources without a history may have been unpacked in the repository of another project.
    let is_ours = lines.next()? == "crates/perennial-cli/";
    let (log, commit) = (lines.next()?, lines.next()?);
    if std::path::Path::new(log).exists() {
        println!("cargo::rerun-if-changed={log}");
    }
    is_ours.then(|| commit.to_owned())
}

/// The version of this machine's C library.
fn glibc() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let (major, minor) = std::str::from_utf8(&output.stdout).ok()?.trim().strip_prefix("glibc ")?.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}
