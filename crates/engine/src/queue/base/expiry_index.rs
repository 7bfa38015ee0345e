//! Lookups in the expiry index.

use crate::store::rows::{Expiry, Footprint};
use crate::store::{StoreError, View};

/// Looks a row up in the expiry index, because reading the row would load its value.
pub(crate) fn find_footprint(
    view: &dyn View,
    wanted: &Expiry,
) -> Result<Option<Footprint>, StoreError> {
    // A key's prefix sorts shortly before it.
    let mut after = wanted
        .key
        .char_indices()
        .next_back()
        .map(|(last, _)| Expiry {
            expires_ns: wanted.expires_ns,
            key: wanted.key[..last].into(),
        });
    loop {
        match view.next_expiry(after.as_ref())? {
            Some((next, _)) if next < *wanted => after = Some(next),
            Some((next, footprint)) if next == *wanted => return Ok(Some(footprint)),
            _ => return Ok(None),
        }
    }
}
