//! `new`: a crate to begin a job with.

use std::fs;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use flate2::read::GzDecoder;

use crate::args::New;
use crate::failure::{Exit, Failure};

/// Files of the crate. In their texts `NAME`, `PERENNIAL` and `CONNECTORS` stand for its name and its dependencies.
const FILES: [(&str, &str); 7] = [
    ("Cargo.toml", include_str!("../../template/Cargo.toml.in")),
    ("README.md", include_str!("../../template/README.md")),
    ("compose.yaml", include_str!("../../template/compose.yaml")),
    ("src/lib.rs", include_str!("../../template/src/lib.rs")),
    ("src/main.rs", include_str!("../../template/src/main.rs")),
    ("tests/counts.rs", include_str!("../../template/tests/counts.rs")),
    (".gitignore", "/chaos-runs\n/target\n"),
];

/// The same for `--sql`, where `SQL_LIBRARY` stands for the dependency.
const SQL_FILES: [(&str, &str); 6] = [
    ("Cargo.toml", include_str!("../../template-sql/Cargo.toml.in")),
    ("README.md", include_str!("../../template-sql/README.md")),
    ("job.sql", include_str!("../../template-sql/job.sql")),
    ("job.yaml", include_str!("../../template-sql/job.yaml")),
    ("src/main.rs", include_str!("../../template-sql/src/main.rs")),
    (".gitignore", "/chaos-runs\n/target\n"),
];

/// Writes the crate with the sources that it is compiled from: whoever is given it has all that it needs.
pub(super) fn new(options: &New, sources: &[u8]) -> Result<Exit, Failure> {
    let name = options.path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if !is_crate_name(name) {
        let error = anyhow!("`{name}` is not a valid crate name");
        return Err(Failure::new(Exit::Usage, error).hint("use letters, digits, `-` and `_`, and start with a letter"));
    }
    let perennial = Dependencies::find(options.perennial.as_deref(), !sources.is_empty())?;
    match fs::create_dir(&options.path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            return Err(Failure::new(Exit::Refused, anyhow!("{} already exists", options.path.display())));
        }
        made => made.with_context(|| format!("cannot create {}", options.path.display()))?,
    }
    let (files, what, next) = match options.sql {
        true => (SQL_FILES.as_slice(), "a SQL job with functions in Rust", "run -- --file job.sql"),
        false => (FILES.as_slice(), "a job that reads from Kafka and writes to it", "test --release"),
    };
    for (path, text) in files {
        let is_rust = path.ends_with(".rs");
        let name = if is_rust { name.replace('-', "_") } else { name.to_owned() };
        let text = text.replace("NAME", &name);
        let text = text.replace("PERENNIAL", &perennial.of("perennial", &[]));
        let text = text.replace("CONNECTORS", &perennial.of("perennial-connectors", &["json", "kafka"]));
        let text = text.replace("SQL_LIBRARY", &perennial.of("perennial-sql", &[]));
        let path = options.path.join(path);
        let directory = path.parent().unwrap_or(Path::new("."));
        let written = fs::create_dir_all(directory).and_then(|()| fs::write(&path, text));
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    if matches!(perennial, Dependencies::Sources) {
        unpack(sources, &options.path).with_context(|| format!("cannot write {}", options.path.display()))?;
    }
    println!("{} is {what}. Next:\n", options.path.display());
    println!("  cd {}\n  cargo {next}\n\nIts README.md says how to run it.", options.path.display());
    Ok(Exit::Done)
}

fn is_crate_name(name: &str) -> bool {
    let allowed = |char: char| char.is_ascii_alphanumeric() || matches!(char, '-' | '_');
    name.starts_with(|first: char| first.is_ascii_alphabetic()) && name.chars().all(allowed)
}

/// Writes packed sources: before each file there is a line with its path and length.
fn unpack(sources: &[u8], directory: &Path) -> io::Result<()> {
    let mut sources = BufReader::new(GzDecoder::new(sources));
    let mut head = String::new();
    while sources.read_line(&mut head)? > 0 {
        let (path, length) = head.trim_end().rsplit_once(' ').ok_or(ErrorKind::InvalidData)?;
        let length = length.parse().map_err(|_| ErrorKind::InvalidData)?;
        let (path, mut content) = (directory.join(path), Vec::new());
        sources.by_ref().take(length).read_to_end(&mut content)?;
        fs::create_dir_all(path.parent().unwrap_or(directory))?;
        fs::write(path, content)?;
        head.clear();
    }
    Ok(())
}

/// Where the job's dependencies come from.
enum Dependencies {
    /// From its own directory `perennial`.
    Sources,
    Repository(String),
    Checkout(PathBuf),
}

impl Dependencies {
    /// The repository or checkout that was named, else the sources that this program brings.
    fn find(named: Option<&str>, has_sources: bool) -> Result<Self, Failure> {
        let Some(named) = named else {
            let none =
                || Failure::new(Exit::Usage, anyhow!("this binary was built without the bundled library sources"));
            let hint = "specify Perennial's repository or a checkout of it: --perennial URL";
            return has_sources.then_some(Self::Sources).ok_or_else(|| none().hint(hint));
        };
        let crates = fs::canonicalize(Path::new(named).join("crates")).ok();
        Ok(match crates.filter(|crates| crates.join("perennial").is_dir()) {
            Some(crates) => Self::Checkout(crates),
            None => Self::Repository(named.to_owned()),
        })
    }

    fn of(&self, name: &str, features: &[&str]) -> String {
        let (key, place) = match self {
            Self::Sources => ("path", format!("perennial/crates/{name}")),
            Self::Repository(url) => ("git", url.clone()),
            Self::Checkout(crates) => ("path", crates.join(name).display().to_string()),
        };
        let features = if features.is_empty() { String::new() } else { format!(", features = {features:?}") };
        format!("{{ {key} = {place:?}{features} }}")
    }
}
