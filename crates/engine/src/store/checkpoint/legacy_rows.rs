//! Reads the large rows of checkpoint layouts up to 4, for migration. Each has its own file, and an empty value in sled.

use std::path::Path;

use crate::store::block_file::{BlockReader, Format};
use crate::store::error::{Result, StoreError};
use crate::store::rows::Table;

/// The directory of the files, within the checkpoint.
const DIRECTORY: &str = "large";
const FORMAT: Format = Format {
    magic: *b"cdogrow ",
    version: 1,
};
const ROW: u8 = 1;

pub fn read(checkpoint: &Path, table: Table, key: &[u8]) -> Result<Vec<u8>> {
    let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    let path = checkpoint.join(format!("{DIRECTORY}/{}-{key}", table.name()));
    if let Ok(false) = path.try_exists() {
        return Err(StoreError::corrupt(
            path.display().to_string(),
            "the file is missing",
        ));
    }
    let mut file = BlockReader::open(&path, FORMAT)?;
    match file.next()? {
        Some((ROW, value)) if file.remaining_bytes() == 0 => Ok(value),
        _ => Err(file.corruption_error("the file contains no row")),
    }
}
