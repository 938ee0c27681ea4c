//! Decodes what earlier releases stored in another form than today's.

use std::collections::BTreeMap;

use perennial_types::ClusterId;
use serde::Deserialize;

use crate::marker::{Floor, KnownMember, Marker};

/// The fields of a marker of version 1. Version 2 appends the member's name, and version 3 the number of its newest process.
#[derive(Deserialize)]
struct MarkerV1 {
    cluster: Option<ClusterId>,
    member: u64,
    group: u64,
    directory: [u8; 16],
    admitted: bool,
    floor: Floor,
    members: BTreeMap<u64, KnownMember>,
}

/// Decodes the body of a marker of version 1 or 2.
pub(crate) fn marker(version: u8, body: &[u8]) -> postcard::Result<Marker> {
    let (MarkerV1 { cluster, member, group, directory, admitted, floor, members }, rest) =
        postcard::take_from_bytes(body)?;
    let name = if version == 1 { String::new() } else { postcard::from_bytes(rest)? };
    Ok(Marker { cluster, member, group, directory, admitted, floor, members, name, start: 0 })
}
