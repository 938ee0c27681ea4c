//! The file of `perennial deploy`. All mistakes are found in one pass, each with its line.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use perennial_types::config::{ConfigValue, Configuration, Origin};
use perennial_types::deployment::{DeploymentState, UpgradeMode, is_valid_name};
use serde_saphyr::Spanned;

use crate::yaml::{self, Node, Value, YamlError};
use crate::{LoadError, Loader, translated};

/// The desired state of a job. Paths are as they were written.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct JobFile {
    /// Identifies the deployment in the cluster.
    pub name: String,
    /// Path or URL of the executable. With `sql`, it is a program with functions, or empty.
    pub artifact: String,
    /// Path or URL of a SQL script, in place of `entry` and `args`.
    pub sql: Option<String>,
    /// Which job of the artifact.
    pub entry: Option<String>,
    /// Arguments of the job.
    pub args: Vec<String>,
    /// Paths or URLs of attached files.
    pub files: Vec<String>,
    /// Parallelism of operators that do not set their own.
    pub parallelism: Option<NonZeroU32>,
    /// Options of the job.
    pub options: Configuration,
    /// How state reaches the next version.
    pub upgrade_mode: UpgradeMode,
    /// Whether the job should run.
    pub state: DeploymentState,
    /// What the first version starts from.
    pub initial_savepoint: Option<String>,
    /// Whether state without an operator may be dropped.
    pub allow_non_restored_state: bool,
    /// Limit for each phase of a change.
    pub timeout: Option<Duration>,
    /// One sentence for each ignored field or option.
    pub warnings: Vec<String>,
    path: String,
    lines: BTreeMap<Field, u32>,
}

/// A field of [`JobFile`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
#[expect(missing_docs, reason = "`JobFile` describes each")]
pub enum Field {
    Name,
    Artifact,
    Sql,
    Entry,
    Args,
    Files,
    Parallelism,
    Options,
    UpgradeMode,
    State,
    InitialSavepoint,
    AllowNonRestoredState,
    Timeout,
}

/// Our name of each field, then its aliases from Flink's Kubernetes operator.
const FIELDS: [(Field, &[&str]); 13] = [
    (Field::Name, &["name"]),
    (Field::Artifact, &["artifact", "jarURI"]),
    (Field::Sql, &["sql"]),
    (Field::Entry, &["entry", "entryClass"]),
    (Field::Args, &["arguments", "args"]),
    (Field::Files, &["files"]),
    (Field::Parallelism, &["parallelism"]),
    (Field::Options, &["options", "flinkConfiguration"]),
    (Field::UpgradeMode, &["upgrade-mode", "upgradeMode"]),
    (Field::State, &["state"]),
    (Field::InitialSavepoint, &["initial-savepoint", "initialSavepointPath"]),
    (Field::AllowNonRestoredState, &["allow-non-restored-state", "allowNonRestoredState"]),
    (Field::Timeout, &["timeout"]),
];

/// The maps in which a `FlinkSessionJob` has its fields.
const OPERATOR_SECTIONS: [&str; 3] = ["metadata", "spec", "job"];

/// Keys of a `FlinkSessionJob` that do not describe the job.
const OPERATOR_KEYS: [&str; 4] = ["apiVersion", "kind", "labels", "annotations"];

/// One mistake in a job file. It never quotes arguments or secret options.
#[derive(Debug, thiserror::Error)]
enum Mistake {
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("{0}: the text is not UTF-8, or UTF-16 with a byte order mark; save the file as UTF-8")]
    Encoding(Origin),
    #[error("{origin}: unknown field `{key}`; {}", suggestion(key))]
    Unknown { origin: Origin, key: String },
    #[error("{origin}: `{key}` is already set in line {first}; remove one of the two")]
    Duplicate { origin: Origin, key: String, first: u32 },
    #[error("{origin}: bad value for `{key}`: expected {expected}")]
    Value { origin: Origin, key: String, expected: &'static str },
    #[error("{origin}: `{key}` is missing; add a line such as {example}")]
    Missing { origin: Origin, key: &'static str, example: &'static str },
    #[error("{origin}: `{key}` cannot be combined with `sql`; remove one of the two")]
    WithSql { origin: Origin, key: &'static str },
}

/// All mistakes in a job file, one per line.
#[derive(Debug, thiserror::Error)]
#[error("{}", .mistakes.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct JobFileError {
    mistakes: Vec<Mistake>,
}

