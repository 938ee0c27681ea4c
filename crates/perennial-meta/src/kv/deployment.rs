//! The desired state and the history of a deployment.
//!
//! Key: `21`, name (UTF-8). Value: `01`, then [`Deployment`] as a JSON text, because it gains fields.

use perennial_types::deployment::record::Deployment;
use serde::{Deserialize, Serialize};

use super::{Kind, StateError, View, list, read};
use crate::command::json;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stored(#[serde(with = "json")] pub(crate) Deployment);

/// See the module.
pub(crate) struct Deployments;

impl Kind for Deployments {
    const PREFIX: u8 = 0x21;
    const NAME: &'static str = "deployment";
    type Key = String;
    type Value = Stored;

    fn layout(name: &String, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(name.as_bytes());
    }
}

pub(crate) fn get(view: &impl View, name: &str) -> Result<Option<Deployment>, StateError> {
    Ok(read::<Deployments>(view, &name.to_owned())?.map(|stored| stored.0))
}

pub(crate) fn all(view: &impl View) -> Result<Vec<Deployment>, StateError> {
    Ok(list::<Deployments>(view, &[])?.into_iter().map(|stored| stored.0).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::check_golden;

    #[test]
    fn bytes_are_stable() {
        let json = r#"{"name":"a","index":7,"current":null,"rollout":null,"job":null,"restore":null,"has_run":false,"is_deleting":false,"history":[]}"#;
        let hex: String = perennial_types::hex(json.as_bytes());
        let value = Stored(Deployment { name: "a".to_owned(), index: 7, ..Deployment::default() });
        check_golden::<Deployments>(&"a".to_owned(), &value, "2161", &format!("017f{hex}"));
    }
}
