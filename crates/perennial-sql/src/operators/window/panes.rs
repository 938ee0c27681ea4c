//! The open windows of one key.

use std::ops::ControlFlow;

use perennial::{MapState, Record};
use perennial_sql_expr::{Row, Value, Zone};
use perennial_sql_planner::calls::{Window, WindowKind};

use super::geometry::{self, Bounds};
use crate::operators::aggregate::{Aggregator, Group, Multisets};

/// Each row is added to exactly one group:
///
/// - Hopping windows have a group for each pane, and merge copies of them when they fire.
/// - A cumulating window has the rows for which it is the first open one. When it fires, they move to the next.
/// - Any other window has its own group.
#[derive(Clone, Debug, Default, Record)]
pub(super) struct Panes {
    groups: MapState<Bounds, Group>,
    sets: Multisets,
    /// No window that ends earlier has yet to fire. The key has a timer for this end.
    pub(super) next_end: Option<i64>,
}

/// All windows of a row have fired.
pub(super) struct Late;

impl Panes {
    /// The processing time of a change: now for a new row, and that of its row for a retraction. `None` if that row's windows are closed.
    pub(super) fn arrival(&mut self, row: &Row, now: i64) -> Option<i64> {
        if row.kind.is_retraction() {
            return self.sets.take_arrival(&row.values);
        }
        self.sets.add_arrival(&row.values, now);
        Some(now)
    }

    fn schedule(&mut self, window: Bounds) {
        self.next_end = Some(self.next_end.map_or(window.end, |end| end.min(window.end)));
    }
}

/// Adds rows to [`Panes`] and fires their windows.
#[derive(Clone, Debug)]
pub(super) struct Windows {
    pub(super) aggregator: Aggregator,
    /// `None` if rows carry their windows.
    window: Option<Window>,
    pane_size: i64,
    pub(super) zone: Zone,
}

impl Windows {
    pub(super) fn new(aggregator: Aggregator, window: Option<Window>, zone: Zone) -> Self {
        Self { aggregator, pane_size: window.as_ref().map_or(0, geometry::pane_size), window, zone }
    }

    fn is_complete(&self, window: Bounds, watermark: i64) -> bool {
        self.zone.window_deadline(window.end) <= watermark
    }

    /// Applies a row to the windows that contain the instant `time`.
    pub(super) fn add_at(&self, panes: &mut Panes, row: &Row, time: i64, watermark: i64) -> Result<(), Late> {
        let Some(window) = &self.window else { return Ok(()) };
        let time = self.zone.to_local(time);
        let bounds = match window.kind {
            WindowKind::Session => return self.add_to_session(panes, row, Bounds::new(time, window.size), watermark),
            WindowKind::Hop(_) => geometry::pane(window, self.pane_size, time),
            WindowKind::Tumble | WindowKind::Cumulate(_) => geometry::first_window(window, time),
        };
        // A group is removed when its last window fires, so a row that finds one is not late.
        if self.update(panes, bounds, row) || geometry::first_window(window, time).start > time {
            return Ok(());
        }
        let open = geometry::first_open_window(window, time, &self.zone, watermark).ok_or(Late)?;
        let bounds = if matches!(window.kind, WindowKind::Hop(_)) { bounds } else { open };
        self.update_or_create(panes, bounds, open, row);
        Ok(())
    }

    /// Applies a row to the window that it carries.
    pub(super) fn add_to(&self, panes: &mut Panes, row: &Row, window: Bounds, watermark: i64) -> Result<(), Late> {
        if self.is_complete(window, watermark) {
            return Err(Late);
        }
        self.update_or_create(panes, window, window, row);
        Ok(())
    }

    /// Returns whether the group exists.
    #[inline]
    fn update(&self, panes: &mut Panes, bounds: Bounds, row: &Row) -> bool {
        let Some(group) = panes.groups.get_mut(&bounds) else { return false };
        self.aggregator.apply(group, row, &mut panes.sets);
        if group.rows() == 0 {
            group.release(&mut panes.sets);
            panes.groups.remove(&bounds);
        }
        true
    }

    fn update_or_create(&self, panes: &mut Panes, bounds: Bounds, first_window: Bounds, row: &Row) {
        if !self.update(panes, bounds, row) && !row.kind.is_retraction() {
            let mut group = self.aggregator.group();
            self.aggregator.apply(&mut group, row, &mut panes.sets);
            panes.groups.put(bounds, group);
            panes.schedule(first_window);
        }
    }

