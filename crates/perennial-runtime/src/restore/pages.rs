//! Values with collections in pages, out of a checkpoint. A function that has the same type of state goes on with the pages. For all other
//! readers the collections are made whole, because the elements in pages are of the type that wrote them.

use perennial_state::{KeyedStore, Pages};
use perennial_types::layout::{Conversion, decoded};
use perennial_types::{DecodeError, Key, Record};

use super::{Restored, StateContext};
use crate::TaskError;
use crate::keyed::STATE;

impl StateContext {
    /// The values that a job's function has for its keys, and the pages of their large collections.
    pub(crate) fn take_values<K: Key, V: Record>(&mut self) -> Result<(KeyedStore<K, V>, Pages), TaskError> {
        if let (Restored::From(state), Some(pages)) = (&self.restored, self.pages_name())
            && pages == Pages::name::<V>()
            && self.files_of(state, STATE)?.iter().flatten().all(|file| file.conversion.is_none())
        {
            return Ok((self.store(STATE)?, Pages::new(&self.home, Some(self.store(pages)?))));
        }
        Ok((self.take_store(STATE)?, Pages::new(&self.home, None)))
    }

    /// Name of the state with pages, if the checkpoint has such a state.
    pub(super) fn pages_name(&self) -> Option<&str> {
        let Restored::From(state) = &self.restored else { return None };
        let states = state.files.iter().flat_map(|file| &file.header().states);
        states.filter(|of| of.operator == state.taken.id).map(|of| of.name.as_str()).find(|name| Pages::is_name(name))
    }

    /// The values, each with the elements that the state of this name has of it.
    pub(super) fn joined<K: Key, V: Record>(&self, pages: &str) -> Result<KeyedStore<K, V>, TaskError> {
        let mut values = KeyedStore::new(&self.home);
        let Restored::From(state) = &self.restored else { return Ok(values) };
        let pages = Pages::reader(self.store(pages)?);
        for mut files in self.files_of(state, STATE)? {
            let Some((header, conversion)) = files.last_mut().map(|file| (file.header, file.conversion.take())) else {
                continue;
            };
            let (_, layout) = header.layout.as_ref().ok_or_else(|| self.error(DecodeError::Invalid("layout")))?;
            // Files also have values that newer ones replace, and those of other subtasks. Their pages may be gone, so they are sorted out first.
            files.iter_mut().for_each(|file| file.conversion = Some(Conversion::as_written(layout)));
            let mut written = KeyedStore::<K, Written>::new(&self.home);
            self.restore_subtask(state, &files, &mut written).map_err(|error| self.error(error))?;
            let read = |value: &[u8]| {
                let whole = layout.joined(value, &pages)?;
                conversion.as_ref().map_or_else(|| decoded(&whole), |new| decoded(&new.convert_all(&whole)?))
            };
            written.scan(|key, Written(value)| {
                let value = read(value).map_err(|error| self.error(error))?;
                Ok::<_, TaskError>(values.set(key.clone(), Some(value))?)
            })?;
        }
        Ok(values)
    }
}

/// A value as it was written. It is decoded only where its end is known.
#[derive(Clone)]
pub(crate) struct Written(pub(crate) Vec<u8>);

impl Record for Written {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(Self(std::mem::take(input).to_vec()))
    }
}
