//! What is wanted of an artifact: the fields of Flink's body, and the parameters that stand in for them.

use std::collections::BTreeMap;

use perennial_types::config::{Origin, options};
use perennial_types::{ClaimMode, Configuration, JobId, PlanRequest, RestoreSettings};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::answer::Refusal;

/// A job to plan, and what it starts from.
#[derive(Debug)]
pub(super) struct Wanted {
    pub(super) plan: PlanRequest,
    pub(super) job: Option<JobId>,
    pub(super) restore: Option<RestoreSettings>,
}

/// Flink's `JarRunRequestBody`; that of a plan has the same fields but for what a job starts from.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Body {
    entry_class: Option<String>,
    program_args: Option<String>,
    program_args_list: Option<Vec<String>>,
    parallelism: Option<u32>,
    job_id: Option<JobId>,
    allow_non_restored_state: Option<bool>,
    savepoint_path: Option<String>,
    restore_mode: Option<String>,
    claim_mode: Option<String>,
    flink_configuration: Option<BTreeMap<String, Value>>,
}

impl Wanted {
    /// Reads a request. The body goes before the parameters, and both before the options of the cluster.
    pub(super) fn read(
        parameters: &BTreeMap<String, String>,
        body: &[u8],
        cluster: &Configuration,
    ) -> Result<Self, Refusal> {
        let body = match body.iter().all(u8::is_ascii_whitespace) {
            true => Body::default(),
            // An object first: a list would be taken for the fields in their order.
            false => serde_json::from_slice(body)
                .and_then(|fields: Map<String, Value>| serde_json::from_value(Value::Object(fields)))
                .map_err(|error| Refusal::bad_request(format!("invalid request body: {error}")))?,
        };
        let given = |name: &str| parameters.get(name).filter(|text| !text.is_empty()).cloned();
        let mut overrides = cluster.of_jobs();
        let mut config = cluster.clone();
        for (key, value) in body.flink_configuration.unwrap_or_default() {
            let text = scalar(&key, value)?;
            let origin = Origin::Flag("flinkConfiguration".to_owned());
            perennial_config::check_spelling(&key, &origin).map_err(|error| Refusal::bad_request(error.to_string()))?;
            // Flink takes any, and has many that mean nothing here.
            let Some((key, text)) = perennial_config::translated(&key, &text) else { continue };
            config.set(key, &text, origin).map_err(|error| Refusal::bad_request(error.to_string()))?;
            overrides.insert(key.to_owned(), text.into_owned());
        }
        let parallelism = match body.parallelism {
            Some(parallelism) => Some(parallelism),
            None => {
                given("parallelism").map(|text| parse("parallelism", &text, "a number of at least 1")).transpose()?
            }
        };
        match parallelism {
            Some(0) => return Err(Refusal::bad_request("parallelism 0 is invalid: expected a number of at least 1")),
            Some(parallelism) => {
                _ = overrides.insert(options::PARALLELISM_DEFAULT.key.to_owned(), parallelism.to_string());
            }
            None => {}
        }
        let text = body.program_args.filter(|text| !text.is_empty()).or_else(|| given("program-args"));
        let list = body.program_args_list.filter(|list| !list.is_empty());
        let list = list.or_else(|| Some(given("programArg")?.split(',').map(str::to_owned).collect()));
        let args = match (text, list) {
            (Some(_), Some(_)) => {
                return Err(Refusal::bad_request(
                    "Confusing request: programArgs and programArgsList are specified, please, use only programArgsList",
                ));
            }
            (Some(text), None) => split(&text),
            (None, list) => list.unwrap_or_default(),
        };
        let path = body.savepoint_path.filter(|path| !path.is_empty()).or_else(|| given("savepointPath"));
        let allow = match body.allow_non_restored_state {
            Some(allow) => Some(allow),
            None => given("allowNonRestoredState")
                .map(|text| parse("allowNonRestoredState", &text, "true or false"))
                .transpose()?,
        };
        let claim = match body.claim_mode.or(body.restore_mode) {
            Some(text) => Some(text.parse::<ClaimMode>().map_err(Refusal::bad_request)?),
            None => None,
        };
        let restore = path.or_else(|| config.get(&options::STATE_RECOVERY_PATH)).map(|path| RestoreSettings {
            path,
            allow_non_restored: allow.unwrap_or_else(|| config.get(&options::STATE_RECOVERY_IGNORE_UNCLAIMED)),
            claim: claim.unwrap_or_else(|| config.get(&options::STATE_RECOVERY_CLAIM_MODE)),
        });
        let job = body.entry_class.filter(|name| !name.is_empty()).or_else(|| given("entry-class"));
        Ok(Self { plan: PlanRequest { job, args, config: overrides }, job: body.job_id, restore })
    }
}

fn parse<T: std::str::FromStr>(name: &str, text: &str, expected: &str) -> Result<T, Refusal> {
    text.parse().map_err(|_| Refusal::bad_request(format!("{name} `{text}` is invalid: expected {expected}")))
}

