//! One subtask takes over from two that had different watermarks.

use perennial_types::{CheckpointId, Key, KeyGroupRange, MaxParallelism, SnapshotKind, key_group};

use super::panes::{Fired, operator};
use super::{Event, Notes, context, restored};
use crate::operators::{Collector, SideOutputs};
use crate::windows::progress::Progress;
use crate::windows::{IntervalJoin, IntervalJoinSetup, JoinContext, Panes, Side, Sided};
use crate::{ByOwned, ChainEvent, Output, Restored, SnapshotWriter, StateContext};

/// A key of the subtask that was at 25, and one of the subtask that was at 2.
fn keys() -> [u8; 2] {
    let is_ahead = |key: &u8| key_group(key.key_hash(), MaxParallelism::default_for(1)).0 < 64;
    [true, false].map(|wanted| (0..=u8::MAX).find(|key| is_ahead(key) == wanted).unwrap())
}

/// Gives a restored state the watermarks of those two subtasks.
fn diverged(mut of: StateContext) -> StateContext {
    let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
    for (first, last, watermark) in [(0, 63, 25), (64, 127, 2)] {
        let mut subtask = context();
        subtask.home.groups = KeyGroupRange { first, last };
        Progress::none(&subtask).save(&mut writer, &subtask, watermark);
    }
    let Restored::From(state) = &mut of.restored else { panic!("it is not restored") };
    state.union_list = writer.parts.into_values().flat_map(|part| part.union_list).collect();
    of
}

#[test]
fn a_record_is_late_by_the_watermark_of_its_key() {
    let [ahead, behind] = keys();
    for by_trigger in [false, true] {
        let (fired, late) = (Notes::<Fired>::default(), Notes::<Event>::default());
        let of = diverged(StateContext::restored_from([]));
        let mut windows = operator(of, Panes::new(10, 10, 0), 0, &fired, &late, by_trigger);
        windows.push(&mut vec![(ahead, 5, 1), (behind, 5, 2), (ahead, 27, 3)]).unwrap();
        windows.control(&mut ChainEvent::Watermark(30)).unwrap();
        assert_eq!(late.take(), [(ahead, 5, 1)]);
        assert_eq!(Vec::from_iter(fired.take().into_iter().flat_map(|(.., numbers)| numbers)), [2, 3]);
    }
}

#[test]
fn a_sliding_window_does_not_fire_again_for_a_key_that_was_ahead() {
    let [ahead, behind] = keys();
    let (fired, late) = (Notes::<Fired>::default(), Notes::<Event>::default());
    let build = |of| operator(of, Panes::new(20, 10, 0), 0, &fired, &late, false);
    let mut before = build(context());
    before.push(&mut vec![(ahead, 15, 1), (behind, 15, 2)]).unwrap();
    let mut windows = restored(&mut *before, |of| build(diverged(of)));
    windows.control(&mut ChainEvent::Watermark(30)).unwrap();
    let mut ends = Vec::from_iter(fired.take().into_iter().map(|(window, _, numbers)| (window.end, numbers)));
    ends.sort();
    assert_eq!(ends, [(20, vec![2]), (30, vec![1]), (30, vec![2])]);
}

#[test]
fn an_interval_join_drops_a_record_by_the_watermark_of_its_key() {
    let [ahead, behind] = keys();
    let (of, pairs) = (diverged(StateContext::restored_from([])), Notes::<u8>::default());
    let setup = IntervalJoinSetup { of, lower: 0, upper: 0, left_late: None, right_late: None };
    let selector = ByOwned::new(|record: &Sided<u8, u8>| match record.side {
        Side::Left(key) | Side::Right(key) => key,
    });
    let function = |key: &u8, _: &u8, _: &JoinContext, out: &mut Collector<'_, u8>| {
        out.collect(*key);
        Ok(())
    };
    let mut join =
        IntervalJoin::new(setup, selector, function, SideOutputs::default(), Box::new(pairs.clone())).unwrap();
    let sides = [ahead, behind].into_iter().flat_map(|key| [Side::Left(key), Side::Right(key)]);
    join.push(&mut Vec::from_iter(sides.map(|side| Sided { time: 5, side }))).unwrap();
    assert_eq!(pairs.take(), [behind]);
}
