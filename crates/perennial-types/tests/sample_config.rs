//! `deploy/config.yaml` and `docs/configuration.md` list every option with its default and meaning, generated from the registry.

use std::path::Path;

use perennial_types::config::{AnyOption, options};

/// What the page says before it lists the options.
const INTRODUCTION: &str = include_str!("configuration.md");

/// Tables of the page, and what the keys in them begin with. The longest beginning decides.
const SUBJECTS: [(&str, &[&str]); 15] = [
    ("JobManagers", &["jobmanager.", "jobstore.", "execution.shutdown-on-application-finish"]),
    ("TaskManagers and executors", &["executor.", "taskmanager."]),
    ("Provisioning", &["resourcemanager.", "slotmanager."]),
    ("All processes", &["heartbeat.", "io.", "process."]),
    ("Jobs", &["execution.", "parallelism.", "pipeline.", "slot.", "task."]),
    ("Checkpoints and savepoints", &["execution.checkpointing.", "execution.state-recovery."]),
    ("Restarts after failures", &["restart-strategy."]),
    ("Autoscaling", &["job.autoscaler."]),
    ("S3", &["s3."]),
    ("REST and clients", &["client.", "rest.", "web."]),
    ("SQL gateway", &["sql-gateway."]),
    ("History server", &["historyserver."]),
    ("Security", &["security.", "taskmanager.data.ssl."]),
    ("Metrics", &["metrics."]),
    ("Logs and scripts", &["env.", "log."]),
];

/// Longest line of the sample.
const LINE_MAX: usize = 120;

fn sample() -> String {
    let mut text = String::from(
        "# Every option with its default. Uncomment what you change; the environment and -D override this file.\n\
         # Generated: UPDATE_DOCS=1 cargo test -p perennial-types --test sample_config\n",
    );
    for option in options::all() {
        let value = if option.default.is_empty() { "~" } else { option.default };
        text += &format!("\n{}# Takes {}.\n# {}: {value}\n", comment(option.doc), option.expected, option.key);
    }
    text
}

fn comment(text: &str) -> String {
    let mut lines = vec!["#".to_owned()];
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < LINE_MAX => *line += &format!(" {word}"),
            _ => lines.push(format!("# {word}")),
        }
    }
    lines.join("\n") + "\n"
}

fn page() -> String {
    let mut page = format!(
        "# Configuration\n\n\
         <!-- Generated: UPDATE_DOCS=1 cargo test -p perennial-types --test sample_config -->\n\n\
         {INTRODUCTION}"
    );
    for (subject, _) in SUBJECTS {
        page += &format!("\n### {subject}\n\n| Option | Default | Type | Description |\n| --- | --- | --- | --- |\n");
        page.extend(options::all().filter(|option| subject_of(option) == subject).map(row));
    }
    page + "\nNext: [installation](install.md), [security](security.md), [checkpoints](checkpoints.md).\n"
}

fn subject_of(option: &AnyOption) -> &'static str {
    let beginnings = SUBJECTS.iter().flat_map(|(subject, keys)| keys.iter().map(move |key| (key, *subject)));
    let (_, subject) = beginnings
        .filter(|(beginning, _)| option.key.starts_with(**beginning))
        .max_by_key(|(beginning, _)| beginning.len())
        .unwrap_or_else(|| panic!("no table has {}", option.key));
    subject
}

fn row(option: &AnyOption) -> String {
    let default = if option.default.is_empty() { String::new() } else { format!("`{}`", option.default) };
    // The page has examples of each form once.
    let form = option.expected.split(" such as ").next().unwrap_or_default().trim_end_matches(',');
    let cells = [&format!("`{}`", option.key), &default, form, option.doc].map(|cell| cell.replace('|', "\\|"));
    format!("| {} |\n", cells.join(" | "))
}

fn assert_generated(path: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, text).expect("a checkout can be written");
    }
    let written = std::fs::read_to_string(&path).expect("it is in the repository");
    assert_eq!(written, text, "run it with UPDATE_DOCS=1 and commit the file");
}

#[test]
fn the_sample_in_deploy_is_todays_registry() {
    assert_generated("deploy/config.yaml", &sample());
}

#[test]
fn the_page_of_options_is_todays_registry() {
    assert_generated("docs/configuration.md", &page());
}
