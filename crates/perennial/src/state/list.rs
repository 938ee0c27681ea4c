//! A list as a part of a key's state.

use std::fmt;
use std::sync::OnceLock;

use perennial_types::heap::owned_by;
use perennial_types::layout::{Shape, Types};
use perennial_types::pages::{PageCall, PageList, StatePart};
use perennial_types::{DecodeError, Record};

use super::pages::{OwnPages, PAGED_LEN_MIN, WHOLE_MAX, cut};

/// The values behind the pages go into pages of their own when they are more.
const TAIL_MAX: usize = WHOLE_MAX / 16;

/// Memory of a whole list, or of the values behind its pages. They are read and written with each use of a key that is on disk.
const UNPAGED_BYTES_MAX: usize = 8 << 10;

/// A page of a list is written once, and read with all others.
const PAGE_BYTES_MAX: usize = if cfg!(test) { 64 } else { 16 << 10 };

/// A list. Flink's `ListState`.
///
/// Where an operator's state is larger than its memory, a list of more than about 8 KiB is stored in pages. [`add`](Self::add) then reads
/// none of them, [`for_each`](Self::for_each) one at a time, and [`get`](Self::get) makes the list whole again.
pub struct ListState<T> {
    /// All values, or those behind the pages.
    values: Vec<T>,
    front: Option<Box<Front<T>>>,
}

/// What is in front of the values.
enum Front<T> {
    Paged(Paged<T>),
    /// Nothing: the list was made whole when it had so many values. It stays whole until it has twice as many, or a function that reads it
    /// often would have it cut again and again.
    Joined(usize),
}

struct Paged<T> {
    pages: OwnPages,
    /// All values, once somebody has asked for them.
    whole: OnceLock<Vec<T>>,
    /// The methods of a `ListState` do not know that values are records.
    read: fn(&OwnPages, usize) -> Vec<T>,
    append: fn(&mut Vec<T>, &[T]),
}

impl<T> Paged<T> {
    fn join(&self, tail: &[T]) -> Vec<T> {
        let mut all: Vec<T> = (0..self.pages.len()).flat_map(|at| (self.read)(&self.pages, at)).collect();
        (self.append)(&mut all, tail);
        all
    }
}

impl<T> Default for ListState<T> {
    fn default() -> Self {
        Self::of(Vec::new())
    }
}

impl<T> ListState<T> {
    fn of(values: Vec<T>) -> Self {
        Self { values, front: None }
    }

    #[inline]
    fn paged(&self) -> Option<&Paged<T>> {
        if let Some(Front::Paged(paged)) = self.front.as_deref() { Some(paged) } else { None }
    }

    /// The last values: all of them if somebody has asked for all.
    #[inline]
    fn tail(&mut self) -> &mut Vec<T> {
        if let Some(front) = self.front.as_deref_mut()
            && let Front::Paged(paged) = front
            && let Some(whole) = paged.whole.take()
        {
            (*front, self.values) = (Front::Joined(whole.len()), whole);
        }
        &mut self.values
    }

    /// Appends a value.
    pub fn add(&mut self, value: T) {
        self.tail().push(value);
    }

    /// Appends values.
    pub fn add_all(&mut self, values: impl IntoIterator<Item = T>) {
        self.tail().extend(values);
    }

    /// The values, in the order they were added.
    pub fn get(&self) -> &[T] {
        self.paged().map_or(&self.values, |paged| paged.whole.get_or_init(|| paged.join(&self.values)))
    }

    /// The values, to be changed in place.
    pub fn get_mut(&mut self) -> &mut Vec<T> {
        self.get();
        self.tail()
    }

    /// Calls a function with each value, in the order they were added. Of a list in pages, one page is in memory at a time.
    pub fn for_each(&self, mut each: impl FnMut(&T)) {
        if let Some(Paged { pages, read, .. }) = self.paged() {
            (0..pages.len()).for_each(|at| read(pages, at).iter().for_each(&mut each));
        }
        self.values.iter().for_each(each);
    }

