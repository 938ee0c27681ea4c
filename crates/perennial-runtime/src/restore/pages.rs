//! Values with collections in pages, out of a checkpoint. An operator that has the same type of state goes on with the pages. For all other
//! readers the collections are made whole, because the elements in pages are of the type that wrote them.

use perennial_state::{KeyedStore, PageStore, Pages, StateFileError};
use perennial_types::layout::{Conversion, decoded};
use perennial_types::pages::{Page, PageId, PageList, PageReader};
use perennial_types::{DecodeError, Key, Record};

use super::keyed::{Parts, Stores, Target};
use super::{Restored, StateContext};
use crate::TaskError;
use crate::keyed::STATE;
use crate::windows::RecordPages;

/// Makes an encoded value whole, and converts it to today's type.
type Join<'a> = &'a dyn Fn(&[u8]) -> Result<Vec<u8>, TaskError>;

/// Gets a key with the result of a [`Join`].
type Joined<'a, K> = &'a mut dyn FnMut(&K, &[u8]) -> Result<(), TaskError>;

type EachSubtask<'a> =
    &'a mut dyn FnMut(&dyn Fn(&mut dyn Target) -> Result<(), TaskError>, Join<'_>) -> Result<(), TaskError>;

impl StateContext {
    /// The values that a job's function has for its keys, and the pages of their large collections.
    #[cold]
    #[inline(never)]
    pub(crate) fn take_values<K: Key, V: Record>(&mut self) -> Result<(KeyedStore<K, V>, Pages), TaskError> {
        if let Some(pages) = self.pages_name()
            && pages == Pages::name::<V>()
            && self.is_unchanged(STATE)?
        {
            return Ok((self.store(STATE)?, Pages::new(&self.home, Some(self.store(pages)?))));
        }
        Ok((self.take_store(STATE)?, Pages::new(&self.home, None)))
    }

    /// The state of a window or join operator, and the pages of its records. `is_pageable` says whether `V` can refer to pages.
    #[cold]
    #[inline(never)]
    pub(crate) fn take_buffers<K: Key, V: Record>(
        &mut self,
        name: &str,
        is_pageable: bool,
    ) -> Result<(KeyedStore<K, V>, RecordPages), TaskError> {
        let (values, pages) = match self.record_pages()? {
            Some(pages) if !(is_pageable && self.is_unchanged(name)?) => {
                (self.joined(name, &ByExtents(Pages::reader(pages)))?, None)
            }
            pages => (self.store(name)?, pages),
        };
        Ok((values, RecordPages::new(&self.home, pages)))
    }

    /// The same for a state in [several stores](Self::take_parts).
    #[cold]
    #[inline(never)]
    pub(crate) fn take_buffer_parts<K: Key, V: Record>(
        &mut self,
        name: &str,
        is_pageable: bool,
    ) -> Result<(Stores<K, V>, RecordPages), TaskError> {
        let (parts, pages) = match self.record_pages()? {
            Some(pages) if !(is_pageable && self.is_unchanged(name)?) => {
                (self.joined_parts(name, &ByExtents(Pages::reader(pages)))?, None)
            }
            pages => (self.take_parts(name)?, pages),
        };
        Ok((parts, RecordPages::new(&self.home, pages)))
    }

    fn record_pages(&self) -> Result<Option<PageStore>, TaskError> {
        let Some(name) = self.pages_name() else { return Ok(None) };
        if name == RecordPages::STATE {
            return self.store(name).map(Some);
        }
        // Without its pages, the operator would start, and then fail at each window that refers to one.
        let stem = RecordPages::STATE.trim_end_matches(char::is_numeric);
        let Some(version) = name.strip_prefix(stem).and_then(|version| version.parse().ok()) else { return Ok(None) };
        Err(self.error(StateFileError::Newer { what: format!("the state `{name}`"), version }))
    }

    /// Whether a state needs no conversion.
    fn is_unchanged(&self, name: &str) -> Result<bool, TaskError> {
        let Restored::From(state) = &self.restored else { return Ok(true) };
        Ok(self.files_of(state, name)?.iter().flatten().all(|file| file.conversion.is_none()))
    }

