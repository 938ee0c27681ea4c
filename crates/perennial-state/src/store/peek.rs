//! Reads entries without loading them. A loaded entry is written again by the next flush, even if it has not changed.

use perennial_types::{Key, Record, key_group};

use super::{Behind, KeyedStore, decode};
use crate::StateFileError;

impl<K: Key, V: Record> KeyedStore<K, V> {
    /// Calls `each` for those of the distinct `keys` that have a value, in no order. Loaded keys and scan cursors stay valid.
    pub fn peek(&mut self, keys: &[K], mut each: impl FnMut(&K, &V)) -> Result<(), StateFileError> {
        let Self { table, behind, loading, runs, account, .. } = self;
        for key in keys {
            if let Some(value) = table.get(key).or_else(|| behind.smaller()?.get(key)) {
                each(key, value);
                continue;
            }
            match (&mut *behind, &mut *loading) {
                (Behind::Spilled(spilled), _) if spilled.gone.get(key).is_none() => {
                    if let Some(value) = spilled.old().and_then(|old| old.table.get(key)) {
                        each(key, value);
                    } else if spilled.old().is_none_or(|old| old.gone.get(key).is_none()) {
                        let group = key_group(key.key_hash(), account.home.max_parallelism);
                        runs.search.add(group, |out| key.encode(out));
                    }
                }
                (_, Some(loading)) => loading.want(key, runs, &account.home),
                _ => {}
            }
        }
        runs.fetch(&account.home.meter, &mut |key, value| {
            each(&decode::<K, V, K>(key)?, &decode::<K, V, V>(value)?);
            Ok(())
        })
    }
}
