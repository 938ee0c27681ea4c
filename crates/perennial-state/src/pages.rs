//! The pages of an operator's large maps and lists. They are entries of a second [`KeyedStore`], so eviction, checkpoints and restores
//! treat them as all other state.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use perennial_types::pages::{Page, PageCall, PageId, PageList, PageReader};
use perennial_types::{DecodeError, Key, Record, error_chain, lock};

use crate::{KeyedStore, StateFileError, StateHome};

/// How the name of a state with pages begins.
const NAME: &str = "pages of ";

/// The state that has the pages.
pub type PageStore = KeyedStore<PageId, Page>;

/// The pages of one operator. There are none while its values fit into memory, and their collections are as fast as plain ones.
///
/// Each call of a job's function with a value lies between [`begin`](Self::begin) and [`end`](Self::end).
pub struct Pages {
    home: StateHome,
    calls: Option<Box<Calls>>,
}

impl Pages {
    /// Name of the state with the pages of a window or join, with the version of its format.
    pub const RECORDS: &str = "pages of records v1";

    /// Name of an interval join's state. Its lists are sorted by time unless they have pages.
    pub const INTERVAL_JOIN_STATE: &str = "records";

    /// With the pages that a checkpoint has, if it has any.
    pub fn new(home: &StateHome, restored: Option<PageStore>) -> Self {
        Self { home: home.clone(), calls: restored.map(Calls::new) }
    }

    /// Name of the state with the pages of such values. It counts their collections, since no layout tells a `MapState` from a plain map.
    pub fn name<S: Record>() -> String {
        format!("{NAME}{}", S::STATE_PARTS)
    }

    /// Whether the state of this name has pages.
    pub fn is_name(name: &str) -> bool {
        name.starts_with(NAME)
    }

    /// All pages of a window's or join's list, in order. `list` has the first page of each extent, and `notes` start with their lengths.
    pub fn record_ids(list: &PageList, mut notes: &[u8]) -> Result<Vec<PageId>, DecodeError> {
        let mut ids = Vec::new();
        for first in list.ids() {
            let count = u64::from(u32::decode(&mut notes)?);
            ids.extend((0..count).map(|index| PageId { number: first.number.wrapping_add(index), ..first }));
        }
        Ok(ids)
    }

    /// Reads the pages of a checkpoint.
    pub fn reader(store: PageStore) -> impl PageReader {
        Loan { store: Shared::new(store), own: OnceLock::new() }
    }

    /// Between two batches: has large collections go into pages once these values have outgrown their memory.
    #[inline]
    pub fn follow<K: Key, S: Record>(&mut self, values: &mut KeyedStore<K, S>) {
        match &mut self.calls {
            _ if S::STATE_PARTS == 0 => {}
            None if !values.has_spilled() => {}
            None => self.calls = Some(Calls::new(KeyedStore::for_pages(&self.home))),
            Some(calls) if calls.has_new_list => {
                calls.has_new_list = false;
                values.forget_sizes();
            }
            Some(_) => {}
        }
    }

    /// A function is about to be called with the value of a key.
    #[inline(always)]
    pub fn begin<S: Record>(&mut self, key: &impl Key, value: &mut S) {
        if S::STATE_PARTS > 0
            && let Some(calls) = &mut self.calls
        {
            calls.key_hash = key.key_hash();
            value.state_parts(&mut |part| part.begin(&mut **calls));
        }
    }

    /// The call has ended, and the key has this value now, or none.
    #[inline(always)]
    pub fn end<S: Record>(&mut self, value: Option<&mut S>) -> Result<(), StateFileError> {
        match &mut self.calls {
            Some(calls) if S::STATE_PARTS > 0 => {
                value.into_iter().for_each(|value| value.state_parts(&mut |part| part.end(&mut **calls)));
                calls.finish()
            }
            _ => Ok(()),
        }
    }

    /// Calls a function that only reads a value.
    pub fn read<S: Record, R>(&mut self, key: &impl Key, value: &S, call: impl FnOnce(&S) -> R) -> R {
        if self.calls.is_none() {
            return call(value);
        }
        let mut value = value.clone();
        self.begin(key, &mut value);
        self.calls.iter_mut().for_each(|calls| calls.loans.clear());
        call(&value)
    }

