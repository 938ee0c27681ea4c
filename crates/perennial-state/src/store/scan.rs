//! Visits all entries of a store, at once or in several steps.

use std::ops::ControlFlow;

use perennial_types::{Key, Record};

use super::runs::Runs;
use super::{Behind, KeyedStore, decode};
use crate::StateFileError;
use crate::run::{Entry, Merged};

/// Position of a scan. It is valid until the store is changed or [tidied](KeyedStore::tidy).
#[derive(Default)]
pub struct ScanCursor {
    /// The next bucket of the store's table.
    table: usize,
    /// The next bucket of the table behind it.
    behind: usize,
    runs: Option<Merged>,
}

/// Gets the entries of a scan. All scans of a store with this type share their code.
pub type Visitor<'a, K, V, E> = &'a mut dyn FnMut(&K, &V) -> Result<ControlFlow<()>, E>;

impl<K: Key, V: Record> KeyedStore<K, V> {
    /// Hands out all entries, in no order.
    pub fn scan<E: From<StateFileError>>(&self, mut each: impl FnMut(&K, &V) -> Result<(), E>) -> Result<(), E> {
        let each: Visitor<'_, K, V, E> = &mut |key, value| each(key, value).map(ControlFlow::Continue);
        self.scan_from(&mut ScanCursor::default(), each).map(drop)
    }

    /// Hands out the entries from `cursor` on, until `each` breaks or none is left.
    pub fn scan_from<E: From<StateFileError>>(
        &self,
        cursor: &mut ScanCursor,
        mut each: impl FnMut(&K, &V) -> Result<ControlFlow<()>, E>,
    ) -> Result<ControlFlow<()>, E> {
        if self.table.visit(&mut cursor.table, &mut each)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        self.scan_behind(cursor, &mut each)
    }

    /// The part of a scan that is not in the table.
    #[inline(never)]
    fn scan_behind<E: From<StateFileError>>(
        &self,
        cursor: &mut ScanCursor,
        mut each: Visitor<'_, K, V, E>,
    ) -> Result<ControlFlow<()>, E> {
        let Behind::Spilled(spilled) = &self.behind else {
            let smaller = self.behind.smaller();
            if let Some(smaller) = smaller
                && smaller.visit(&mut cursor.behind, &mut each)?.is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
            let Some(loading) = &self.loading else { return Ok(ControlFlow::Continue(())) };
            let is_loaded = |key: &K| self.table.get(key).or_else(|| smaller?.get(key)).is_some();
            return scan_runs(&self.runs, &|key| is_loaded(key) || loading.gone.get(key).is_some(), cursor, each);
        };
        let is_young = |key: &K| self.table.get(key).is_some() || spilled.gone.get(key).is_some();
        let is_old =
            |key: &K| spilled.old().is_some_and(|old| old.table.get(key).is_some() || old.gone.get(key).is_some());
        let mut unless_young: Visitor<'_, K, V, E> =
            &mut |key, value| if is_young(key) { Ok(ControlFlow::Continue(())) } else { each(key, value) };
        if let Some(old) = spilled.old()
            && old.table.visit(&mut cursor.behind, &mut unless_young)?.is_break()
        {
            return Ok(ControlFlow::Break(()));
        }
        scan_runs(&self.runs, &|key| is_young(key) || is_old(key), cursor, each)
    }
}

/// Hands out the entries of runs, except those whose keys have something newer in memory.
#[inline(never)]
fn scan_runs<K: Key, V: Record, E: From<StateFileError>>(
    runs: &Runs,
    is_superseded: &dyn Fn(&K) -> bool,
    cursor: &mut ScanCursor,
    each: Visitor<'_, K, V, E>,
) -> Result<ControlFlow<()>, E> {
    let runs = cursor.runs.get_or_insert_with(|| runs.merged());
    while let Some(Entry { key, value, .. }) = runs.next()? {
        let Some(value) = value else { continue };
        let key = decode::<K, V, K>(key)?;
        if !is_superseded(&key) && each(&key, &decode::<K, V, V>(value)?)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}
