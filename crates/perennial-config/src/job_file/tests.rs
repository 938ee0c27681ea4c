use super::*;

fn parse(text: &str) -> Result<JobFile, JobFileError> {
    JobFile::parse("job.yaml", text.as_bytes())
}

#[test]
fn our_fields_and_those_of_flinks_operator_mean_the_same() {
    let ours = "
name: orders
artifact: bin/orders
entry: totals
arguments: [--factor, 1.20, '', 'a,b', no, 007, 12e4567]
parallelism: 4
options:
  execution.checkpointing: {interval: 5s}
upgrade-mode: stateless
state: suspended
initial-savepoint: /s/1
allow-non-restored-state: true
";
    let flinks = "
apiVersion: flink.apache.org/v1beta1
kind: FlinkSessionJob
metadata: {name: orders, labels: {name: other}}
spec:
  deploymentName: session
  flinkConfiguration: {execution.checkpointing.interval: 5s}
  job:
    jarURI: bin/orders
    entryClass: totals
    args: ['--factor', '1.20', '', 'a,b', 'no', '007', '12e4567']
    parallelism: '4'
    upgradeMode: stateless
    state: suspended
    initialSavepointPath: /s/1
    allowNonRestoredState: true
";
    for text in [ours, flinks] {
        let file = parse(text).unwrap();
        assert_eq!([file.name, file.artifact, file.entry.unwrap()], ["orders", "bin/orders", "totals"]);
        assert_eq!(file.args, ["--factor", "1.20", "", "a,b", "no", "007", "12e4567"]);
        assert_eq!(file.parallelism, NonZeroU32::new(4));
        assert_eq!(file.options.overrides()["execution.checkpointing.interval"], "5s");
        assert_eq!(file.warnings.len(), usize::from(text == flinks), "only `deploymentName` is ignored");
        assert_eq!(file.upgrade_mode, UpgradeMode::Stateless);
        assert_eq!(file.initial_savepoint.as_deref(), Some("/s/1"));
        assert_eq!(file.state, DeploymentState::Suspended);
        assert!(file.allow_non_restored_state);
    }
}

#[test]
fn each_mistake_has_its_line_and_a_suggestion() {
    for (text, line, expected) in [
        ("paralelism: 2", 3, "did you mean `parallelism`?"),
        ("xyz: 2", 3, "the valid fields are name, artifact"),
        ("options:\npipeline.name: a", 4, "indent the line below `options:`"),
        ("parallelism: 0", 3, "at least 1"),
        ("parallelism: [2]", 3, "a whole number"),
        ("args: --password hunter2", 3, "a list of strings"),
        ("args: [{password: hunter2}]", 3, "a list of strings"),
        ("options: [a]", 3, "`key: value` lines"),
        ("upgradeMode: last_state", 3, "`last-state`"),
        ("state: paused", 3, "`suspended`"),
        ("timeout: 300", 3, "at least `1 s`"),
        ("name: b", 3, "already set in line 1"),
        ("jarURI: b", 3, "already set in line 2"),
        ("options:\n  pipeline.name: a\n  pipeline: {name: b}", 5, "already set in line 4"),
        ("options:\n  restart-strategy: none\n  restart-strategy.type: none", 5, "already set in line 4"),
        ("options:\n  job.autoscaler.enable: true", 4, "did you mean `job.autoscaler.enabled`?"),
        ("options:\n  execution.checkpointing.intervall: 1s", 4, "did you mean `execution.checkpointing.interval`?"),
        ("options:\n  execution.checkpointing.interval: soon", 4, "a duration"),
        ("options:\n  s3.secret-key: hunter2: x", 4, "not valid YAML"),
    ] {
        let error = parse(&format!("name: a\nartifact: a\n{text}\n")).unwrap_err().to_string();
        assert!(error.contains(&format!("job.yaml:{line}")) && error.contains(expected), "{text}: {error}");
        assert!(!error.contains("hunter2") && !error.contains('\n'), "{error}");
    }
}

#[test]
fn all_mistakes_are_listed_together() {
    assert_eq!(parse("").unwrap_err().mistakes.len(), 2);
    let error = parse("name: a/b\nstat: running\n").unwrap_err();
    assert!(matches!(error.mistakes[..], [Mistake::Value { .. }, Mistake::Unknown { .. }, Mistake::Missing { .. }]));
}

#[test]
fn files_from_windows_are_read() {
    for mark in ["", "\u{feff}"] {
        let text = format!("{mark}name: a\r\nartifact: größe\r\nparallelism: 12\r\nargs:\r\n");
        let utf16 = |to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>();
        for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            let file = JobFile::parse("job.yaml", &bytes);
            if mark.is_empty() && bytes != text.as_bytes() {
                assert!(file.unwrap_err().to_string().contains("with a byte order mark"));
                continue;
            }
            let file = file.unwrap();
            assert_eq!((file.artifact.as_str(), file.parallelism), ("größe", NonZeroU32::new(12)));
            assert_eq!(file.origin(Field::Parallelism).to_string(), "job.yaml:3");
        }
    }
    let latin1 = JobFile::parse("job.yaml", b"name: a\nartifact: gr\xf6\xdfe\n").unwrap_err();
    assert!(latin1.to_string().starts_with("job.yaml:2: the text is not UTF-8"), "{latin1}");
}

#[test]
fn a_carriage_return_ends_a_comment() {
    assert_eq!(JobFile::parse("job.yaml", b"# orders\rname: a\rartifact: b\r").unwrap().artifact, "b");
}

#[test]
fn a_script_replaces_the_entry_and_arguments() {
    assert_eq!(parse("name: a\nsql: a.sql").unwrap().sql.as_deref(), Some("a.sql"));
    assert_eq!(parse("name: a\nsql: a.sql\njarURI: job").unwrap().artifact, "job");
    for (line, key) in [("entry: sql", "entry"), ("args: [x]", "arguments")] {
        let error = parse(&format!("name: a\nsql: a.sql\n{line}")).unwrap_err().to_string();
        assert!(error.starts_with(&format!("job.yaml:3: `{key}` cannot be combined with `sql`")), "{error}");
    }
}
