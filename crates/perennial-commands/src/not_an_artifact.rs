//! Files that users mistake for a job's executable, and what to do with each.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::failure::{Exit, Failure};

const LANGUAGES: &str = "write the job in SQL (perennial sql FILE) or in Rust (perennial new NAME)";

/// The error for a file that is recognizably not a program.
pub(crate) fn explain(path: &Path) -> Option<Failure> {
    let mut start = Vec::new();
    File::open(path).and_then(|file| file.take(4).read_to_end(&mut start)).ok()?;
    let (name, extension) = (path.display(), path.extension().unwrap_or_default().to_ascii_lowercase());
    let (kind, hint) = match (start.as_slice(), extension.to_str()) {
        (b"\x7fELF", _) => return None,
        (b"PK\x03\x04", _) | (_, Some("jar")) => ("a JAR, and Perennial does not run Java", LANGUAGES.to_owned()),
        (_, Some("py")) => ("a Python script, and Perennial does not run PyFlink", LANGUAGES.to_owned()),
        (_, Some("sql")) => (
            "a SQL script, not an executable",
            format!("run it with perennial sql {name}; in a job file, name it with `sql:`"),
        ),
        (_, Some("yaml" | "yml")) => {
            ("a YAML file, not an executable", format!("apply a job file with perennial deploy {name}"))
        }
        ([b'#', b'!', ..], _) => return None,
        _ => ("not a Linux executable (ELF)", LANGUAGES.to_owned()),
    };
    Some(Failure::new(Exit::Failed, anyhow::anyhow!("{name} is {kind}")).hint(hint))
}

#[cfg(test)]
mod tests {
    use perennial_client::{ArtifactFileError, PrepareError};

    use super::*;

    #[test]
    fn the_hint_depends_on_the_kind_of_file_and_not_on_its_mode() {
        let directory = tempfile::tempdir().unwrap();
        for (name, content, expected) in [
            ("WordCount.jar", &b""[..], "is a JAR"),
            ("wordcount", b"PK\x03\x04", "is a JAR"),
            ("job.py", b"#!/usr/bin/env python", "PyFlink"),
            ("job.SQL", b"SELECT 1", "hint: run it with perennial sql "),
            ("job.yaml", b"name: a", "perennial deploy "),
            ("notes", b"text", "is not a Linux executable"),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, content).unwrap();
            for error in
                [ArtifactFileError::NotExecutable { path: path.clone() }, ArtifactFileError::NotAProgram { path }]
            {
                let text = Failure::from(PrepareError::File(error)).to_string();
                assert!(text.contains(expected) && !text.contains("chmod"), "{text}");
            }
        }
        let path = directory.path().join("job");
        std::fs::write(&path, b"\x7fELF").unwrap();
        let failure = Failure::from(PrepareError::File(ArtifactFileError::NotExecutable { path }));
        assert!(failure.to_string().contains("chmod +x"), "{failure}");
    }
}