    fn add_to_session(&self, panes: &mut Panes, row: &Row, mut session: Bounds, watermark: i64) -> Result<(), Late> {
        let mut merged = None;
        let from = Bounds { end: session.start, start: i64::MIN };
        while let Some(next) = panes.groups.scan(from.., |bounds, _| ControlFlow::Break(*bounds))
            && next.start <= session.end
            && let Some(group) = panes.groups.remove(&next)
        {
            session = Bounds { start: session.start.min(next.start), end: session.end.max(next.end) };
            merged = Some(self.aggregator.combine(group, merged, &mut panes.sets));
        }
        if merged.is_none() && self.is_complete(session, watermark) {
            return Err(Late);
        }
        let mut group = merged.unwrap_or_else(|| self.aggregator.group());
        self.aggregator.add(&mut group, &row.values, &mut panes.sets);
        panes.groups.put(session, group);
        panes.schedule(session);
        Ok(())
    }

    /// The next window that has rows.
    fn next_window(&self, panes: &Panes) -> Option<Bounds> {
        let first = *panes.groups.first()?.0;
        Some(match &self.window {
            Some(window @ Window { kind: WindowKind::Hop(_), .. }) => {
                geometry::first_window(window, first.start.max(panes.next_end? - 1))
            }
            _ => first,
        })
    }

    /// Emits the windows that are complete at `watermark`. If `next_end` is `None` afterwards, the state must be cleared.
    pub(super) fn fire(&self, panes: &mut Panes, key: &[Value], watermark: i64, out: &mut Vec<Row>) {
        self.aggregator.remove_unused(panes.groups.values(), &mut panes.sets);
        loop {
            let next = self.next_window(panes);
            panes.next_end = next.map(|bounds| bounds.end);
            let Some(bounds) = next.filter(|bounds| self.is_complete(*bounds, watermark)) else { return };
            let group = match &self.window {
                Some(Window { kind: WindowKind::Hop(slide), .. }) => self.merge_panes(panes, bounds, *slide),
                _ => panes.groups.remove(&bounds).unwrap_or_default(),
            };
            let mut row = Vec::with_capacity(key.len() + self.aggregator.width() + 3);
            row.extend_from_slice(key);
            self.aggregator.append_results(&group, &panes.sets, &mut row);
            bounds.append_columns(&self.zone, &mut row);
            out.push(Row::insert(row));
            self.retire(panes, bounds, group);
        }
    }

    /// Removes the [arrivals](Panes::arrival) of the rows whose windows have all fired.
    pub(super) fn forget_arrivals(&self, panes: &mut Panes, watermark: i64) {
        let Some(window) = &self.window else { return };
        let is_open =
            |time| geometry::first_open_window(window, self.zone.to_local(time), &self.zone, watermark).is_some();
        panes.sets.retain_arrivals(&is_open);
    }

    /// The rows of a hopping window. Removes the panes that no later window has.
    fn merge_panes(&self, panes: &mut Panes, window: Bounds, slide: i64) -> Group {
        let mut merged = None;
        while let Some((&first, _)) = panes.groups.first()
            && first.start < window.start + slide
            && let Some(group) = panes.groups.remove(&first)
        {
            merged = Some(self.aggregator.combine(group, merged, &mut panes.sets));
        }
        let mut merged = merged.unwrap_or_else(|| self.aggregator.group());
        panes.groups.scan(..=Bounds::new(window.end, 0), |_, pane| {
            self.aggregator.merge(&mut merged, pane, &mut panes.sets);
            ControlFlow::<()>::Continue(())
        });
        panes.next_end = Some(window.end + slide);
        merged
    }

    /// Disposes of the group of a window that has fired.
    fn retire(&self, panes: &mut Panes, fired: Bounds, group: Group) {
        if let Some(Window { kind: WindowKind::Cumulate(step), size, .. }) = self.window
            && fired.end < fired.start + size
        {
            let next = Bounds { end: fired.end + step, ..fired };
            let merged = self.aggregator.combine(group, panes.groups.remove(&next), &mut panes.sets);
            panes.groups.put(next, merged);
        } else if !panes.groups.is_empty() {
            group.release(&mut panes.sets);
        }
    }
}