    /// Replaces all values.
    pub fn update(&mut self, values: Vec<T>) {
        let is_large = self.front.is_some() && values.len() >= PAGED_LEN_MIN;
        *self = Self { front: is_large.then(|| Box::new(Front::Joined(values.len()))), values };
    }

    /// Removes all values and gives them.
    pub fn take(&mut self) -> Vec<T> {
        std::mem::take(self.get_mut())
    }

    /// Removes all values.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

impl<T: Record> ListState<T> {
    fn behind(pages: OwnPages, values: Vec<T>) -> Self {
        let paged = Paged { pages, whole: OnceLock::new(), read: OwnPages::read, append: Vec::extend_from_slice };
        Self { values, front: Some(Box::new(Front::Paged(paged))) }
    }
}

impl<T: Clone> Clone for ListState<T> {
    fn clone(&self) -> Self {
        match self.paged() {
            None => Self::of(self.values.clone()),
            Some(paged) if paged.pages.at_rest().is_none() => Self::of(paged.join(&self.values)),
            Some(paged) => {
                let paged = Paged { pages: paged.pages.clone(), whole: OnceLock::new(), ..*paged };
                Self { values: self.values.clone(), front: Some(Box::new(Front::Paged(paged))) }
            }
        }
    }
}

impl<T: PartialEq> PartialEq for ListState<T> {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl<T: Eq> Eq for ListState<T> {}

impl<T: fmt::Debug> fmt::Debug for ListState<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ListState").field(&self.get()).finish()
    }
}

impl<T: Record> Record for ListState<T> {
    const FIXED_BYTES: Option<usize> = None;
    const STATE_PARTS: usize = 1;

    fn shape(types: &mut Types) -> Shape {
        Vec::<T>::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        self.values.heap_bytes() + self.paged().map_or(0, |paged| size_of::<Front<T>>() + paged.pages.heap_bytes())
    }

    fn encode(&self, out: &mut Vec<u8>) {
        if let Some(paged) = self.paged() {
            let Some(list) = paged.pages.at_rest() else { return paged.join(&self.values).encode(out) };
            list.encode_head(&[], out);
        }
        self.values.encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(match (PageList::decode_head(input)?, Record::decode(input)?) {
            (None, values) => Self::of(values),
            (Some((list, _)), values) => Self::behind(OwnPages::new(list), values),
        })
    }

    fn state_parts(&mut self, each: &mut dyn FnMut(&mut dyn StatePart)) {
        each(self);
    }
}

impl<T: Record> StatePart for ListState<T> {
    fn begin(&mut self, call: &mut dyn PageCall) {
        if let Some(Front::Paged(paged)) = self.front.as_deref_mut() {
            paged.pages.borrow_from(call);
        }
    }

    fn end(&mut self, call: &mut dyn PageCall) {
        let len = self.tail().len();
        // The last value stands for all, so that a call costs the same for any length.
        let is_heavy = || len * (size_of::<T>() + owned_by(self.values.last())) > UNPAGED_BYTES_MAX;
        match self.front.as_deref_mut() {
            Some(Front::Paged(Paged { pages, .. })) => {
                if !pages.keep(call) {
                    self.get_mut();
                } else if len > TAIL_MAX || is_heavy() {
                    append(pages, &std::mem::take(&mut self.values), call);
                }
            }
            _ if len < PAGED_LEN_MIN => self.front = None,
            Some(Front::Joined(joined)) if len < 2 * *joined => *joined = len.min(*joined),
            _ if len <= WHOLE_MAX && !is_heavy() => self.front = None,
            _ => {
                let mut pages = OwnPages::new(call.new_list());
                append(&mut pages, &self.values, call);
                *self = Self::behind(pages, Vec::new());
            }
        }
    }
}

fn append<T: Record>(pages: &mut OwnPages, values: &[T], call: &mut dyn PageCall) {
    let numbers = pages.numbers_mut();
    cut(values.iter(), T::encode, PAGE_BYTES_MAX, |_, page| numbers.push(call.write(None, page)));
}
