//! From a job file to the spec that the cluster stores.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, anyhow};
use perennial_client::{PrepareError, Prepared, RoleError};
use perennial_config::job_file::{Field, JobFile};
use perennial_types::config::{Origin, options};
use perennial_types::deployment::DeploymentSpec;
use perennial_types::{Configuration, PlanRequest, WarningKind, local_path};

use crate::command::jars::{self, Jars};
use crate::command::sql;
use crate::failure::{Exit, Failure};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Parses a job file and makes its paths absolute.
pub(super) fn read(path: &Path, client: &Configuration) -> Result<JobFile, Failure> {
    let name = path.display().to_string();
    let usage =
        |error| Failure::of_file(Exit::Usage, error).hint("specify a YAML file with `name`, and `artifact` or `sql`");
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.with_context(|| format!("cannot read {name}")).map_err(usage)? as u64 > FILE_BYTES_MAX {
        return Err(usage(anyhow!("{name} is larger than 1 MiB, so it is not a job file")));
    }
    let mut file = JobFile::parse(&name, &bytes).map_err(|error| {
        if path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("sql")) {
            let hint = format!("deploy a YAML file with the lines `name: NAME` and `sql: {name}`");
            return Failure::new(Exit::Usage, anyhow!("{name} is a SQL script, not a job file")).hint(hint);
        }
        Failure::new(Exit::Usage, error).hint("nothing was changed; fix the file and run the command again")
    })?;
    file.warnings.iter().for_each(|warning| WarningKind::NoEffect.warning(warning).print());
    apply_flags(&mut file, client)?;
    file.initial_savepoint = file.initial_savepoint.take().or(file.options.get(&options::STATE_RECOVERY_PATH));
    file.allow_non_restored_state |= file.options.get(&options::STATE_RECOVERY_IGNORE_UNCLAIMED);

    let mut directory = std::path::absolute(path).with_context(|| format!("`{name}` is not a valid path"))?;
    directory.pop();
    if let Some(script) = &file.sql {
        let name = jars::file_name(script).map_err(|failure| failure.at(file.origin(Field::Sql)))?;
        if file.artifact.is_empty() {
            file.artifact = sql::executable()?.display().to_string();
        }
        (file.entry, file.args) = (Some(sql::JOB.to_owned()), vec!["--file".to_owned(), name]);
    }
    let locations = [&mut file.artifact].into_iter().chain(&mut file.sql).chain(&mut file.files);
    for location in locations.chain(&mut file.initial_savepoint) {
        if let Some(local) = location.strip_prefix("local://").or(local_path(location).ok()) {
            *location = directory.join(local).display().to_string();
        }
    }
    let script = file.sql.iter().map(|location| (Field::Sql, location));
    let attached = script.chain(file.files.iter().map(|location| (Field::Files, location)));
    for (field, location) in [(Field::Artifact, &file.artifact)].into_iter().chain(attached) {
        Jars::new(std::slice::from_ref(location), &[]).map_err(|failure| failure.at(file.origin(field)))?;
        // Only a read fails for a directory.
        if let Ok(Err(error)) = local_path(location).map(|path| File::open(path).and_then(|mut it| it.read(&mut [0]))) {
            let error = anyhow!("{}: cannot read {location}: {error}", file.origin(field));
            let build = if field == Field::Artifact { "build the artifact first, or " } else { "" };
            let hint = format!("{build}correct the path; it is relative to the job file");
            return Err(Failure::new(Exit::Usage, error).hint(hint));
        }
    }
    Ok(file)
}

/// Assembles the artifact in `scratch` and plans its job. An error names the line that probably caused it.
pub(super) async fn prepare(file: &JobFile, scratch: &Path, config: &Configuration) -> Result<Prepared, Failure> {
    let locations: Vec<String> = [&file.artifact].into_iter().chain(&file.sql).chain(&file.files).cloned().collect();
    let jars = Jars::new(&locations, &[]).map_err(|failure| failure.at(file.origin(Field::Files)))?;
    let artifact = jars.artifact(scratch, config).await.map_err(|error| {
        Failure::new(Exit::Usage, error).hint(
            "nothing was changed; check `artifact` and `files` in \
            the job file",
        )
    })?;
    let timeout = config.get(&options::JOBMANAGER_PLAN_TIMEOUT);
    Prepared::new(&artifact, request(file), timeout).await.map_err(|error| match error {
        PrepareError::UnknownJob { jobs, .. } | PrepareError::AmbiguousJob { jobs, .. } => {
            Failure::new(Exit::Usage, anyhow!("`entry` must name a job of the artifact (the job's executable)"))
                .at(file.origin(Field::Entry))
                .hint(format!("the artifact's jobs are: {}", jobs.join(", ")))
        }
        PrepareError::Role(RoleError::Failed { .. }) if file.sql.is_some() => Failure::new(Exit::Usage, error)
            .at(file.origin(Field::Sql))
            .hint("nothing was changed; fix the script and run the command again"),
        PrepareError::Role(RoleError::Failed { .. }) => Failure::new(Exit::Usage, error)
            .at(file.origin(Field::Args))
            .hint("nothing was changed; check `arguments` and `options` in the job file"),
        _ => Failure::from(error).at(file.origin(Field::Artifact)),
    })
}