impl JobFile {
    /// Parses the content of a file. `path` names it in errors.
    pub fn parse(path: &str, bytes: &[u8]) -> Result<Self, JobFileError> {
        let file = Self { path: path.to_owned(), ..Self::default() };
        let only = |mistake| JobFileError { mistakes: vec![mistake] };
        let text = crate::decode_text(bytes).map_err(|line| only(Mistake::Encoding(file.at(line))))?;
        let root = yaml::root(&text).map_err(|error| {
            only(Mistake::Load(match error {
                YamlError::Invalid { line, problem } => LoadError::Yaml { origin: file.at(line), problem },
                YamlError::NotAMap { line, found } => LoadError::NotOptions { origin: file.at(line), found },
            }))
        })?;
        let mut parser = Parser { text: &text, file, mistakes: Vec::new() };
        parser.fields(root);
        let Parser { file, mut mistakes, .. } = parser;
        let is_sql = file.lines.contains_key(&Field::Sql);
        for (field, key) in [(Field::Entry, "entry"), (Field::Args, "arguments")] {
            if is_sql && file.lines.contains_key(&field) {
                mistakes.push(Mistake::WithSql { origin: file.origin(field), key });
            }
        }
        for (field, key, example) in [
            (Field::Name, "name", "`name: orders`"),
            (Field::Artifact, "artifact", "`artifact: target/release/orders` or `sql: orders.sql`"),
        ] {
            if !(file.lines.contains_key(&field) || (is_sql && field == Field::Artifact)) {
                mistakes.push(Mistake::Missing { origin: file.at(1), key, example });
            }
        }
        if mistakes.is_empty() { Ok(file) } else { Err(JobFileError { mistakes }) }
    }

    /// The line of a field, or that of the artifact or script if the field is not set.
    pub fn origin(&self, field: Field) -> Origin {
        let line = [field, Field::Artifact, Field::Sql].iter().find_map(|field| self.lines.get(field));
        self.at(line.copied().unwrap_or(1))
    }

    fn at(&self, line: u32) -> Origin {
        Origin::File { path: self.path.clone(), line }
    }
}

fn suggestion(key: &str) -> String {
    if key.contains('.') {
        return "if this is a configuration option, indent the line below `options:`".to_owned();
    }
    let names = FIELDS.iter().flat_map(|(_, names)| *names);
    let scored = names.map(|name| (strsim::jaro_winkler(&name.to_lowercase(), &key.to_lowercase()), name));
    match scored.filter(|(similarity, _)| *similarity > 0.8).max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((_, name)) => format!("did you mean `{name}`?"),
        None => {
            let ours: Vec<&str> = FIELDS.iter().filter_map(|(_, names)| names.first().copied()).collect();
            format!("the valid fields are {}", ours.join(", "))
        }
    }
}

/// The form that a value should have had.
struct Expected(&'static str);

struct Parser<'a> {
    text: &'a str,
    file: JobFile,
    mistakes: Vec<Mistake>,
}

