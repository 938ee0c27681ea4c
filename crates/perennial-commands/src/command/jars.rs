//! What `--jars` and `--files` name: the executable of a job, and files that the job finds by name on every machine.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use perennial_storage::StorageResolver;
use perennial_types::config::options;
use perennial_types::{ByteSize, Configuration, attach_files, local_path};

use super::fetch;
use crate::failure::{Exit, Failure};

/// Where a file is.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    Here(PathBuf),
    /// Fetched by the member that plans the job.
    Address(String),
}

/// A file and the name under which the job finds it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Jar {
    name: String,
    place: Place,
}

/// The files of a job, its executable first.
#[derive(Debug, PartialEq, Eq)]
pub struct Jars(Vec<Jar>);

fn usage(problem: impl Into<String>, hint: &str) -> Failure {
    Failure::new(Exit::Usage, anyhow::anyhow!(problem.into())).hint(hint)
}

impl Jar {
    fn new(named: &str) -> Result<Self, Failure> {
        let local = named.strip_prefix("local://").or(local_path(named).ok()).unwrap_or(named);
        let (place, path) = match local.split_once("://") {
            None => (Place::Here(PathBuf::from(local)), local),
            Some((scheme, rest)) => {
                if !["http", "https"].contains(&scheme) {
                    // Asks no server, but knows what cannot be reached.
                    let hint = "specify a local file, such as /opt/job, or an https:// address";
                    StorageResolver::default().open(&named.into()).map_err(|error| usage(error.to_string(), hint))?;
                }
                let path = rest.split_once('/').map_or("", |(_, path)| path);
                (Place::Address(named.to_owned()), path.split(['?', '#']).next().unwrap_or_default())
            }
        };
        let name = Path::new(path).file_name().and_then(|name| name.to_str());
        let name =
            name.ok_or_else(|| usage(format!("`{named}` has no file name"), "specify a file, not a directory"))?;
        Ok(Self { name: name.to_owned(), place })
    }
}

/// The name under which a job finds the file at this path or URL.
pub(super) fn file_name(location: &str) -> Result<String, Failure> {
    Jar::new(location).map(|jar| jar.name)
}

impl Jars {
    /// Those that were named, else those of the first directory that has any.
    pub fn new(named: &[String], directories: &[&Path]) -> Result<Self, Failure> {
        let named = if named.is_empty() { found(directories)? } else { named.to_vec() };
        Self::distinct(named.iter().map(|named| Jar::new(named)).collect::<Result<_, _>>()?)
    }

    /// A program that is here, and files behind it.
    pub fn of(program: &Path, files: &[String]) -> Result<Self, Failure> {
        let name = program.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let program = Jar { name, place: Place::Here(program.to_owned()) };
        let files = files.iter().map(|named| Jar::new(named));
        Self::distinct(std::iter::once(Ok(program)).chain(files).collect::<Result<_, _>>()?)
    }

    fn distinct(jars: Vec<Jar>) -> Result<Self, Failure> {
        let mut names = BTreeSet::new();
        match jars.iter().find(|jar| !names.insert(&jar.name)) {
            Some(Jar { name, .. }) => Err(usage(
                format!("two files are named `{name}`"),
                "the job opens its files by name, so rename one of them",
            )),
            None => Ok(Self(jars)),
        }
    }

    /// One artifact of them all. What is fetched and written for it is in `directory`.
    pub async fn artifact(&self, directory: &Path, config: &Configuration) -> Result<PathBuf> {
        // A program may have any name.
        let [fetched, made] = ["fetched", "made"].map(|name| directory.join(name));
        for directory in [&fetched, &made] {
            std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        }
        let mut files = Vec::new();
        for Jar { name, place } in &self.0 {
            let path = match place {
                Place::Here(path) => path.clone(),
                Place::Address(address) => {
                    let path = fetched.join(name);
                    fetch::file(address, &path, config).await?;
                    path
                }
            };
            files.push((name.clone(), path));
        }
        let (name, program) = files.remove(0);
        if files.is_empty() {
            return Ok(program);
        }
        let (artifact, bytes_max) = (made.join(name), config.get(&options::REST_MAX_CONTENT_LENGTH));
        perennial_base::spawn_blocking(move || join(&program, files, artifact, bytes_max)).await?
    }
}

/// Puts files behind a program.
fn join(program: &Path, files: Vec<(String, PathBuf)>, artifact: PathBuf, bytes_max: ByteSize) -> Result<PathBuf> {
    let mut bytes = 0;
    let mut open = |path: &Path| -> Result<File> {
        let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        let metadata = file.metadata()?;
        ensure!(metadata.is_file(), "{} is not a file", path.display());
        bytes += metadata.len();
        Ok(file)
    };
    let program = open(program)?;
    let files = files.into_iter().map(|(name, path)| Ok((name, open(&path)?))).collect::<Result<Vec<_>>>()?;
    let limit = options::REST_MAX_CONTENT_LENGTH.key;
    ensure!(bytes <= bytes_max.0, "the job's files total {bytes} bytes, more than the limit of {bytes_max} ({limit})");
    let written = File::options().write(true).create(true).truncate(true).mode(0o700).open(&artifact);
    let written = written.and_then(|mut written| attach_files(program, files, &mut written));
    written.with_context(|| format!("cannot write {}", artifact.display()))?;
    Ok(artifact)
}