/// Unlike `run`, it ignores the client's configuration file and environment: a job file must mean the same on every machine.
fn apply_flags(file: &mut JobFile, client: &Configuration) -> anyhow::Result<()> {
    let of_jobs = client.of_jobs();
    for (option, value, origin) in client.effective() {
        if matches!(origin, Origin::Flag(_)) && of_jobs.contains_key(option.key) {
            file.options.set(option.key, value, origin.clone())?;
        }
    }
    Ok(())
}

fn request(file: &JobFile) -> PlanRequest {
    let mut config = file.options.overrides();
    config.retain(|key, value| perennial_config::translated(key, value).is_some());
    config.entry(options::PIPELINE_NAME.key.to_owned()).or_insert_with(|| file.name.clone());
    config.extend(file.parallelism.map(|count| (options::PARALLELISM_DEFAULT.key.to_owned(), count.to_string())));
    // The spec has fields for these, and editing them must not restart the job.
    config.remove(options::STATE_RECOVERY_PATH.key);
    config.remove(options::STATE_RECOVERY_IGNORE_UNCLAIMED.key);
    PlanRequest { job: file.entry.clone(), args: file.args.clone(), config }
}

pub(super) fn of(file: &JobFile, prepared: &Prepared) -> DeploymentSpec {
    let mut spec =
        DeploymentSpec::new(prepared.artifact.digest(), prepared.request.clone(), prepared.plan.graph.clone());
    spec.state = file.state;
    spec.upgrade_mode = file.upgrade_mode;
    spec.initial_savepoint.clone_from(&file.initial_savepoint);
    spec.allow_non_restored_state = file.allow_non_restored_state;
    spec.timeout = file.timeout.unwrap_or(spec.timeout);
    spec
}

#[cfg(test)]
mod tests {
    use perennial_config::Loader;

    use super::*;

    fn flags(flags: &[&str]) -> Configuration {
        let mut loader = Loader::new();
        loader.file("config.yaml", "restart-strategy.type: none");
        flags.iter().for_each(|flag| loader.flag(flag));
        loader.finish().unwrap().config
    }

    #[test]
    fn paths_are_relative_to_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let text = "name: a\nartifact: job\nfiles: [rules, 's3://bucket/more']\ninitial-savepoint: saved\n";
        std::fs::write(path("job.yaml"), text).unwrap();
        for (missing, line) in [("job", 2), ("rules", 3)] {
            let reason = read(&path("job.yaml"), &flags(&[])).unwrap_err().reason();
            assert!(reason.contains(&format!("job.yaml:{line}: cannot read {}:", path(missing).display())), "{reason}");
            std::fs::write(path(missing), "").unwrap();
        }
        let file = read(&path("job.yaml"), &flags(&[])).unwrap();
        assert_eq!(file.files[1], "s3://bucket/more");
        assert_eq!(file.initial_savepoint.as_deref(), path("saved").to_str());
    }

    #[test]
    fn only_the_file_and_flags_with_job_options_define_the_job() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let text =
            "name: a\nartifact: s3://bucket/job\nparallelism: 3\noptions: {execution.checkpointing.interval: 1s}\n";
        std::fs::write(&path, text).unwrap();
        let client =
            flags(&["client.timeout=5s", "execution.checkpointing.interval=2s", "execution.savepoint.path=/s/1"]);
        let file = read(path.path(), &client).unwrap();
        let options: Vec<String> = request(&file).config.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(options, ["execution.checkpointing.interval=2s", "parallelism.default=3", "pipeline.name=a"]);
        assert_eq!(file.initial_savepoint.as_deref(), Some("/s/1"));
    }

    #[test]
    fn a_script_is_the_sql_job_of_this_executable() {
        let directory = tempfile::tempdir().unwrap();
        let (path, script) = (directory.path().join("job.yaml"), directory.path().join("revenue.sql"));
        std::fs::write(&path, "name: a\nsql: ./revenue.sql\n").unwrap();
        let failure = read(&path, &flags(&[])).unwrap_err();
        assert!(failure.reason().contains("job.yaml:2: cannot read"), "{failure}");
        std::fs::write(&script, "").unwrap();
        let file = read(&path, &flags(&[])).unwrap();
        assert_eq!(Path::new(&file.artifact), std::env::current_exe().unwrap());
        assert_eq!(file.sql.as_deref().map(Path::new), Some(script.as_path()));
        let request = request(&file);
        assert_eq!((request.job.as_deref(), request.args.join(" ").as_str()), (Some("sql"), "--file revenue.sql"));
    }
}
