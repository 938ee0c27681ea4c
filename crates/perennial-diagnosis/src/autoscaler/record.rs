//! A decision to rescale, encoded in the id of its request.
//!
//! The log stores the ids of a job's last rescales, and members of every release replicate them. So a decision is committed together
//! with its rescale, and needs no log command of its own.
//!
//! The id is eight big-endian 16-bit words: tag and version, vertex index, Unix seconds (two words), old and new parallelism,
//! required rate and capacity (both bfloat16).

use perennial_rpc::dispatcher::query::ScalingDecision;
use perennial_types::{JobGraph, RequestId};

use crate::quoted;

/// `a5`, then version 1. Together with the ranges of the other words, it tells these ids from random ones.
const TAG: u16 = 0xa501;

/// The tag of a rescale that undoes a scale-up.
const UNDO_TAG: u16 = 0xa502;

/// Whether the id of a rescale request has the tag of an undone scale-up.
pub fn undoes_scale_up(id: RequestId) -> bool {
    id.as_bytes().starts_with(&UNDO_TAG.to_be_bytes())
}

/// The change of the vertex that caused a rescale.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Record {
    pub(super) at_ms: u64,
    pub(super) vertex: usize,
    pub(super) from: u32,
    pub(super) to: u32,
    /// Records per second that it has to process, including those to catch up.
    pub(super) required: f64,
    /// Its true processing rate at the old parallelism.
    pub(super) capacity: f64,
    /// Whether it undoes a scale-up that did not help.
    pub(super) is_undo: bool,
}

impl Record {
    pub(super) fn encode(&self) -> RequestId {
        let bfloat = |rate: f64| ((rate as f32).to_bits() >> 16) as u16;
        let seconds = self.at_ms / 1000;
        let words = [
            if self.is_undo { UNDO_TAG } else { TAG },
            self.vertex as u16,
            (seconds >> 16) as u16,
            seconds as u16,
            self.from as u16,
            self.to as u16,
            bfloat(self.required),
            bfloat(self.capacity),
        ];
        RequestId::from_bytes(words.into_iter().fold(0, |id, word| (id << 16) | u128::from(word)).to_be_bytes())
    }

    /// `None` for the id of a user's request.
    pub(super) fn decode(id: RequestId, graph: &JobGraph) -> Option<Self> {
        let is_undo = undoes_scale_up(id);
        let id = u128::from_be_bytes(*id.as_bytes());
        let [tag, vertex, high, low, from, to, required, capacity] =
            std::array::from_fn(|at| u32::from((id >> (112 - 16 * at)) as u16));
        let rate = |word: u32| f64::from(f32::from_bits(word << 16));
        let valid = 1..=graph.vertices.get(vertex as usize)?.max_parallelism.get();
        ((is_undo || tag == u32::from(TAG)) && valid.contains(&from) && valid.contains(&to)).then(|| Self {
            at_ms: u64::from((high << 16) | low) * 1000,
            vertex: vertex as usize,
            from,
            to,
            required: rate(required),
            capacity: rate(capacity),
            is_undo,
        })
    }

    pub(super) fn decision(&self, graph: &JobGraph) -> ScalingDecision {
        let Self { at_ms, vertex, from, to, required, capacity, is_undo } = *self;
        let name = graph.vertices.get(vertex).map(|vertex| quoted(&vertex.name)).unwrap_or_default();
        let load = if is_undo {
            format!("gained too little from the last scale-up; its capacity is {capacity:.0} records/s")
        } else if capacity > 0.0 {
            let percent = required / capacity * 100.0;
            format!("has to process about {required:.0} records/s, {percent:.0} % of its capacity")
        } else {
            "gets no records".to_owned()
        };
        let kind = if to > from { "scale-up" } else { "scale-down" };
        ScalingDecision::new(at_ms, kind, format!("Parallelism {from} to {to}: {name} {load}."))
    }
}