impl Parser<'_> {
    fn fields(&mut self, map: yaml::Map) {
        for (key, node) in map {
            let line = yaml::line_number(key.referenced.line());
            let origin = self.file.at(line);
            let key = key.value;
            let Some(&(field, _)) = FIELDS.iter().find(|(_, names)| names.contains(&key.as_str())) else {
                match node.value {
                    Node::Map(map) if OPERATOR_SECTIONS.contains(&key.as_str()) => self.fields(map),
                    _ if key == "namespace" || key == "deploymentName" => self.file.warnings.push(format!(
                        "{origin}: `{key}` is ignored; --endpoints selects the cluster, and the field `name` \
                         identifies the deployment"
                    )),
                    _ if OPERATOR_KEYS.contains(&key.as_str()) => {}
                    _ => self.mistakes.push(Mistake::Unknown { origin, key }),
                }
                continue;
            };
            if let Some(first) = self.file.lines.insert(field, line) {
                self.mistakes.push(Mistake::Duplicate { origin, key, first });
            } else if let Err(Expected(expected)) = self.set(field, node) {
                self.mistakes.push(Mistake::Value { origin, key, expected });
            }
        }
    }

    fn set(&mut self, field: Field, node: Spanned<Node>) -> Result<(), Expected> {
        match field {
            Field::Name => {
                let expected =
                    Expected("at most 63 letters, digits, `-`, `_` and `.`, starting with a letter or digit");
                self.file.name = self.scalar(node).filter(|name| is_valid_name(name)).ok_or(expected)?;
            }
            Field::Artifact => self.file.artifact = self.non_empty(node).ok_or(Expected("a path or URL"))?,
            Field::Sql => self.file.sql = Some(self.non_empty(node).ok_or(Expected("the path or URL of a script"))?),
            // Templates leave optional fields empty.
            _ if matches!(node.value, Node::Null) => {}
            Field::Entry => self.file.entry = Some(self.non_empty(node).ok_or(Expected("the name of a job"))?),
            Field::Args => {
                self.file.args = self.list(node).ok_or(Expected("a list of strings such as `[--topic, orders]`"))?
            }
            Field::Files => {
                self.file.files = self.list(node).ok_or(Expected("a list of paths such as `[rules.json]`"))?
            }
            Field::Parallelism => self.file.parallelism = Some(self.typed(node)?),
            Field::Options => match node.value {
                Node::Map(map) => self.options(map),
                _ => return Err(Expected("indented `key: value` lines")),
            },
            Field::UpgradeMode => {
                self.file.upgrade_mode = match self.scalar(node).as_deref() {
                    Some("savepoint") => UpgradeMode::Savepoint,
                    Some("last-state") => UpgradeMode::LastState,
                    Some("stateless") => UpgradeMode::Stateless,
                    _ => return Err(Expected("`last-state`, `savepoint` or `stateless`")),
                };
            }
            Field::State => {
                self.file.state = match self.scalar(node).as_deref() {
                    Some("running") => DeploymentState::Running,
                    Some("suspended") => DeploymentState::Suspended,
                    _ => return Err(Expected("`running` or `suspended`")),
                };
            }
            Field::InitialSavepoint => {
                self.file.initial_savepoint = Some(self.non_empty(node).ok_or(Expected("a path or URL"))?);
            }
            Field::AllowNonRestoredState => self.file.allow_non_restored_state = self.typed(node)?,
            Field::Timeout => {
                // A number without a unit means milliseconds, which would roll back every version.
                let timeout = self.typed(node).ok().filter(|timeout: &Duration| timeout.as_secs() > 0);
                self.file.timeout = Some(timeout.ok_or(Expected("a duration of at least `1 s`, such as `10 min`"))?);
            }
        }
        Ok(())
    }

    fn scalar(&self, node: Spanned<Node>) -> Option<String> {
        match yaml::scalar(self.text, node) {
            Value::Text(text) => Some(text),
            Value::Unset | Value::Nested => None,
        }
    }

    fn non_empty(&self, node: Spanned<Node>) -> Option<String> {
        self.scalar(node).filter(|text| !text.is_empty())
    }

    fn typed<T: ConfigValue>(&self, node: Spanned<Node>) -> Result<T, Expected> {
        self.scalar(node).and_then(|text| T::parse(&text)).ok_or(Expected(T::EXPECTED))
    }

    fn list(&self, node: Spanned<Node>) -> Option<Vec<String>> {
        let Node::List(items) = node.value else { return None };
        items.into_iter().map(|item| self.scalar(item)).collect()
    }

    /// Stricter than a cluster's configuration: duplicate and unknown keys are errors.
    fn options(&mut self, map: yaml::Map) {
        let mut entries = Vec::new();
        yaml::flatten(self.text, "", map, &mut entries);
        let mut loader = Loader::new();
        let mut lines = BTreeMap::new();
        for yaml::Entry { key, line, value } in entries {
            let origin = self.file.at(line);
            let current_key = translated(&key, "").map_or(key.as_str(), |(key, _)| key).to_owned();
            match (lines.insert(current_key, line), value) {
                (Some(first), _) => self.mistakes.push(Mistake::Duplicate { origin, key, first }),
                (None, Value::Text(text)) => loader.set(&key, &text, origin),
                (None, Value::Nested) => self.mistakes.push(LoadError::NestedList { key, origin }.into()),
                (None, Value::Unset) => {}
            }
            let errors = loader.errors.drain(..).chain(loader.unknown.drain(..).map(LoadError::Set));
            self.mistakes.extend(errors.map(Mistake::Load));
        }
        self.file.options = loader.config;
        self.file.warnings.extend(loader.warnings);
    }
}

#[cfg(test)]
mod tests;
