//! One table during a connection attempt.

use std::cell::RefCell;
use std::sync::Arc;

use super::Settings;
use super::catalog::Table;
use super::state::{Position, State};
use crate::cdc::{CapturedTable, Feed, Ranges};

/// What the snapshot, the stream and the monitor share. A reader has one for each table of its feed, in that order.
pub(super) struct Capture {
    pub(super) source: Arc<CapturedTable>,
    pub(super) settings: Settings,
    /// The catalog at the start of the attempt.
    pub(super) table: Table,
    pub(super) state: RefCell<State>,
}

impl Capture {
    /// A table that continues from `state`, or is unread.
    pub(super) fn new(source: &Arc<CapturedTable>, settings: Settings, table: Table, state: Option<&State>) -> Self {
        let state = State {
            table: Arc::new(table.identity.clone()),
            log: state.and_then(|it| it.log.clone()),
            position: state.map_or_else(Position::default, |it| it.position),
            ranges: state.map_or_else(Ranges::unread, |it| it.ranges.clone()),
            versions: Arc::new(table.versions.clone()),
        };
        Self { source: Arc::clone(source), settings, table, state: state.into() }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.state.borrow().ranges.has_begun()
    }
}

/// Sends the current batch. A table gets a state with its first rows, so an unread one retains no log.
pub(super) async fn send(captures: &[Capture], feed: &mut Feed<State>) {
    for (index, capture) in captures.iter().enumerate().filter(|(_, capture)| capture.has_begun()) {
        feed.update(index, capture.state.borrow().clone());
    }
    feed.send().await;
}
