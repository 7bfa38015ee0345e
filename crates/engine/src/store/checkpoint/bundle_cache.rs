//! The bundle that was read last. Claims read a backlog's rows in order, so one lookup in sled serves many of them.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;
use sled::IVec;

use super::bundles::{Bundles, find_row};

/// During a write, it may return a row's old or new value, as sled does.
#[derive(Default)]
pub struct BundleCache {
    writes: AtomicU64,
    last: Mutex<LastRead>,
}

#[derive(Default)]
struct LastRead {
    /// The number of writes that had finished before the read.
    writes: u64,
    key: IVec,
    /// The bundle, and the key of the next one. That key costs another lookup, so random reads leave this unset.
    rows: Option<(IVec, Option<IVec>)>,
}

impl BundleCache {
    /// The value of one row.
    pub fn get(&self, bundles: &Bundles<'_>, key: &[u8]) -> sled::Result<Option<IVec>> {
        let writes = self.writes.load(SeqCst);
        let last = self.last.lock();
        if let Some((bundle, end)) = &last.rows
            && last.writes == writes
            && last.key[..] <= *key
            && end.as_ref().is_none_or(|end| *key < end[..])
        {
            return find_row(bundle, key);
        }
        let previous = last.key.clone();
        drop(last);

        let Some((start, bundle)) = bundles.find_bundle(key)? else {
            return Ok(None);
        };
        let value = find_row(&bundle, key)?;
        let rows = match start == previous {
            true => Some((bundle, bundles.bundle_after(&start)?.map(|(end, _)| end))),
            false => None,
        };
        *self.last.lock() = LastRead {
            writes,
            key: start,
            rows,
        };
        Ok(value)
    }

    /// Must be called after each write, even a failed one.
    pub fn invalidate(&self) {
        self.writes.fetch_add(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::row_block::append;

    #[test]
    fn reads_see_later_writes_and_no_leftovers_of_a_split() {
        let db = sled::Config::new().temporary(true).open().unwrap();
        let (bundles, cache) = (Bundles(&db), BundleCache::default());
        for rows in [
            &[("b", "1"), ("c", "2"), ("d", "leftover")][..],
            &[("d", "3")],
        ] {
            let mut bundle = Vec::new();
            for (key, value) in rows {
                append(&mut bundle, key.as_bytes(), Some(value.as_bytes()));
            }
            db.insert(rows[0].0, bundle).unwrap();
        }
        let read = |keys: &str| -> String {
            let values = keys.bytes().map(|key| cache.get(&bundles, &[key]).unwrap());
            values
                .map(|value| value.map_or('-', |value| char::from(value[0])))
                .collect()
        };
        assert_eq!(read("bcbdddebcabcb"), "121333-12-121");
        bundles.apply(&[(b"b", None), (b"c", Some(b"4"))]).unwrap();
        cache.invalidate();
        assert_eq!(read("cbcd"), "4-43");
    }
}
