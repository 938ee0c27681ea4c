//! The options in which a run differs from the product's defaults.

use std::collections::BTreeMap;

use perennial_types::config::{options, shown};

use super::{Load, Setup};

/// The checks need committed output after each fault, so a job takes frequent checkpoints unless the scenario or the job says otherwise.
const CHECKPOINT_INTERVAL: (&str, &str) = ("execution.checkpointing.interval", "250ms");

impl Setup {
    /// The options of every process, apart from its name, addresses and directories.
    pub(crate) fn process_options(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::from([(options::TASKMANAGER_SLOTS.key.to_owned(), self.slots.to_string())]);
        all.extend(self.options.clone());
        all
    }
}

impl Load {
    /// The options with which the job is submitted.
    pub(crate) fn job_options(&self) -> BTreeMap<String, String> {
        let (key, interval) = CHECKPOINT_INTERVAL;
        let mut all = BTreeMap::from([(key.to_owned(), interval.to_owned())]);
        all.extend(self.options.clone());
        all
    }
}

/// Lists options on one line, without the values of secrets.
pub(crate) fn describe_options(options: &BTreeMap<String, String>) -> String {
    let pairs = options.iter().map(|(key, value)| format!("{key}={}", shown(key, value)));
    Vec::from_iter(pairs).join(", ")
}