    /// Removes a key from the values, with its pages. No key of the values stays at hand.
    pub fn remove<K: Key, S: Record>(&mut self, values: &mut KeyedStore<K, S>, key: K) -> Result<(), StateFileError> {
        if self.calls.is_none() {
            return values.set(key, None);
        }
        values.load(&key)?;
        if let Some(mut value) = values.remove(&key) {
            self.begin(&key, &mut value);
        }
        self.end::<S>(None)
    }

    /// The state that has the pages, once there is one.
    pub fn store(&self) -> Option<MutexGuard<'_, PageStore>> {
        self.calls.as_ref().map(|calls| lock(&calls.store.0))
    }
}

#[derive(Clone)]
struct Shared(Arc<Mutex<PageStore>>);

impl Shared {
    fn new(store: PageStore) -> Self {
        Self(Arc::new(Mutex::new(store)))
    }
}

fn read(store: &mut PageStore, page: PageId) -> Result<Option<Page>, StateFileError> {
    store.load(&page)?;
    Ok(store.get(&page).cloned())
}

/// What one collection reads its pages by.
struct Loan {
    store: Shared,
    /// Its pages, once a function has moved the collection out of the state.
    own: OnceLock<HashMap<PageId, Page>>,
}

impl PageReader for Loan {
    fn read(&self, page: PageId) -> Option<Page> {
        // First: pages leave the store under this lock.
        let mut store = lock(&self.store.0);
        match self.own.get() {
            Some(own) => own.get(&page).cloned(),
            None => read(&mut store, page).unwrap_or_else(|error| panic!("{}", error_chain(&error))),
        }
    }
}

/// The store, and what belongs to the call at hand.
struct Calls {
    store: Shared,
    /// Number of the next new page. It begins at random, since subtasks take over each other's pages.
    next: u64,
    /// A value has become much smaller.
    has_new_list: bool,
    key_hash: u32,
    /// Of the collections that have not kept their pages yet.
    loans: Vec<(Arc<Loan>, Arc<PageList>)>,
    failure: Option<StateFileError>,
}

impl Calls {
    fn new(store: PageStore) -> Box<Self> {
        let (store, next) = (Shared::new(store), RandomState::new().hash_one(()));
        Box::new(Self { store, next, has_new_list: false, key_hash: 0, loans: Vec::new(), failure: None })
    }

    /// Removes the pages that were not kept. A collection that lives on elsewhere takes them along.
    fn finish(&mut self) -> Result<(), StateFileError> {
        for (loan, list) in self.loans.drain(..) {
            let mut store = lock(&self.store.0);
            if Arc::strong_count(&loan) > 1 {
                let mut own = HashMap::new();
                for id in list.ids() {
                    own.extend(read(&mut store, id)?.map(|page| (id, page)));
                }
                _ = loan.own.set(own);
            }
            list.ids().try_for_each(|id| store.set(id, None))?;
        }
        self.failure.take().map_or(Ok(()), Err)
    }

    fn set(&mut self, number: u64, page: Option<Page>) {
        if self.failure.is_none() {
            self.failure = lock(&self.store.0).set(PageId { key_hash: self.key_hash, number }, page).err();
        }
    }
}

impl PageCall for Calls {
    fn lend(&mut self, list: &Arc<PageList>) -> Arc<dyn PageReader> {
        let loan = Arc::new(Loan { store: self.store.clone(), own: OnceLock::new() });
        self.loans.push((Arc::clone(&loan), Arc::clone(list)));
        loan
    }

    fn keep(&mut self, reader: &Arc<dyn PageReader>) -> bool {
        let at = self.loans.iter().position(|(loan, _)| std::ptr::addr_eq(Arc::as_ptr(loan), Arc::as_ptr(reader)));
        at.map(|at| self.loans.swap_remove(at)).is_some()
    }

    fn new_list(&mut self) -> PageList {
        self.has_new_list = true;
        PageList { key_hash: self.key_hash, numbers: Vec::new() }
    }

    fn write(&mut self, number: Option<u64>, page: &[u8]) -> u64 {
        let number = number.unwrap_or_else(|| {
            self.next = self.next.wrapping_add(1);
            self.next
        });
        self.set(number, Some(Page(page.into())));
        number
    }

    fn remove(&mut self, number: u64) {
        self.set(number, None);
    }
}