/// A value of an option, which may be given without quotes.
fn scalar(key: &str, value: Value) -> Result<String, Refusal> {
    match value {
        Value::String(text) => Ok(text),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        _ => Err(Refusal::bad_request(format!("flinkConfiguration: the value of {key} is not a string"))),
    }
}

/// Splits arguments at spaces that are not in quotes, as Flink does: quotes are dropped, and cannot be escaped.
fn split(text: &str) -> Vec<String> {
    let mut args = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let quoted = matches!(first, '"' | '\'').then(|| rest.get(1..)?.find(first)).flatten();
        let end = quoted.map_or_else(|| rest.find(char::is_whitespace).unwrap_or(rest.len()), |length| length + 2);
        let (arg, after) = rest.split_at(end);
        args.push(arg.replace(['"', '\''], ""));
        rest = after.trim_start();
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &[(&str, &str)], body: &str) -> Result<Wanted, Refusal> {
        let query = query.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        let mut cluster = Configuration::new();
        cluster.set("parallelism.default", "3", Origin::Default).unwrap();
        cluster.set("rest.port", "9", Origin::Default).unwrap();
        Wanted::read(&query, body.as_bytes(), &cluster)
    }

    #[test]
    fn arguments_are_split_as_in_flink() {
        for (text, args) in [
            ("--foo bar", vec!["--foo", "bar"]),
            ("--foo \"bar baz\"  x", vec!["--foo", "bar baz", "x"]),
            (" --foo 'bar baz' ", vec!["--foo", "bar baz"]),
            ("a\"b c\"", vec!["ab", "c"]),
            ("\"open", vec!["open"]),
            ("", vec![]),
        ] {
            assert_eq!(split(text), args, "{text}");
        }
    }

    #[test]
    fn the_body_goes_before_the_parameters_and_both_before_the_cluster() {
        let none = read(&[], "").unwrap();
        assert_eq!(none.plan.config, BTreeMap::from([("parallelism.default".to_owned(), "3".to_owned())]));
        assert!(none.restore.is_none() && none.job.is_none() && none.plan.args.is_empty());
        let query = [
            ("entry-class", "words"),
            ("programArg", "--a,b c"),
            ("parallelism", "5"),
            ("savepointPath", "/s"),
            ("allowNonRestoredState", "true"),
        ];
        let asked = read(&query, "{}").unwrap();
        assert_eq!(
            (asked.plan.job.as_deref(), asked.plan.args),
            (Some("words"), vec!["--a".to_owned(), "b c".to_owned()])
        );
        assert_eq!(asked.plan.config["parallelism.default"], "5");
        let restore = asked.restore.unwrap();
        assert_eq!(
            (restore.path.as_str(), restore.allow_non_restored, restore.claim),
            ("/s", true, ClaimMode::NoClaim)
        );
        let body = r#"{"entryClass": "other", "programArgsList": ["x"], "parallelism": 7, "savepointPath": "/t", "claimMode": "CLAIM",
            "allowNonRestoredState": false, "jobId": "0123456789abcdef0123456789abcdef", "programArgs": null,
            "flinkConfiguration": {"pipeline.name": "n", "execution.checkpointing.interval": "1 s", "restart-strategy": "none", "state.backend": "hashmap"}}"#;
        let said = read(&query, body).unwrap();
        assert_eq!((said.plan.job.as_deref(), said.plan.args), (Some("other"), vec!["x".to_owned()]));
        assert_eq!(said.plan.config.len(), 4, "what means nothing here is left out: {:?}", said.plan.config);
        assert_eq!(
            (said.plan.config["parallelism.default"].as_str(), said.plan.config["restart-strategy.type"].as_str()),
            ("7", "none")
        );
        let restore = said.restore.unwrap();
        assert_eq!((restore.path.as_str(), restore.allow_non_restored, restore.claim), ("/t", false, ClaimMode::Claim));
        assert!(said.job.is_some());
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for (query, body) in [
            (&[("parallelism", "0")][..], ""),
            (&[("parallelism", "many")], ""),
            (&[("allowNonRestoredState", "perhaps")], ""),
            (&[], "[]"),
            (&[], r#"{"paralelism": 1}"#),
            (&[], r#"{"parallelism": -1}"#),
            (&[], r#"{"claimMode": "LEGACY"}"#),
            (&[], r#"{"programArgs": "a", "programArgsList": ["b"]}"#),
            (&[], r#"{"flinkConfiguration": {"execution.checkpointing.interval": "soon"}}"#),
            (&[], r#"{"flinkConfiguration": {"pipeline.name": {}}}"#),
            (&[], r#"{"flinkConfiguration": {"execution.state-recovery.paths": "/s"}}"#),
        ] {
            assert!(read(query, body).is_err(), "{query:?} {body}");
        }
    }
}