/// The files of the first directory that has any. Of several the program is the one that may be executed.
fn found(directories: &[&Path]) -> Result<Vec<String>, Failure> {
    let Some(mut files) = directories.iter().map(|directory| files_in(directory)).find(|files| !files.is_empty())
    else {
        let problem = "no artifact (job executable) was found: --jars is not given, and /opt/perennial/usrlib has \
            no file";
        return Err(usage(problem, "name the job's executable with --jars FILE, or mount it in /opt/perennial/usrlib"));
    };
    files.sort();
    if let [_, _, ..] = files.as_slice() {
        let programs = files.iter().filter(|(is_data, _)| !is_data).count();
        if programs != 1 {
            let problem = format!(
                "the application directory has several files, and {programs} are executable; exactly one must be"
            );
            return Err(usage(
                problem,
                "name the job's executable with --jars FILE, followed by any other files it needs",
            ));
        }
    }
    Ok(files.into_iter().map(|(_, path)| path).collect())
}

/// Files of a directory, and whether they are no programs; none when it cannot be read.
fn files_in(directory: &Path) -> Vec<(bool, String)> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.filter_map(|entry| {
        let metadata = entry.path().metadata().ok().filter(|metadata| metadata.is_file())?;
        Some((metadata.permissions().mode() & 0o111 == 0, entry.path().into_os_string().into_string().ok()?))
    });
    files.collect()
}

#[cfg(test)]
mod tests {
    use perennial_types::attached_files;

    use super::*;

    fn jars(jars: &[&str], directories: &[&Path]) -> Result<Vec<Place>, String> {
        let jars: Vec<String> = jars.iter().map(|jar| (*jar).to_owned()).collect();
        let jars = Jars::new(&jars, directories).map_err(|failure| failure.to_string())?;
        Ok(jars.0.into_iter().map(|jar| jar.place).collect())
    }

    #[test]
    fn the_executable_is_the_first_one_named_or_the_only_one_there() {
        let (empty, full) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let directories = [Path::new("/no/such/directory"), empty.path(), full.path()];
        assert!(jars(&[], &directories).unwrap_err().contains("--jars FILE"));
        let [job, data] = ["job", "data"].map(|name| full.path().join(name));
        std::fs::write(&job, "").unwrap();
        std::fs::create_dir(full.path().join("directory")).unwrap();
        assert_eq!(jars(&[], &directories), Ok(vec![Place::Here(job.clone())]));
        std::fs::write(&data, "").unwrap();
        assert!(jars(&[], &directories).unwrap_err().contains("several files, and 0 are executable"));
        std::fs::set_permissions(&job, std::fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(jars(&[], &directories), Ok(vec![Place::Here(job), Place::Here(data)]));
        for named in ["/opt/job", "file:///opt/job", "local:///opt/job"] {
            let rules = "https://host/rules.csv?version=2";
            let both = vec![Place::Here(PathBuf::from("/opt/job")), Place::Address(rules.to_owned())];
            assert_eq!(jars(&[named, rules], &directories), Ok(both));
        }
    }

    #[test]
    fn what_cannot_be_a_file_of_a_job_is_refused_with_the_reason() {
        for (named, reason) in [
            (&["/opt/job", "http://host/a/job?version=2"][..], "two files are named `job`"),
            (&["https://host/"], "`https://host/` has no file name"),
            (&["https://host"], "has no file name"),
            (&["gs://bucket/job"], "unsupported storage scheme `gs`"),
        ] {
            let error = jars(named, &[]).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[tokio::test]
    async fn files_are_put_behind_the_program_unless_they_are_too_large_or_not_there() {
        let dir = tempfile::tempdir().unwrap();
        let [job, data, gone] = ["job", "data", "gone"].map(|name| dir.path().join(name).display().to_string());
        std::fs::write(&job, "the program").unwrap();
        std::fs::write(&data, "1,2,3").unwrap();
        let mut config = Configuration::new();
        let directory = dir.path().join("application");
        let both = Jars::new(&[job.clone(), data], &[]).unwrap();
        let artifact = both.artifact(&directory, &config).await.unwrap();
        assert_eq!(artifact, directory.join("made/job"));
        assert_eq!(artifact.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        let attached = attached_files(&mut File::open(&artifact).unwrap()).unwrap();
        assert!(matches!(attached.as_slice(), [file] if file.name == "data" && file.bytes == 5), "{attached:?}");
        for (named, reason) in [(&gone, "cannot read"), (&dir.path().display().to_string(), "is not a file")] {
            let jars = Jars::of(Path::new(&job), std::slice::from_ref(named)).unwrap();
            let refused = jars.artifact(&directory, &config).await.unwrap_err().to_string();
            assert!(refused.contains(named) && refused.contains(reason), "{refused}");
        }
        let flag = perennial_types::config::Origin::Flag("test".to_owned());
        config.set(options::REST_MAX_CONTENT_LENGTH.key, "15 b", flag).unwrap();
        let refused = both.artifact(&directory, &config).await.unwrap_err().to_string();
        assert!(refused.contains("total 16 bytes") && refused.contains("max-content-length"), "{refused}");
    }
}
