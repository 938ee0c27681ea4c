//! The SQL catalog, except for materialized tables, which are part of their deployments.
//!
//! Key: `22`, [`Name`] in postcard. Value: `01`, then [`Entry`] as a JSON text, because it gains fields.
//!
//! Key: `23`. Value: `01`, then [`Head`].

use perennial_types::RequestId;
use perennial_types::sql_catalog::{Catalog, Entry, Name};
use serde::{Deserialize, Serialize};

use super::{Kind, StateError, View, deployment, list, read};
use crate::command::json;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stored(#[serde(with = "json")] pub(crate) Entry);

/// See the module.
pub(crate) struct Entries;

impl Kind for Entries {
    const PREFIX: u8 = 0x22;
    const NAME: &'static str = "catalog entry";
    type Key = Name;
    type Value = Stored;

    fn layout(name: &Name, bytes: &mut Vec<u8>) {
        bytes.extend(postcard::to_stdvec(name).expect("strings serialize"));
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// The log index of the last change.
    pub(crate) version: u64,
    /// The latest requests that were applied, oldest first.
    pub(crate) requests: Vec<RequestId>,
}

impl Kind for Head {
    const PREFIX: u8 = 0x23;
    const NAME: &'static str = "catalog version";
    type Key = ();
    type Value = Self;

    fn layout((): &(), _: &mut Vec<u8>) {}
}

pub(crate) fn head(view: &impl View) -> Result<Head, StateError> {
    Ok(read::<Head>(view, &())?.unwrap_or_default())
}

/// The version is read first: if an entry is applied during the read, a change that is planned against the result is refused.
pub(crate) fn get(view: &impl View) -> Result<Catalog, StateError> {
    let mut catalog = Catalog { version: head(view)?.version, ..Catalog::default() };
    catalog.entries.extend(list::<Entries>(view, &[])?.into_iter().map(|stored| stored.0));
    for deployment in deployment::all(view)? {
        let [deployed, pending] = deployment.tables();
        catalog.entries.extend(deployed.or(pending).cloned());
        catalog.pending.extend(pending.cloned());
    }
    catalog.entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(catalog)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::check_golden;

    #[test]
    fn bytes_are_stable() {
        let json = concat!(
            r#"{"name":{"relation":["d","t"]},"kind":"materialized-table","statement":{"sql":"a","secrets":["b"]},"#,
            r#""context":"d","dependencies":[{"database":"d"},{"connection":["d","c"]}],"columns":[["n","INT"]],"#,
            r#""table":{"sql":"c","secrets":[]},"options":{"k":"v"},"slots":["s"]}"#
        );
        let hex: String = perennial_types::hex(&postcard::to_stdvec(json).unwrap());
        let entry = Stored(serde_json::from_str(json).unwrap());
        check_golden::<Entries>(&entry.0.name, &entry, "220201640174", &format!("01{hex}"));
        let head = Head { version: 7, requests: vec![RequestId::from_bytes([2; 16])] };
        check_golden::<Head>(&(), &head, "23", &format!("010701{}", "02".repeat(16)));
    }
}
