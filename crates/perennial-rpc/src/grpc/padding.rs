//! A header that fills several packets, so that a call cannot start over a link that loses large ones.
//!
//! Without it, a peer behind a wrong MTU would reconnect after each stall, and never count as lost.

use tonic::metadata::{MetadataMap, MetadataValue};

/// Below the 8 KiB that proxies usually allow for a header.
const PADDING_BYTES: usize = 4000;

pub(crate) fn pad(metadata: &mut MetadataMap) {
    // HPACK's Huffman code does not shorten this letter.
    if let Ok(padding) = MetadataValue::try_from("X".repeat(PADDING_BYTES)) {
        metadata.insert("perennial-padding", padding);
    }
}