    /// Name of the state with pages, if the checkpoint has such a state.
    pub(super) fn pages_name(&self) -> Option<&str> {
        let Restored::From(state) = &self.restored else { return None };
        let states = state.files.iter().flat_map(|file| &file.header().states);
        states.filter(|of| of.operator == state.taken.id).map(|of| of.name.as_str()).find(|name| Pages::is_name(name))
    }

    /// The values of a state, each with the elements of its pages.
    pub(super) fn joined<K: Key, V: Record>(
        &self,
        name: &str,
        pages: &dyn PageReader,
    ) -> Result<KeyedStore<K, V>, TaskError> {
        let mut values = KeyedStore::new(&self.home);
        self.join_values::<K>(name, pages, &mut |key, value| {
            Ok(values.set(key.clone(), Some(decoded(value).map_err(|error| self.error(error))?))?)
        })?;
        Ok(values)
    }

    fn joined_parts<K: Key, V: Record>(&self, name: &str, pages: &dyn PageReader) -> Result<Stores<K, V>, TaskError> {
        let mut parts = Parts::<K, V>::new(&self.home);
        self.join_part_values::<K>(name, pages, &mut |key, value| {
            Ok(parts.set(key.clone(), decoded(value).map_err(|error| self.error(error))?)?)
        })?;
        Ok(parts.into_stores())
    }

    #[inline(never)]
    fn join_values<K: Key>(&self, name: &str, pages: &dyn PageReader, each: Joined<'_, K>) -> Result<(), TaskError> {
        self.join_subtasks(name, pages, &mut |restore, join| {
            let mut written = KeyedStore::<K, Written>::new(&self.home);
            restore(&mut written)?;
            written.scan(|key, Written(value)| each(key, &join(value)?))
        })
    }

    #[inline(never)]
    fn join_part_values<K: Key>(
        &self,
        name: &str,
        pages: &dyn PageReader,
        each: Joined<'_, K>,
    ) -> Result<(), TaskError> {
        self.join_subtasks(name, pages, &mut |restore, join| {
            let mut written = Parts::<K, Written>::new(&self.home);
            restore(&mut written)?;
            for (part, store) in written.into_stores() {
                store
                    .scan(|key, Written(value)| each(key, &join(&[&part.to_le_bytes(), value.as_slice()].concat())?))?;
            }
            Ok(())
        })
    }

    /// Calls `each` for each former subtask, with the function that restores its encoded values and the function that joins one.
    fn join_subtasks(&self, name: &str, pages: &dyn PageReader, each: EachSubtask<'_>) -> Result<(), TaskError> {
        let Restored::From(state) = &self.restored else { return Ok(()) };
        for mut files in self.files_of(state, name)? {
            let Some((header, conversion)) = files.last_mut().map(|file| (file.header, file.conversion.take())) else {
                continue;
            };
            let (_, layout) = header.layout.as_ref().ok_or_else(|| self.error(DecodeError::Invalid("layout")))?;
            // Files also have values that newer ones replace, and those of other subtasks. Their pages may be gone, so they are sorted out first.
            files.iter_mut().for_each(|file| file.conversion = Some(Conversion::as_written(layout)));
            let restore =
                |target: &mut dyn Target| self.read_subtask(state, &files, target).map_err(|error| self.error(error));
            let join = |value: &[u8]| {
                let whole = layout.joined(value, pages)?;
                match &conversion {
                    None => Ok(whole),
                    Some(new) => new.convert_all(&whole),
                }
            };
            each(&restore, &|value| join(value).map_err(|error| self.error(error)))?;
        }
        Ok(())
    }
}

/// Reads the pages of windows and joins, whose lists name extents.
struct ByExtents<R>(R);

impl<R: PageReader> PageReader for ByExtents<R> {
    fn read(&self, page: PageId) -> Option<Page> {
        self.0.read(page)
    }

    fn ids(&self, list: &PageList, notes: &[u8]) -> Result<Vec<PageId>, DecodeError> {
        Pages::record_ids(list, notes)
    }
}

/// A value as it was written. It is decoded only where its end is known.
#[derive(Clone)]
pub(crate) struct Written(pub(crate) Vec<u8>);

impl Record for Written {
    const FIXED_BYTES: Option<usize> = None;

    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(Self(std::mem::take(input).to_vec()))
    }
}
