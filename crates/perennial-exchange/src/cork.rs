//! Coalesces the small frames of one thread into one write per connection, like `TCP_CORK`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use crate::link::Link;

thread_local! {
    /// The links with deferred frames, by address. `None` without a cork.
    static DEFERRED: RefCell<Option<BTreeMap<usize, Arc<Link>>>> = const { RefCell::new(None) };
}

/// While it lives, this thread's small frames and grants are buffered. Dropping it writes them. Corks do not nest.
///
/// If the thread blocks meanwhile, the frames leave with the next heartbeat.
#[must_use]
pub struct Cork(PhantomData<*const ()>);

impl Cork {
    /// Begins to buffer.
    pub fn begin() -> Self {
        DEFERRED.with_borrow_mut(|links| _ = links.get_or_insert_default());
        Self(PhantomData)
    }

    /// Writes what this thread has buffered so far.
    pub fn flush() {
        let links = DEFERRED.with_borrow_mut(|links| links.as_mut().map(std::mem::take));
        links.iter().flat_map(BTreeMap::values).for_each(|link| link.flush());
    }
}

impl Drop for Cork {
    fn drop(&mut self) {
        DEFERRED.take().iter().flat_map(BTreeMap::values).for_each(|link| link.flush());
    }
}

/// Has this thread's cork flush the link. Returns false if there is none.
pub(crate) fn defer(link: &Arc<Link>) -> bool {
    DEFERRED.with_borrow_mut(|links| {
        let Some(links) = links else { return false };
        links.entry(Arc::as_ptr(link).addr()).or_insert_with(|| Arc::clone(link));
        true
    })
}
